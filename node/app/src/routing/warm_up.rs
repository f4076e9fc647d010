//! Delays the first announcement until the node has warmed up.

use std::sync::Arc;

use starling_base::{clock::Clock, trust::Trust};
use starling_proto::{
    members::{Status, View},
    traffic::PopName,
};

use super::is_near;

/// Delays the first announcement until the node has warmed up.
pub(super) struct WarmUpGate {
    pub(super) trust: Trust,
    pub(super) clock: Clock,
    pub(super) view: Arc<dyn Fn() -> Arc<View> + Send + Sync>,
    pub(super) is_alone: bool,
    pub(super) began_ms: u64,
}

impl WarmUpGate {
    /// This exceeds the time that other PoPs need to publish their summaries.
    const LIMIT_MS: u64 = 6_000;

    /// Whether the node has caught up with purges and its peers' states, or the limit has passed.
    pub(super) fn is_open(&self) -> bool {
        let up_ms = self.clock.up_ms();
        let is_trusted = || self.trust.is_caught_up() && self.trust.is_fenced(up_ms);
        let is_late = up_ms.saturating_sub(self.began_ms) > Self::LIMIT_MS;
        self.is_alone || is_late || (is_trusted() && has_all_reports(&(self.view)()))
    }
}

/// Whether every known PoP has sent a summary, and every other node of this PoP a heartbeat.
fn has_all_reports(view: &View) -> bool {
    let Some(me) = view.members.get(&view.me) else { return false };
    view.members.iter().filter(|(id, member)| **id != view.me && member.status == Status::Alive).all(
        |(_, member)| match is_near(me, member) {
            // Every heartbeat carries a capacity.
            true => member.routes.capacity > 0,
            false => view.pops.others.contains_key(&PopName::of(&member.profile.ticket.claim)),
        },
    )
}
