//! Response rate limiting over UDP, against reflection attacks.
//!
//! Every block has a bucket of tokens; a reply takes one. Buckets live in a table of fixed size, in sets of four: a
//! new block takes the place of the one in its set that was seen least recently. A flood from forged addresses can
//! so empty the table, but no block gets more than a burst for each time it is forgotten.

use std::net::IpAddr;

use parking_lot::Mutex;
use starling_base::listen::{Rate, RateLimiter};

use super::{settings::RateSettings, steer::Client};

const WAYS: usize = 4;
/// Lock shards, to reduce contention.
const SHARDS: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Send,
    /// Send it empty, with TC set.
    Slip,
    Drop,
}

/// The buckets of all blocks.
pub(super) struct ResponseLimits {
    settings: RateSettings,
    /// Prevents attackers from choosing addresses that collide.
    seed: u64,
    shards: Vec<Mutex<Vec<Bucket>>>,
}

#[derive(Clone, Copy, Default)]
struct Bucket {
    block: u64,
    limiter: RateLimiter,
    above: u32,
}

impl ResponseLimits {
    pub(super) fn new(settings: RateSettings, seed: u64) -> Self {
        let sets = settings.blocks_max.div_ceil(SHARDS * WAYS).max(1);
        let shard = || Mutex::new(vec![Bucket::default(); sets * WAYS]);
        let shards = match settings.replies_per_second {
            0 => Vec::new(),
            _ => std::iter::repeat_with(shard).take(SHARDS).collect(),
        };
        Self { settings, seed, shards }
    }

    /// Begins anew if the settings have changed.
    pub(super) fn renew(&mut self, settings: &RateSettings) {
        if self.settings != *settings {
            *self = Self::new(settings.clone(), self.seed);
        }
    }

    /// Takes a token for a reply to `address`. `now_ms` never goes back.
    pub(super) fn check(&self, address: IpAddr, now_ms: u64) -> Action {
        let settings = &self.settings;
        let is_exempt =
            address.is_loopback() || settings.exempt.iter().any(|prefix| prefix.contains(&address));
        if self.shards.is_empty() || is_exempt {
            return Action::Send;
        }
        let bits = if address.is_ipv4() { settings.block_bits_v4 } else { settings.block_bits_v6 };
        let block = Client::new(address, bits).hash(self.seed).max(1);
        let mut buckets = self.shards[block as usize % SHARDS].lock();
        let sets = buckets.len() / WAYS;
        let first = (block as usize / SHARDS) % sets * WAYS;
        let set = &mut buckets[first..first + WAYS];
        let bucket = match set.iter().position(|bucket| bucket.block == block) {
            Some(known) => &mut set[known],
            None => {
                let oldest = (0..WAYS).min_by_key(|&way| set[way].limiter.used_ms()).unwrap_or_default();
                set[oldest] = Bucket { block, ..Bucket::default() };
                &mut set[oldest]
            }
        };
        if bucket.limiter.allows(Rate { per_s: settings.replies_per_second, burst: settings.burst }, now_ms) {
            return Action::Send;
        }
        bucket.above = bucket.above.wrapping_add(1);
        match settings.slip {
            0 => Action::Drop,
            slip if bucket.above.is_multiple_of(slip) => Action::Slip,
            _ => Action::Drop,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limiter(replies_per_second: u32, burst: u32, slip: u32) -> ResponseLimits {
        ResponseLimits::new(RateSettings { replies_per_second, burst, slip, ..RateSettings::default() }, 1)
    }

    fn sent(limiter: &ResponseLimits, address: &str, tries: usize, now_ms: u64) -> [usize; 3] {
        let address = address.parse().unwrap();
        let actions: Vec<Action> = (0..tries).map(|_| limiter.check(address, now_ms)).collect();
        [Action::Send, Action::Slip, Action::Drop]
            .map(|wanted| actions.iter().filter(|&&action| action == wanted).count())
    }

    #[test]
    fn a_block_gets_its_burst_and_then_its_rate() {
        let limiter = limiter(10, 5, 2);
        assert_eq!(sent(&limiter, "192.0.2.1", 9, 1000), [5, 2, 2]);
        assert_eq!(sent(&limiter, "192.0.2.99", 1, 1000), [0, 0, 1], "the same block");
        assert_eq!(sent(&limiter, "192.0.3.1", 1, 1000), [1, 0, 0], "another");
        assert_eq!(sent(&limiter, "192.0.2.1", 4, 1200)[0], 2, "ten per second");
        assert_eq!(sent(&limiter, "192.0.2.1", 99, 900_000)[0], 5, "no more than the burst");
    }

    #[test]
    fn blocks_of_ipv6_are_longer() {
        let limiter = limiter(1, 1, 0);
        assert_eq!(sent(&limiter, "2001:db8:0:ff::1", 1, 0), [1, 0, 0]);
        assert_eq!(sent(&limiter, "2001:db8:0:1::2", 1, 0), [0, 0, 1], "the same /56");
        assert_eq!(sent(&limiter, "2001:db8:0:100::1", 1, 0), [1, 0, 0]);
    }

    #[test]
    fn no_limit_and_exempt_clients_are_left_alone() {
        assert_eq!(sent(&limiter(0, 0, 2), "192.0.2.1", 9999, 0)[0], 9999);
        let exempt = vec!["198.51.100.0/24".parse().unwrap()];
        let settings = RateSettings { replies_per_second: 1, burst: 1, exempt, ..RateSettings::default() };
        let limiter = ResponseLimits::new(settings, 1);
        for address in ["198.51.100.9", "127.0.0.1", "::1"] {
            assert_eq!(sent(&limiter, address, 9999, 0)[0], 9999, "{address}");
        }
    }

    /// A resolver of 20,000 client networks, or a load test from one address, lost half of its queries.
    #[test]
    fn as_it_comes_ten_thousand_queries_a_second_meet_no_limit_and_above_it_nobody_is_left_without_a_reply() {
        let limiter = ResponseLimits::new(RateSettings::default(), 1);
        for ms in 0..60_000 {
            assert_eq!(sent(&limiter, "192.0.2.1", 10, ms)[0], 10, "after {ms} ms");
        }
        let [_, slipped, dropped] = sent(&limiter, "192.0.2.1", 100_000, 60_000);
        assert!(slipped > 0 && dropped == 0, "{slipped} and {dropped}");
    }

    #[test]
    fn many_blocks_take_no_more_room() {
        let settings = RateSettings { blocks_max: 256, burst: 1, ..RateSettings::default() };
        let limiter = ResponseLimits::new(settings, 1);
        for block in 0..100_000u32 {
            limiter.check(IpAddr::V4((block << 8).into()), 0);
        }
        assert_eq!(limiter.shards.iter().map(|shard| shard.lock().len()).sum::<usize>(), 256);
    }
}
