//! Metrics of pushed content.

use super::Buckets;
use starling_base::metrics::{Collector, Scrape, counters, expose};

counters! {
    pub(super) struct Counters {}

    /// Blocks on this node that had too few copies after the last repair pass.
    gauge starling_bucket_under_replicated_blocks { under_replicated }
    /// Blocks that repair has copied to other nodes.
    counter starling_bucket_repaired_blocks_total { repaired }
}

impl Collector for Buckets {
    fn collect(&self, out: &mut Scrape) {
        self.0.counters.expose(out);
        expose! { out;
            /// Size of the pushed content on this node's disk.
            gauge starling_bucket_disk_bytes = self.0.disk.used_bytes();
            /// Blocks of which no live node has a copy. In a mesh of more than eight durable nodes only leaders count them.
            gauge starling_bucket_lost_blocks = self.0.health.lock().values().map(|health| health.lost).sum::<u64>();
            /// Blocks on disk that did not match their hash.
            counter starling_bucket_damaged_blocks_total = self.0.disk.damaged();
        }
    }
}
