//! Looking for a node of another PoP that something waits for.
//!
//! Its PoP tells when it dies. When the whole PoP is silent nobody does, and silence alone makes a late verdict, because
//! words from far away may be lost. So the node is asked, by this one and through others; if nobody finds it, its silence
//! counts as that of a neighbour would.

use super::{Members, Output, Settings, record::Record};
use crate::{NodeId, UnixMs};

impl Members {
    /// Something waits for this node: it is looked for, if nobody tells of it.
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
        let profile = record.map(Record::profile).or_else(|| self.remote_pops.profile(&node, None));
        let listed = profile.and_then(|profile| self.remote_pops.standing(&node, &profile.place()));
        let heard_ms = record.map(|record| record.heard_ms).max(listed.map(|listed| listed.heard_ms));
        heard_ms.is_some_and(|heard_ms| now.saturating_sub(heard_ms) > self.settings.remote_late_after_ms())
    }
}

impl Record {
    /// Whether it was looked for so long that every answer would be here.
    pub(super) fn is_sought_in_vain(&self, settings: &Settings, now: UnixMs) -> bool {
        self.missed_ms.is_some_and(|since_ms| now.saturating_sub(since_ms) >= settings.suspect_after_ms)
    }
}
