//! Limits the message rate of each author, and bans neighbours that flood.
//!
//! Each author has a bucket that fills with `messages_per_s_max` and holds one second's worth; what comes
//! beyond is ignored, whoever passes it on. A neighbour that sends more than [`FLOOD_FACTOR`] times that much
//! of its own, or of what no honest node passes on, is banned for [`BAN_MS`].

use std::collections::HashMap;

use starling_base::listen::{Rate, RateLimiter};
use starling_proto::{NodeId, UnixMs};

/// This multiple of the allowed rate counts as a flood.
pub(super) const FLOOD_FACTOR: u32 = 20;

pub(super) const BAN_MS: u64 = 60_000;

/// Recent message rates and bans.
pub(super) struct FloodControl {
    per_s: u32,
    /// Authors remembered at most.
    authors_max: usize,
    authors: HashMap<NodeId, RateLimiter>,
    floods: HashMap<NodeId, Second>,
    banned: HashMap<NodeId, UnixMs>,
}

#[derive(Default)]
struct Second {
    since_ms: UnixMs,
    messages: u32,
}

impl FloodControl {
    pub fn new(per_s: u32, authors_max: usize) -> Self {
        Self {
            per_s: per_s.max(1),
            authors_max,
            authors: HashMap::new(),
            floods: HashMap::new(),
            banned: HashMap::new(),
        }
    }

    /// Whether the next message of `author` is within its rate.
    pub fn admits(&mut self, author: NodeId, now: UnixMs) -> bool {
        if self.authors.len() >= self.authors_max && !self.authors.contains_key(&author) {
            // A bucket idle for a second is full, so dropping it changes nothing.
            self.authors.retain(|_, bucket| now.saturating_sub(bucket.used_ms()) < 1_000);
            if self.authors.len() >= self.authors_max {
                return false;
            }
        }
        self.authors.entry(author).or_default().allows(Rate::per_second(self.per_s), now)
    }

    /// Counts a message against a neighbour. Returns whether that triggers a ban.
    pub fn bans(&mut self, neighbour: NodeId, now: UnixMs) -> bool {
        let second = self.floods.entry(neighbour).or_default();
        if now.saturating_sub(second.since_ms) >= 1_000 {
            *second = Second { since_ms: now, messages: 0 };
        }
        second.messages += 1;
        if second.messages <= self.per_s.saturating_mul(FLOOD_FACTOR) {
            return false;
        }
        self.floods.remove(&neighbour);
        self.banned.insert(neighbour, now + BAN_MS).is_none()
    }

    pub fn is_banned(&self, neighbour: NodeId, now: UnixMs) -> bool {
        self.banned.get(&neighbour).is_some_and(|until| now < *until)
    }

    /// Lifts expired bans and returns their nodes.
    pub fn expire_bans(&mut self, now: UnixMs) -> Vec<NodeId> {
        self.floods.retain(|_, second| now.saturating_sub(second.since_ms) < 1_000);
        self.banned.extract_if(|_, until| now >= *until).map(|(neighbour, _)| neighbour).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: fn() -> NodeId = || NodeId::from_bytes([1; 32]);
    const B: fn() -> NodeId = || NodeId::from_bytes([2; 32]);

    #[test]
    fn an_author_has_its_rate_and_no_more() {
        let mut flood = FloodControl::new(10, 100);
        assert_eq!((0..100).filter(|_| flood.admits(A(), 1_000)).count(), 10);
        assert!(flood.admits(B(), 1_000), "another author has its own");
        assert_eq!((0..100).filter(|_| flood.admits(A(), 1_500)).count(), 5);
        assert_eq!((0..100).filter(|_| flood.admits(A(), 99_500)).count(), 10);
    }

    #[test]
    fn authors_without_number_take_no_more_memory() {
        let mut flood = FloodControl::new(10, 2);
        assert!(flood.admits(A(), 0) && flood.admits(B(), 0));
        assert!(!flood.admits(NodeId::from_bytes([3; 32]), 10));
        assert!(flood.admits(NodeId::from_bytes([3; 32]), 2_000));
        assert!(flood.authors.len() <= 2);
    }

    #[test]
    fn a_flood_is_banned_for_a_minute_and_then_unbanned() {
        let mut flood = FloodControl::new(10, 100);
        for _ in 0..200 {
            assert!(!flood.bans(A(), 5_000));
        }
        assert!(flood.bans(A(), 5_000));
        assert!(flood.is_banned(A(), 64_999) && !flood.is_banned(B(), 64_999));
        assert_eq!(flood.expire_bans(64_999), []);
        assert_eq!(flood.expire_bans(65_000), [A()]);
        assert!(!flood.is_banned(A(), 65_000));
        let slowly = (0..1_000).any(|n| flood.bans(B(), 70_000 + n * 10));
        assert!(!slowly, "100 in a second are no flood");
    }
}
