//! RocksDB's options for the index.
//!
//! Bloom filters and block indexes stay with their open tables, at about three bytes an object. In the block cache those of
//! a large table would not fit a shard, and every lookup would read them again. Tables grow threefold from level to level,
//! so the open ones cover some hundred million objects.

use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use rocksdb::{Cache, DBCompressionType, Env, LogLevel, Options, SliceTransform};
use starling_base::{
    machine::Machine,
    memory::{Lease, Use, budget},
};
use starling_rocksdb::formats;

use super::{OBJECTS, SEGMENTS};
use crate::{disk, settings::Settings};

/// The smallest and the largest write buffer on two cores, in bytes.
const BUFFER_BYTES: (u64, u64) = (128 << 10, 8 << 20);
/// The largest write buffer of the logs and of the catalog. They take few bytes, and a larger one would only hold old versions.
const LOG_BUFFER_BYTES: u64 = 1 << 20;

/// The cache of data blocks, which the indexes of all volumes share.
static BLOCK_CACHE: LazyLock<(Cache, Lease)> = LazyLock::new(|| {
    let bytes = cache_bytes(Machine::current());
    (Cache::new_lru_cache(bytes), budget().charge(Use::Cache, bytes as u64))
});

/// A token that each open index holds, and the most that were held at once.
static OPEN: LazyLock<Mutex<(Arc<()>, usize)>> = LazyLock::new(Mutex::default);

/// What one open index takes of the process.
pub(super) struct Resources {
    _buffers: Lease,
    _counted: Arc<()>,
}

/// Sizes that follow the cap of the disk: RocksDB's log and newest tables must fit under a small cap, too.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tuning {
    buffer_bytes: u64,
}

impl Tuning {
    pub fn of(settings: &Settings) -> Self {
        let share = if disk::is_wanted(settings) { settings.disk_bytes_max / 64 } else { BUFFER_BYTES.1 };
        Self::on(Machine::current(), share)
    }

    /// A buffer outgrows that of two cores only where it is negligible beside the disk.
    fn on(machine: Machine, share: u64) -> Self {
        let largest = (machine.scale(BUFFER_BYTES.1 as usize, 1_024) as u64)
            .min(share / 128)
            .clamp(BUFFER_BYTES.1, 64 << 20);
        Self { buffer_bytes: share.clamp(BUFFER_BYTES.0, largest) }
    }

    /// Disk usage beyond the records: the write-ahead log, and tables being compacted.
    pub fn overhead_bytes(self) -> u64 {
        8 * self.buffer_bytes
    }

    /// Charges the write buffers, and adds background threads. All databases of the process share those, and one on a hung
    /// disk keeps as many as it has jobs. The token's own reference leaves a further share to the databases that are no index.
    pub(super) fn reserve(self) -> Result<Resources, rocksdb::Error> {
        let (mut env, mut open) = (Env::new()?, OPEN.lock());
        let counted = Arc::clone(&open.0);
        open.1 = open.1.max(Arc::strong_count(&counted));
        // RocksDB gives a quarter of the jobs to flushes.
        let flushes = (jobs_max() / 4).max(1);
        env.set_high_priority_background_threads(open.1 as i32 * flushes);
        env.set_low_priority_background_threads(open.1 as i32 * (jobs_max() - flushes));
        Ok(Resources { _buffers: budget().charge(Use::Cache, 2 * self.buffer_bytes), _counted: counted })
    }

    pub(super) fn database(self) -> Options {
        let mut options = Options::default();
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        options.set_db_write_buffer_size(2 * self.buffer_bytes.max(BUFFER_BYTES.1) as usize);
        options.set_max_total_wal_size(2 * self.buffer_bytes);
        options.set_manifest_preallocation_size(64 << 10);
        options.set_max_manifest_file_size(self.buffer_bytes as usize);
        let machine = Machine::current();
        let table_shards = machine.queues().min((machine.open_files / 16_384).max(1) as usize);
        options.set_max_open_files(192 * table_shards as i32);
        options.set_table_cache_num_shard_bits(table_shards.ilog2() as i32);
        options.set_max_background_jobs(jobs_max());
        options.set_max_log_file_size(self.buffer_bytes.min(1 << 20) as usize);
        // RocksDB writes lesser messages under a lock that a lookup from its caches may need.
        options.set_log_level(LogLevel::Error);
        options.set_keep_log_file_num(2);
        options
    }

    pub(super) fn family(self, name: &str) -> Options {
        let mut blocks = formats::tables();
        blocks.set_block_cache(&BLOCK_CACHE.0);
        // Blocks of tables that a compaction has replaced would otherwise stay until they fill the cache.
        let mut options = Options::default()
            .get_options_from_string("uncache_aggressiveness=10000")
            .expect("RocksDB knows this option");
        options.set_compression_type(DBCompressionType::Lz4);
        options.set_write_buffer_size(self.buffer_bytes as usize);
        options.set_max_write_buffer_number(2);
        // Keys are random, so each merge of new tables rewrites the whole level below them. It stays about as small as they.
        options.set_max_bytes_for_level_base(4 * self.buffer_bytes);
        options.set_target_file_size_base(self.buffer_bytes);
        options.set_target_file_size_multiplier(3);
        match name {
            OBJECTS => {
                options.set_prefix_extractor(SliceTransform::create_fixed_prefix(16));
                options.set_memtable_prefix_bloom_ratio(0.02);
                blocks.set_bloom_filter(10.0, false);
                blocks.set_whole_key_filtering(false);
            }
            SEGMENTS => options.set_prefix_extractor(SliceTransform::create_fixed_prefix(4)),
            _ => options.set_write_buffer_size(self.buffer_bytes.min(LOG_BUFFER_BYTES) as usize),
        }
        options.set_block_based_table_factory(&blocks);
        options
    }
}

fn jobs_max() -> i32 {
    Machine::current().queues().clamp(2, 8) as i32
}

fn cache_bytes(machine: Machine) -> usize {
    machine.fitting(128).max(8 << 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_grows_with_the_machine_and_the_disk() {
        let [small, large] =
            [512 << 20, 256 << 30].map(|memory_bytes| Machine::new(32, memory_bytes, 1 << 20));
        assert_eq!([small, large].map(cache_bytes), [8 << 20, 2 << 30]);
        let buffer = |machine, disk_bytes: u64| Tuning::on(machine, disk_bytes / 64).buffer_bytes;
        assert_eq!(
            [64 << 20, 10 << 30, 4 << 40].map(|disk| buffer(large, disk)),
            [1 << 20, 8 << 20, 64 << 20]
        );
        assert_eq!(buffer(small, 4 << 40), 8 << 20);
    }
}
