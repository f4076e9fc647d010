//! How many beacons a node takes in a minute.

use std::{
    hash::{BuildHasher, RandomState},
    net::IpAddr,
};

/// Prefixes whose hashes collide share a quota.
const COUNTERS: usize = 1 << 16;
/// The limit for all clients and services.
const TOTAL_MAX: u32 = 60_000;

#[derive(Default)]
pub(crate) struct Quota {
    minute: u64,
    total: u32,
    hasher: RandomState,
    /// Empty until the first beacon.
    counts: Vec<u32>,
}

impl Quota {
    /// Counts a beacon, unless its prefix, the wider prefix around that, or the node has had its share.
    pub fn admit(&mut self, service: &str, client: IpAddr, per_minute: u32, now_ms: u64) -> bool {
        let minute = now_ms / 60_000;
        if self.counts.is_empty() || minute != self.minute {
            *self = Self { minute, counts: vec![0; COUNTERS], ..Self::default() };
        }
        let counter = |prefix: &[u8]| self.hasher.hash_one((service, prefix)) as usize % COUNTERS;
        let (narrow, wide) = match client.to_canonical() {
            IpAddr::V4(v4) => (counter(&v4.octets()[..3]), counter(&v4.octets()[..2])),
            IpAddr::V6(v6) => (counter(&v6.octets()[..6]), counter(&v6.octets()[..4])),
        };
        let has_room =
            self.total < TOTAL_MAX && self.counts[narrow] < per_minute && self.counts[wide] < 10 * per_minute;
        if has_room {
            self.total += 1;
            self.counts[narrow] += 1;
            self.counts[wide] += 1;
        }
        has_room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_has_a_quota_for_each_minute_and_the_prefix_around_it_too() {
        let mut quota = Quota::default();
        let mut admitted = |address: fn(u8) -> [u8; 4], now_ms| {
            (0..=255).filter(|host| quota.admit("shop", address(*host).into(), 5, now_ms)).count()
        };
        // Colliding counters can only lower the numbers.
        assert!((1..=5).contains(&admitted(|host| [10, 0, 0, host], 0)));
        assert_eq!(admitted(|host| [10, 0, 0, host], 59_999), 0);
        assert!((25..=50).contains(&admitted(|host| [10, 0, host, 1], 60_000)));
    }
}
