//! Metrics of the cache tiers and of the purge table.

use std::{collections::BTreeMap, sync::atomic::Ordering::Relaxed};

use starling_base::metrics::{By, Collector, Counter, Scrape, counters, expose};
use starling_proto::purge::Versions;

use super::{DiskStatus, Inner, Store, index_recovery, volumes::Volume};

counters! {
    pub struct Counters {
        pub records_written: Counter,
        /// The size of the segments.
        pub disk_bytes: Counter,
        /// The size of the index files; 0 without a disk tier.
        pub index_bytes: Counter,
    }

    /// Cache lookups by tier (`memory`, `disk`) and result (`yes`, `no`).
    counter starling_lookups_total {
        memory_hits(tier = "memory", found = "yes"), memory_misses(tier = "memory", found = "no"),
        disk_hits(tier = "disk", found = "yes"), disk_misses(tier = "disk", found = "no"),
    }
    /// Bodies that are being written to the cache.
    gauge starling_fills { fills }
    /// Slices of large bodies that were read from `memory` or `disk`.
    counter starling_slices_read_total { slices_from_memory(tier = "memory"), slices_from_disk(tier = "disk") }
    /// Slices dropped because they were unreadable or failed their checksum.
    counter starling_slices_damaged_total { slices_damaged }
    /// Slices evicted with their segment file.
    counter starling_slices_evicted_total { slices_evicted }
    /// Popular slices that were rewritten when their segment file was evicted.
    counter starling_slices_reinserted_total { slices_reinserted }
    // A timer samples it, because RocksDB answers under a lock that a hanging disk can hold.
    /// Estimated number of objects on disk.
    gauge starling_disk_objects { disk_objects }
    /// Segment files on disk.
    gauge starling_disk_segments { segments }
    /// Segment files evicted to make room.
    counter starling_disk_segments_evicted_total { segments_evicted }
    /// Fetched bytes that were [not written to disk](admission.md), by reason (`unpopular`, `budget`, `slow`).
    counter starling_disk_skipped_bytes_total {
        skipped_unpopular(reason = "unpopular"), skipped_budget(reason = "budget"), skipped_slow(reason = "slow"),
    }
    /// Failed disk writes.
    counter starling_disk_write_errors_total { disk_write_errors }
}

impl Collector for Store {
    fn collect(&self, out: &mut Scrape) {
        let (counters, stats) = (self.counters(), self.stats());
        let applied = stats.versions.iter().map(|(region, at)| (region.to_string(), at.index));
        counters.expose(out);
        self.0.disks.expose(out);
        expose! { out;
            /// Size of the memory cache, overhead included.
            gauge starling_memory_bytes = stats.memory_bytes;
            /// Response heads and body slices in the memory cache.
            gauge starling_memory_entries = stats.memory_entries;
            /// Entries evicted from the memory cache to make room.
            counter starling_memory_evictions_total = stats.memory_evictions;
            /// Size of the disk cache, index included.
            gauge starling_disk_bytes = counters.disk_bytes.get() + counters.index_bytes.get();
            /// Bytes on disk that count against a service's share.
            gauge starling_disk_share_bytes = By("service", self.share_bytes().into_iter());
            /// Bytes waiting to be written to disk.
            gauge starling_disk_write_queue_bytes = stats.write_queue_bytes;
            /// 1 while the disk of the data directory does not respond.
            gauge starling_disk_stalled = stats.disk_problem.is_some();
            /// 1 while the index cannot be written. A node of a mesh applies purges in memory meanwhile.
            gauge starling_index_failing = stats.index_problem.is_some();
            /// Times that the index was reopened after a failed write.
            counter starling_index_reopened_total = stats.index_reopened;
            /// Index records dropped because they were unreadable.
            counter starling_records_damaged_total = stats.records_damaged;
            /// Estimated size of the purge table, which counts against the memory budget.
            gauge starling_purge_table_bytes = stats.purge_bytes;
            /// Selectors in the purge table.
            gauge starling_purge_selectors = stats.purge_selectors;
            /// Selectors merged into a purge of their whole service because the purge table was full.
            counter starling_purge_selectors_merged_total = stats.purge_selectors_merged;
            /// Entries dropped early because a region's log was full. Their selectors stay in effect.
            counter starling_purge_log_entries_dropped_total = stats.purge_log_entries_dropped;
            /// Index of the last entry of a region's log that this node has applied.
            gauge starling_purge_log_index = By("region", applied);
        }
    }
}

/// A snapshot of the state that the parts of the store keep themselves.
#[derive(Debug)]
pub struct Stats {
    pub memory_bytes: u64,
    pub memory_entries: u64,
    pub memory_evictions: u64,
    pub records_damaged: u64,
    /// A message for the operator while the index cannot be written.
    pub index_problem: Option<String>,
    /// A message for the operator while the disk does not respond.
    pub disk_problem: Option<String>,
    pub index_reopened: u64,
    pub write_queue_bytes: u64,
    pub purge_selectors: u64,
    pub purge_bytes: u64,
    /// How full the purge table is, by the nearer of its limits.
    pub purge_table_percent: usize,
    pub purge_selectors_merged: u64,
    /// Retained entries in all region logs.
    pub purge_log_entries: u64,
    pub purge_log_entries_dropped: u64,
    pub versions: Versions,
}

impl Store {
    pub fn counters(&self) -> &Counters {
        let counters = &self.0.tiers.counters;
        counters.disk_bytes.set(self.sum(|volume| volume.disk.segments.bytes()));
        counters.segments.set(self.sum(|volume| volume.disk.segments.count()));
        counters.index_bytes.set(self.sum(|volume| volume.meters.index_bytes.get()));
        counters.disk_objects.set(self.sum(|volume| volume.meters.objects.get()));
        counters
    }

    fn share_bytes(&self) -> BTreeMap<String, u64> {
        let mut sums = BTreeMap::new();
        for share in self.0.tiers.volumes.open().iter().flat_map(|volume| &volume.disk.gate.shares) {
            *sums.entry(share.service.clone()).or_default() += share.bytes.load(Relaxed);
        }
        sums
    }

    fn sum(&self, of: fn(&Volume) -> u64) -> u64 {
        self.0.tiers.volumes.open().iter().map(|volume| of(volume)).sum()
    }

    /// The data directory, if it keeps bodies, and the configured volumes.
    pub fn disks(&self) -> Vec<DiskStatus> {
        self.0.disks.status()
    }

    /// The volumes that the node works without.
    pub fn diagnosis(&self) -> Vec<starling_base::problem::Problem> {
        self.0.disks.diagnosis()
    }

    /// What the open disks beside the data directory can hold.
    pub fn volume_bytes_max(&self) -> u64 {
        self.sum(|volume| if volume.is_first() { 0 } else { volume.capacity })
    }

    /// The most that [`give_back`](Self::give_back) can free.
    pub fn data_dir_body_bytes(&self) -> u64 {
        self.0.tiers.volumes.first().map_or(0, |volume| volume.disk.segments.bytes())
    }

    /// Failed writes of the cache to the data directory.
    pub fn data_dir_write_errors(&self) -> u64 {
        self.0.tiers.volumes.first().map_or(0, |volume| volume.meters.write_errors.get())
    }

    /// Reports a disk that has almost no free space, even if no write has failed yet.
    pub fn space_problem(&self) -> Option<starling_base::problem::Problem> {
        self.0.reserve.problem()
    }

    pub fn stats(&self) -> Stats {
        let Inner { tiers, purges, .. } = &*self.0;
        Stats {
            memory_bytes: tiers.memory.bytes() + self.0.files.bytes(),
            memory_entries: tiers.memory.entries(),
            memory_evictions: tiers.memory.evictions(),
            records_damaged: tiers.index.damaged(),
            index_problem: index_recovery::problem(&tiers.index),
            disk_problem: self.0.health.problem().or_else(|| {
                let is_slow = purges.has_unwritten() && tiers.index.failure().borrow().is_none();
                is_slow.then(|| {
                    format!(
                        "the disk of {} is too slow: purges are applied in memory, and written later",
                        tiers.settings.dir.display()
                    )
                })
            }),
            index_reopened: tiers.index.reopened(),
            write_queue_bytes: self.sum(|volume| volume.disk.dirty_bytes()),
            purge_selectors: purges.selectors(),
            purge_bytes: purges.bytes(),
            purge_table_percent: purges.percent(),
            purge_selectors_merged: purges.merged.get(),
            purge_log_entries: purges.entries(),
            purge_log_entries_dropped: purges.dropped.get(),
            versions: purges.stamp().as_ref().clone(),
        }
    }
}
