//! RocksDB's options for the index.
//!
//! Bloom filters and block indexes stay with their open tables, at about three bytes an object. In the block cache those of
//! a large table would not fit a shard, and every lookup would read them again. Tables grow threefold from level to level,
//! so the open ones cover some hundred million objects.

use rocksdb::{Cache, DBCompressionType, Options, SliceTransform};
use starling_rocksdb::formats;

use super::{OBJECTS, SEGMENTS};
use crate::{disk, settings::Settings};

/// The smallest and the largest write buffer, in bytes.
const BUFFER_BYTES: (u64, u64) = (128 << 10, 8 << 20);
/// The largest write buffer of the logs and of the catalog. They take few bytes, and a larger one would only hold old versions.
const LOG_BUFFER_BYTES: u64 = 1 << 20;
/// The cache of data blocks, in bytes.
pub(super) const CACHE_BYTES: usize = 8 << 20;

/// Sizes that follow the cap of the disk: RocksDB's log and newest tables must fit under a small cap, too.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tuning {
    buffer_bytes: u64,
}

impl Tuning {
    pub fn of(settings: &Settings) -> Self {
        let share = if disk::is_wanted(settings) { settings.disk_bytes_max / 64 } else { u64::MAX };
        Self { buffer_bytes: share.clamp(BUFFER_BYTES.0, BUFFER_BYTES.1) }
    }

    /// Disk usage beyond the records: the write-ahead log, and tables being compacted.
    pub fn overhead_bytes(self) -> u64 {
        8 * self.buffer_bytes
    }

    pub(super) fn database(self) -> Options {
        let mut options = Options::default();
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        options.set_db_write_buffer_size(2 * BUFFER_BYTES.1 as usize);
        options.set_max_total_wal_size(2 * self.buffer_bytes);
        options.set_manifest_preallocation_size(64 << 10);
        options.set_max_manifest_file_size(self.buffer_bytes as usize);
        options.set_max_open_files(192);
        options.set_table_cache_num_shard_bits(0);
        options.set_max_background_jobs(2);
        options.set_max_log_file_size(self.buffer_bytes.min(1 << 20) as usize);
        options.set_keep_log_file_num(2);
        options
    }

    pub(super) fn family(self, name: &str, cache: &Cache) -> Options {
        let mut blocks = formats::tables();
        blocks.set_block_cache(cache);
        let mut options = Options::default();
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
