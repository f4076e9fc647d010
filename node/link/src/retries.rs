//! Spaces out the calls to a peer of another PoP that does not answer.
//!
//! In a large mesh, hundreds of nodes call the same leader. If it falls behind and all of them try again at once, it never
//! catches up.

use starling_proto::{Backoff, purge::Change, wire::Call};
use tokio::time::Instant;

/// So many calls in a row fail before any is held back. By then gossip knows that the path is bad.
const FAILURES_FREE: u32 = 2;
const PAUSE: Backoff = Backoff::from_millis(500, 4_000);

/// Whether a call goes to a peer that has just failed. Raft and pushes keep their own pace, and somebody waits for a purge.
pub(super) fn is_exempt(call: &Call) -> bool {
    match call {
        Call::Group(_) | Call::Push { .. } | Call::PushToPop { .. } => true,
        Call::Propose(proposal) => matches!(proposal.change, Change::Purge(_)),
        _ => false,
    }
}

pub(super) struct Retries {
    /// The failures since the peer last answered.
    failures: u32,
    pause: Backoff,
    next: Option<Instant>,
}

impl Default for Retries {
    fn default() -> Self {
        Self { failures: 0, pause: PAUSE, next: None }
    }
}

impl Retries {
    pub(super) fn failed(&mut self) {
        self.failures = self.failures.saturating_add(1);
    }

    pub(super) fn answered(&mut self) {
        *self = Self::default();
    }

    pub(super) fn keeps_failing(&self) -> bool {
        self.failures >= FAILURES_FREE
    }

    /// Whether a call may go now. One that may starts the next pause.
    pub(super) fn admit(&mut self, now: Instant) -> bool {
        if !self.keeps_failing() {
            return true;
        }
        if self.next.is_some_and(|next| now < next) {
            return false;
        }
        self.next = Some(now + self.pause.advance());
        true
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_silent_peer_is_called_ever_more_rarely_until_it_answers() {
        let (mut retries, began) = (Retries::default(), Instant::now());
        let mut called_ms = Vec::new();
        for at_ms in (0..12_000).step_by(100) {
            if retries.admit(began + Duration::from_millis(at_ms)) {
                called_ms.push(at_ms);
                retries.failed();
            }
        }
        assert_eq!(called_ms, [0, 100, 200, 700, 1_700, 3_700, 7_700, 11_700]);

        retries.answered();
        assert!((0..3).all(|_| retries.admit(began + Duration::from_secs(12))));
    }
}
