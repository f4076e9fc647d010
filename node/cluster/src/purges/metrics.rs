//! Metrics of purges.

use super::Purges;
use starling_base::metrics::{Collector, Scrape, counters, expose};

counters! {
    /// Every node exports these.
    pub(super) struct Proposals {}

    /// Purges and other changes that were submitted to this node: `committed`, `committed-elsewhere`, `failed` or `unknown`.
    counter starling_proposals_total {
        committed(outcome = "committed"), committed_elsewhere(outcome = "committed-elsewhere"),
        failed(outcome = "failed"), unknown(outcome = "unknown"),
    }
}

counters! {
    /// Only nodes in a mesh export these.
    pub(super) struct Counters {}

    /// Pushes of entries of a region's log to another node, by whether it answered.
    counter starling_log_pushes_total { pushes(answered = "yes"), pushes_failed(answered = "no") }
    /// Entries of a region's log that were pushed or relayed to other nodes.
    counter starling_log_entries_pushed_total { entries_pushed }
    /// Comparisons of the regions' logs with another node, by whether this node had all entries at the end.
    counter starling_log_comparisons_total { comparisons(level = "yes"), comparisons_failed(level = "no") }
    /// Batches of entries of a region's log from other nodes, by whether they were applied.
    counter starling_log_batches_total { batches_applied(taken = "yes"), batches_refused(taken = "no") }
    /// Times that the catalog gained services or records by a merge with another node's, and not from a log.
    counter starling_catalog_merges_total { catalogs_merged }
    /// Attempts to renew a lease, by the node that answered: the PoP's `delegate`, one of the `region`, or `nobody`.
    counter starling_fence_renewals_total {
        by_delegate(from = "delegate"), by_regions(from = "region"), unanswered(from = "nobody"),
    }
    /// Receipts built by this node, by the source of the acknowledgements: the `leader`, or this node (`here`).
    counter starling_receipts_total { from_leader(from = "leader"), from_here(from = "here") }
    /// Receipts sent to other nodes at their request.
    counter starling_receipts_served_total { answered }
}

impl Collector for Purges {
    fn collect(&self, out: &mut Scrape) {
        self.0.counters.expose(out);
        let Some(replication) = &self.0.parts.replication else { return };
        replication.counters.expose(out);
        expose! { out;
            /// Time until the first of this node's leases expires. Until then the node knows that it misses no purge.
            gauge starling_fence_remaining_seconds = replication.leases.remaining_ms() as f64 / 1e3;
            /// 1 once the node has caught up with the mesh after it joined.
            gauge starling_caught_up = replication.trust.is_caught_up();
        }
    }
}
