//! Probes remote nodes that a caller is waiting for, or has failed to reach.
//!
//! Normally a node's PoP reports its death. If the whole PoP is silent, the timeout is long, because remote messages
//! may be lost. The node is therefore probed directly and indirectly. If all probes fail, it times out like a
//! neighbour.

use super::{Members, Output, Settings, record::Record};
use crate::{NodeId, UnixMs};

impl Members {
    /// Starts probing an awaited node if there is no recent news of it.
    pub(super) fn miss(&mut self, node: NodeId, now: UnixMs, out: &mut Vec<Output>) {
        if self.near.contains_key(&node) || !self.is_late(node, now) {
            return;
        }
        let Some(record) = self.record_of(node, out) else { return };
        if record.missed_ms.is_none() {
            record.missed_ms = Some(now);
            record.probes.begin_again();
        }
        self.settle(node, now, out);
    }

    /// Whether neither a node elsewhere nor its PoP was heard of lately.
    pub(super) fn is_late(&self, node: NodeId, now: UnixMs) -> bool {
        let record = self.met.get(&node);
        let profile = record.map(Record::profile).or_else(|| self.listed_profile(&node));
        let listed = profile.and_then(|profile| self.remote_pops.standing(&node, &profile.place()));
        let heard_ms = record.map(|record| record.heard_ms).max(listed.map(|listed| listed.heard_ms));
        heard_ms.is_some_and(|heard_ms| now.saturating_sub(heard_ms) > self.settings.remote_late_after_ms())
    }
}

impl Record {
    /// Whether it has been probed for long enough that any answer would have arrived.
    pub(super) fn is_sought_in_vain(&self, settings: &Settings, now: UnixMs) -> bool {
        self.missed_ms.is_some_and(|since_ms| now.saturating_sub(since_ms) >= settings.suspect_after_ms)
    }
}
