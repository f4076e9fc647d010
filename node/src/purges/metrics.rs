//! Metrics of purges.

use super::Purges;
use crate::metrics::{Counter, Exposition};

#[derive(Default)]
pub(super) struct Proposals {
    pub committed: Counter,
    pub committed_elsewhere: Counter,
    pub failed: Counter,
    pub unknown: Counter,
}

#[derive(Default)]
pub(super) struct Counters {
    pub pushes: Counter,
    pub pushes_failed: Counter,
    pub entries_pushed: Counter,
    pub comparisons: Counter,
    pub comparisons_failed: Counter,
    pub batches_applied: Counter,
    pub batches_refused: Counter,
    pub by_delegate: Counter,
    pub by_regions: Counter,
    pub unanswered: Counter,
    pub from_leader: Counter,
    pub from_here: Counter,
    pub answered: Counter,
}

impl Purges {
    pub fn expose(&self, out: &mut Exposition<'_>) {
        proposals(out, &self.0.counters);
        let Some(mesh) = &self.0.parts.replication else { return };
        replicator(out, &mesh.counters);
        fence(out, &mesh.counters, mesh.leases.remaining_ms(), mesh.trust.is_caught_up());
        receipts(out, &mesh.counters);
    }
}

/// What became of changes that were asked of this node.
fn proposals(out: &mut Exposition<'_>, counts: &Proposals) {
    out.counters(
        "proposals",
        "Changes asked of this node, purges mostly, by what became of them.",
        None,
        &[
            (&[("outcome", "committed")], counts.committed.get()),
            (&[("outcome", "committed-elsewhere")], counts.committed_elsewhere.get()),
            (&[("outcome", "failed")], counts.failed.get()),
            (&[("outcome", "unknown")], counts.unknown.get()),
        ],
    );
}

/// Pushes and comparisons.
fn replicator(out: &mut Exposition<'_>, counts: &Counters) {
    let answered = |yes, no| [(&[("answered", "yes")][..], yes), (&[("answered", "no")][..], no)];
    let pushes = answered(counts.pushes.get(), counts.pushes_failed.get());
    out.counters("log_pushes", "Pushes of log entries to a node.", None, &pushes);
    let help = "Entries pushed, those passed on to neighbours among them.";
    out.counter("log_entries_pushed", help, None, counts.entries_pushed.get());
    let comparisons = [
        (&[("level", "yes")][..], counts.comparisons.get()),
        (&[("level", "no")][..], counts.comparisons_failed.get()),
    ];
    let help = "Comparisons of the logs with a node, by whether nothing was missing here at the end.";
    out.counters("log_comparisons", help, None, &comparisons);
    let batches = [
        (&[("taken", "yes")][..], counts.batches_applied.get()),
        (&[("taken", "no")][..], counts.batches_refused.get()),
    ];
    out.counters("log_batches", "Batches of entries that came from others.", None, &batches);
}

/// The lease on the heads of all regions.
fn fence(out: &mut Exposition<'_>, counts: &Counters, remaining_ms: u64, is_caught_up: bool) {
    let leases = [
        (&[("from", "delegate")][..], counts.by_delegate.get()),
        (&[("from", "region")][..], counts.by_regions.get()),
        (&[("from", "nobody")][..], counts.unanswered.get()),
    ];
    out.counters("leases", "Leases on regions' heads, by who gave them.", None, &leases);
    let remaining = remaining_ms as f64 / 1_000.0;
    let unit = Some(prometheus_client::registry::Unit::Seconds);
    out.gauge("fence_remaining", "For how long every region's head is known.", unit, remaining);
    let help = "Whether the node has caught up with the mesh since it came.";
    out.gauge("caught_up", help, None, f64::from(u8::from(is_caught_up)));
}

/// Receipts asked for, and told.
fn receipts(out: &mut Exposition<'_>, counts: &Counters) {
    let asked = [
        (&[("from", "leader")][..], counts.from_leader.get()),
        (&[("from", "here")][..], counts.from_here.get()),
    ];
    out.counters("receipts", "Receipts put together, by who knew of the nodes.", None, &asked);
    out.counter("receipts_told", "Receipts that others asked for.", None, counts.answered.get());
}
