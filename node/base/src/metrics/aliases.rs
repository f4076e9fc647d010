//! Names that earlier releases exported. Nodes export them too, so that existing queries keep working.

type RenamedLabel = Option<(&'static str, &'static str)>;

/// The current name, the released name, and the same pair for a label that was renamed with the metric.
pub(super) const ALIASES: &[(&str, &str, RenamedLabel)] = &[
    ("starling_disk_write_queue_bytes", "starling_dirty_bytes", None),
    ("starling_fence_renewals_total", "starling_leases_total", None),
    ("starling_gossip_peers_banned_total", "starling_gossip_barred_total", None),
    ("starling_gossip_probes_dropped_total", "starling_gossip_errands_dropped_total", None),
    ("starling_peer_requests_rejected_total", "starling_link_busy_total", None),
    ("starling_receipts_served_total", "starling_receipts_told_total", None),
    ("starling_upstream_buffered_total", "starling_ways_held_back_total", None),
    ("starling_upstream_failovers_total", "starling_ways_failed_over_total", None),
    ("starling_upstream_requests_total", "starling_ways_total", Some(("upstream", "way"))),
    ("starling_upstream_stale_responses_total", "starling_ways_unusable_total", None),
];
