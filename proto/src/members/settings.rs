//! The timers of failure detection, which are keys of `[mesh]`.

use crate::settings::Section;

const HEARTBEATS_PER_SUMMARY: u64 = 4;
/// A view holds no more nodes.
pub const MEMBERS_MAX: usize = 20_000;

crate::settings! {
    /// The timers of failure detection.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Settings {
        /// A node sends heartbeats at this interval. Every fourth one also informs the other PoPs.
        heartbeat_ms: u64 = millis(1..).default("500ms"),
        /// Requests avoid a node that has been silent for this long. The minimum is two heartbeats.
        suspect_after_ms: u64 = millis(1..).default("2s"),
        /// A node leaves the ring when it has been silent on every path for this long.
        dead_after_ms: u64 = millis(1..).default("6s"),
        /// Nodes that died or left are remembered for this long.
        forget_after_ms: u64 = millis(1..).default("2m"),
        /// For this long after nodes join or leave, an object's new owner may fetch it from its previous
        /// owner.
        previous_ring_ms: u64 = millis(..).default("5m"),
        /// The interval between two summaries of a PoP.
        summary_ms: u64 = internal(|| 2_000),
        /// A copy of `region.fence`.
        fence_ms: u64 = internal(|| 5_000),
        /// A copy of `mesh.connections_target`. A mesh is large if other PoPs have more nodes.
        remote_connections: usize = internal(|| 24),
        members_max: usize = internal(|| MEMBERS_MAX),
    }
    then Self::check;
}

impl Settings {
    fn check(&mut self, section: &Section<'_>) {
        self.summary_ms = self.heartbeat_ms.saturating_mul(HEARTBEATS_PER_SUMMARY);
        let message =
            "the time is less than two heartbeats (`heartbeat`): one lost message would raise suspicion";
        section.ensure(self.suspect_after_ms / 2 >= self.heartbeat_ms, "suspect_after_ms", message);
        let message = "the time is not more than `suspect_after`: no time is left to probe the node";
        section.ensure(self.dead_after_ms > self.suspect_after_ms, "dead_after_ms", message);
        let message = "the time is less than `dead_after`";
        section.ensure(self.forget_after_ms >= self.dead_after_ms, "forget_after_ms", message);
    }

    /// Silence of a remote speaker after which another speaker's report is used.
    pub fn remote_late_after_ms(&self) -> u64 {
        self.summary_ms.saturating_mul(3) / 2
    }

    /// Silence of a node or PoP elsewhere, after which it is suspected.
    pub fn remote_suspect_after_ms(&self) -> u64 {
        self.summary_ms.saturating_mul(5).max(self.suspect_after_ms)
    }

    /// Silence of a node or PoP elsewhere, after which it is dead.
    pub fn remote_dead_after_ms(&self) -> u64 {
        self.summary_ms.saturating_mul(15).max(self.dead_after_ms)
    }

    /// The timeout for a remote node whose probes all failed. It is a neighbour's, extended to tolerate three lost
    /// summaries and to outlast the node's leases.
    pub fn missed_dead_after_ms(&self) -> u64 {
        let words_ms = self.summary_ms.saturating_mul(3);
        self.dead_after_ms.max(words_ms).max(self.fence_ms).min(self.remote_dead_after_ms())
    }
}
