//! A handshake for a host without a certificate starts its next order at once.
//!
//! A visitor is the earliest sign that DNS has moved, since the node's own resolver may hold the old record for its whole TTL.
//! But anybody can send any name, and a CA allows few failed validations. So these orders have a backoff of their own, which
//! travels between the nodes with the name's last failure.

use serde::{Deserialize, Serialize};
use starling_proto::{Backoff, UnixMs};

use super::{Acme, Name};

/// The second order follows soon, because the CA's resolver may also have held the old record.
const FIRST_PAUSE_MS: u64 = 60_000;
const LATER_PAUSES: Backoff = Backoff::from_millis(30 * 60_000, 6 * 3_600_000);
/// A handshake asks for an order for this long. Further ones meanwhile cause no message between nodes.
const REQUEST_LIFETIME_MS: u64 = 30_000;

/// The failed orders that handshakes have started for one name.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct HandshakeOrders {
    pub failed: u32,
    next_ms: UnixMs,
}

impl HandshakeOrders {
    pub fn count_failure(&mut self, now: UnixMs) {
        let pause_ms =
            self.failed.checked_sub(1).map_or(FIRST_PAUSE_MS, |later| LATER_PAUSES.after_ms(later));
        self.failed = self.failed.saturating_add(1);
        self.next_ms = now.saturating_add(pause_ms);
    }
}

impl Name {
    pub(super) fn handshake_orders(&self) -> HandshakeOrders {
        self.problem.as_ref().map(|problem| problem.handshake_orders).unwrap_or_default()
    }

    pub(super) fn is_due_by_handshake(&self, now: UnixMs) -> bool {
        now < self.handshake_until && self.allows_handshake_order(now)
    }

    fn allows_handshake_order(&self, now: UnixMs) -> bool {
        self.problem.as_ref().is_some_and(|last| last.awaits_visitor && last.handshake_orders.next_ms <= now)
    }
}

impl Acme {
    /// Notes a handshake at this node or another. Returns whether it has made the name due.
    pub(super) fn note_handshake(&self, name: &str) -> bool {
        let now = self.0.clock.wall_ms();
        let mut state = self.0.state.lock();
        let Some(about) = state.names.get_mut(name) else { return false };
        if now < about.handshake_until || !about.allows_handshake_order(now) {
            return false;
        }
        about.handshake_until = now + REQUEST_LIFETIME_MS;
        self.0.changed.notify_one();
        true
    }
}
