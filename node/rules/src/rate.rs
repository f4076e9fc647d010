//! Rate limits: sliding windows in a table of fixed size.
//!
//! A window keeps the counts of this period and the one before, and assumes that the earlier requests were spread evenly
//! between the first and the last of them. That is exact for a burst and for a steady rate. A token bucket would admit
//! twice the limit in its first period.

use std::net::IpAddr;

use ipnet::IpNet;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// A table holds 524,288 keys. Their windows take 28 MiB, and the credits of shared limits another 16 MiB.
const STRIPES: usize = 1 << 10;
const STRIPE_SLOTS: usize = 1 << 9;
/// A key lives in one of so many adjacent slots.
const BUCKET_SLOTS: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rate {
    pub requests: u32,
    pub period_ms: u32,
    /// A key that exceeds the rate is refused for this long.
    pub penalty_ms: u32,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Window {
    start_ms: u64,
    /// The end of a penalty.
    refused_until_ms: u64,
    current: Period,
    previous: Period,
}

/// A count, and when its first and last request came after the start of the period.
#[derive(Clone, Copy, Debug, Default)]
struct Period {
    count: u32,
    first_ms: u32,
    last_ms: u32,
}

/// States by the hash of a key. A stripe is allocated at its first use.
pub struct Table<T>(Box<[Mutex<Vec<Slot<T>>>]>);

#[derive(Clone, Copy, Default)]
struct Slot<T> {
    key: u64,
    ends_ms: u64,
    state: T,
}

/// The state of a key.
pub trait State: Copy + Default {
    /// A full bucket gives up its lightest key.
    fn weight(&self, now_ms: u64) -> u32;
}

/// The first address of the network of this length.
pub fn network_of(address: IpAddr, v4_bits: u8, v6_bits: u8) -> IpAddr {
    let address = address.to_canonical();
    IpNet::new(address, if address.is_ipv4() { v4_bits } else { v6_bits })
        .map_or(address, |network| network.network())
}

/// Mixes bytes into the hash of a key. Clients do not know the seed, so they cannot aim at another key.
#[inline]
pub fn mix(hash: u64, bytes: &[u8]) -> u64 {
    let fold = |hash: u64, word: u64| {
        let product = u128::from(hash ^ word) * 0x9e37_79b9_7f4a_7c15;
        (product as u64 ^ (product >> 64) as u64).wrapping_add(hash.rotate_left(29))
    };
    let word = |chunk: &[u8]| chunk.iter().fold(0, |word, byte| word << 8 | u64::from(*byte));
    bytes.chunks(8).map(word).fold(fold(hash, bytes.len() as u64), fold)
}

#[inline]
pub fn mix_address(hash: u64, address: IpAddr) -> u64 {
    match address {
        IpAddr::V4(address) => mix(hash, &address.octets()),
        IpAddr::V6(address) => mix(hash, &address.octets()),
    }
}

impl Rate {
    /// For how long a key's state matters.
    pub fn memory_ms(self) -> u64 {
        (2 * u64::from(self.period_ms)).max(self.penalty_ms.into())
    }
}

impl Window {
    /// Counts a request if the rate has room for it. The error is the time until it may have.
    #[inline]
    pub fn take(&mut self, rate: Rate, now_ms: u64) -> Result<(), u64> {
        self.check(rate, now_ms).map(|()| self.add(rate, 1, now_ms))
    }

    /// Like [`take`](Self::take), but it counts nothing.
    #[inline]
    pub fn check(&mut self, rate: Rate, now_ms: u64) -> Result<(), u64> {
        if now_ms >= self.refused_until_ms {
            if self.count(rate, now_ms) < rate.requests {
                return Ok(());
            }
            self.refused_until_ms = now_ms + u64::from(rate.penalty_ms);
        }
        Err(self.wait_ms(rate, now_ms))
    }

    /// The time until the rate has room for a request.
    #[inline]
    pub fn wait_ms(&mut self, rate: Rate, now_ms: u64) -> u64 {
        let penalty_ms = self.refused_until_ms.saturating_sub(now_ms);
        if self.count(rate, now_ms) < rate.requests {
            return penalty_ms;
        }
        let room_ms = match rate.requests.saturating_sub(self.current.count) {
            0 => u64::from(rate.period_ms) + self.current.falls_below(rate.requests),
            room => self.previous.falls_below(room),
        };
        (self.start_ms + room_ms).saturating_sub(now_ms).max(penalty_ms).max(1)
    }

    /// Counts requests that were admitted already.
    #[inline]
    pub fn add(&mut self, rate: Rate, requests: u32, now_ms: u64) {
        let elapsed_ms = self.advance(rate, now_ms);
        let Period { count, first_ms, last_ms } = self.current;
        let first_ms = if count == 0 { elapsed_ms } else { first_ms };
        if requests > 0 {
            self.current =
                Period { count: count.saturating_add(requests), first_ms, last_ms: last_ms.max(elapsed_ms) };
        }
    }

    /// How many more requests it would admit now.
    #[inline]
    pub fn room(&mut self, rate: Rate, now_ms: u64) -> u32 {
        if now_ms < self.refused_until_ms {
            0
        } else {
            rate.requests.saturating_sub(self.count(rate, now_ms))
        }
    }

    /// The requests of the last period.
    #[inline]
    pub fn count(&mut self, rate: Rate, now_ms: u64) -> u32 {
        let elapsed_ms = self.advance(rate, now_ms);
        self.current.count.saturating_add(self.previous.after(elapsed_ms))
    }

    /// Returns the time since the start of the current period.
    #[inline]
    fn advance(&mut self, rate: Rate, now_ms: u64) -> u32 {
        let (period_ms, elapsed_ms) = (u64::from(rate.period_ms), now_ms.saturating_sub(self.start_ms));
        if elapsed_ms >= 2 * period_ms || (self.current.count == 0 && self.previous.count == 0) {
            *self = Self { start_ms: now_ms, refused_until_ms: self.refused_until_ms, ..Self::default() };
        } else if elapsed_ms >= period_ms {
            self.start_ms += period_ms;
            self.previous = std::mem::take(&mut self.current);
        }
        now_ms.saturating_sub(self.start_ms) as u32
    }
}

impl Period {
    /// How many of its requests came later than this.
    #[inline]
    fn after(self, at_ms: u32) -> u32 {
        match at_ms {
            _ if at_ms >= self.last_ms => 0,
            _ if at_ms < self.first_ms => self.count,
            _ => {
                let share = u64::from(self.count - 1) * u64::from(self.last_ms - at_ms);
                share.div_ceil((self.last_ms - self.first_ms).into()) as u32
            }
        }
    }

    /// The first time for which [`after`](Self::after) is below `count`.
    fn falls_below(self, count: u32) -> u64 {
        let span_ms = u64::from(self.last_ms - self.first_ms);
        let early_ms =
            span_ms * u64::from(count.saturating_sub(1)) / u64::from(self.count.saturating_sub(1).max(1));
        u64::from(self.last_ms) - early_ms.min(span_ms)
    }
}

impl State for Window {
    fn weight(&self, now_ms: u64) -> u32 {
        if self.refused_until_ms > now_ms {
            u32::MAX
        } else {
            self.current.count.saturating_add(self.previous.count)
        }
    }
}

impl<T: State> Default for Table<T> {
    fn default() -> Self {
        Self((0..STRIPES).map(|_| Mutex::default()).collect())
    }
}

impl<T: State> Table<T> {
    /// Changes the state of a key, which then stays for `memory_ms` unless heavier keys need its slot.
    #[inline]
    pub fn update<R>(&self, key: u64, now_ms: u64, memory_ms: u64, change: impl FnOnce(&mut T) -> R) -> R {
        let mut stripe = self.0[(key >> 32) as usize % STRIPES].lock();
        if stripe.is_empty() {
            *stripe = vec![Slot::default(); STRIPE_SLOTS];
        }
        let bucket =
            &mut stripe[key as usize % (STRIPE_SLOTS / BUCKET_SLOTS) * BUCKET_SLOTS..][..BUCKET_SLOTS];
        let rank =
            |slot: &Slot<T>| (slot.ends_ms > now_ms).then(|| (slot.state.weight(now_ms), slot.ends_ms));
        let known = bucket.iter().position(|slot| slot.key == key);
        let at = known.or_else(|| (0..BUCKET_SLOTS).min_by_key(|at| rank(&bucket[*at])));
        let slot = &mut bucket[at.unwrap_or_default()];
        if known.is_none() || slot.ends_ms <= now_ms {
            *slot = Slot { key, ..Slot::default() };
        }
        slot.ends_ms = slot.ends_ms.max(now_ms + memory_ms);
        change(&mut slot.state)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const FIVE: Rate = Rate { requests: 5, period_ms: 60_000, penalty_ms: 0 };

    #[test]
    fn a_burst_is_admitted_again_after_one_period() {
        let mut window = Window::default();
        for start_ms in [7, 60_007, 200_000] {
            assert!((0..5).all(|_| window.take(FIVE, start_ms).is_ok()));
            assert_eq!(window.take(FIVE, start_ms), Err(60_000));
            assert_eq!(window.take(FIVE, start_ms + 59_000), Err(1_000));
        }
    }

    #[test]
    fn a_penalty_outlasts_the_period() {
        let (rate, mut window) =
            (Rate { requests: 1, period_ms: 1_000, penalty_ms: 9_000 }, Window::default());
        let results = [0, 10, 5_000, 9_010].map(|now_ms| window.take(rate, now_ms));
        assert_eq!(results, [Ok(()), Err(9_000), Err(4_010), Ok(())]);
    }

    #[test]
    fn a_million_new_keys_neither_grow_the_table_nor_free_a_limited_key() {
        let table = Table::<Window>::default();
        let take = |key: u32| {
            table.update(mix(7, &key.to_be_bytes()), 1, FIVE.memory_ms(), |window| window.take(FIVE, 1))
        };
        assert_eq!((0..6).filter(|_| take(0).is_ok()).count(), 5);
        assert!((1..1_000_000).all(|key| take(key).is_ok()));
        assert!(take(0).is_err());
        let slots: usize = table.0.iter().map(|stripe| stripe.lock().capacity()).sum();
        assert_eq!(slots * size_of::<Slot<Window>>(), 28 << 20);
    }

    proptest! {
        #[test]
        fn a_steady_excess_gets_the_rate_in_every_period(gap_ms in 1..9_u64) {
            let (rate, mut window) = (Rate { requests: 100, period_ms: 1_000, penalty_ms: 0 }, Window::default());
            let admitted: Vec<u64> = (0..5_000).step_by(gap_ms as usize).filter(|ms| window.take(rate, *ms).is_ok()).collect();
            for start in (0..4_000).step_by(50) {
                let count = admitted.iter().filter(|ms| (start..start + 1_000).contains(*ms)).count();
                prop_assert!((97..=103).contains(&count), "{count} from {start}");
            }
        }

        #[test]
        fn a_refusal_names_the_first_time_with_room(gaps in prop::collection::vec(0..20_000_u64, 1..40)) {
            let (mut window, mut now_ms) = (Window::default(), 0);
            for gap_ms in gaps {
                now_ms += gap_ms;
                if let Err(wait_ms) = window.take(FIVE, now_ms) {
                    let [mut early, mut due] = [window; 2];
                    prop_assert!(early.take(FIVE, now_ms + wait_ms - 1).is_err() && due.take(FIVE, now_ms + wait_ms).is_ok());
                }
            }
        }
    }
}
