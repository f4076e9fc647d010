//! The request rates of popular keys, each with a recent request as an example.
//!
//! Every request is counted while there are few. Under load the rate falls by powers of two, and a skipped request costs
//! only a random number.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use starling_proto::{Key, UnixMs, cache::StoredHead};

use crate::sampling::random;

/// The interval at which [`Demand::tick`] must be called.
pub const TICK: Duration = Duration::from_millis(500);
/// Each tick keeps this much of a rate, which thus averages over about four seconds.
const DECAY: f64 = 0.875;
/// The sampling rate halves after this many samples in a tick, down to one in `MASK_MAX + 1`.
const SAMPLES_PER_RATE: u32 = 128;
const MASK_MAX: u32 = 63;
/// Fewer recent samples may be chance, whatever they weigh.
const SAMPLES_MIN: f64 = 4.0;
/// A key without a sample for this many ticks is forgotten.
const IDLE_TICKS_MAX: u32 = 8;
const KEYS_MAX: usize = 16_384;
const POPULAR_MAX: usize = 1_024;
/// A shorter lifetime would be cut by too much.
const REFRESHED_LIFETIME_MIN_MS: u64 = 5_000;

pub struct Demand<T> {
    /// One of `mask + 1` requests is sampled.
    mask: AtomicU32,
    table: Mutex<Table<T>>,
}

pub struct Popular<T> {
    pub key: Key,
    pub per_s: f64,
    /// Whether it was sampled since the last tick.
    pub is_current: bool,
    pub example: Arc<T>,
}

struct Table<T> {
    keys: HashMap<Key, Rate<T>>,
    /// Since the last tick.
    samples: u32,
}

struct Rate<T> {
    per_s: f64,
    samples: f64,
    idle_ticks: u32,
    wants_example: bool,
    example: Option<Arc<T>>,
}

impl<T> Default for Demand<T> {
    fn default() -> Self {
        Self { mask: AtomicU32::new(0), table: Mutex::new(Table { keys: HashMap::new(), samples: 0 }) }
    }
}

impl<T> Demand<T> {
    /// Counts a request. `example` is called for popular keys only, until it gives one in each tick.
    #[inline]
    pub fn observe(&self, key: &Key, example: impl FnOnce() -> Option<T>) {
        let mask = self.mask.load(Relaxed);
        if random() & mask == 0 {
            self.count(key, mask, example);
        }
    }

    /// Returns the most popular keys with at least this rate, the highest first.
    pub fn tick(&self, per_s_min: f64) -> Vec<Popular<T>> {
        let mut table = self.table.lock();
        if std::mem::take(&mut table.samples) < SAMPLES_PER_RATE / 2 {
            self.mask.store(self.mask.load(Relaxed) >> 1, Relaxed);
        }
        table.keys.retain(|_, rate| rate.idle_ticks < IDLE_TICKS_MAX);
        let is_popular = |rate: &Rate<T>| rate.per_s >= per_s_min && rate.samples >= SAMPLES_MIN;
        let mut rates: Vec<_> = table.keys.iter_mut().collect();
        let rank = |rate: &Rate<T>| if is_popular(rate) { rate.per_s } else { 0.0 };
        rates.sort_unstable_by(|a, b| rank(b.1).total_cmp(&rank(a.1)));
        let mut popular = Vec::new();
        for (position, (key, rate)) in rates.into_iter().enumerate() {
            rate.wants_example = position < POPULAR_MAX && is_popular(rate);
            rate.example.take_if(|_| !rate.wants_example);
            let (key, per_s, is_current) = (*key, rate.per_s, rate.idle_ticks == 0);
            popular.extend(rate.example.clone().map(|example| Popular { key, per_s, is_current, example }));
            (rate.per_s, rate.samples) = (per_s * DECAY, rate.samples * DECAY);
            rate.idle_ticks += 1;
        }
        popular
    }

    /// Drops the examples, but keeps the rates.
    pub fn forget_examples(&self) {
        self.table.lock().keys.values_mut().for_each(|rate| rate.example = None);
    }

    #[cold]
    fn count(&self, key: &Key, mask: u32, example: impl FnOnce() -> Option<T>) {
        let Some(mut table) = self.table.try_lock() else { return };
        table.samples = table.samples.wrapping_add(1);
        if table.samples.is_multiple_of(SAMPLES_PER_RATE) {
            self.mask.store((mask << 1 | 1).min(MASK_MAX), Relaxed);
        }
        if table.keys.len() >= KEYS_MAX && !table.keys.contains_key(key) {
            return;
        }
        let new = || Rate { per_s: 0.0, samples: 0.0, idle_ticks: 0, wants_example: false, example: None };
        let rate = table.keys.entry(*key).or_insert_with(new);
        rate.per_s += f64::from(mask + 1) * (1.0 - DECAY) / TICK.as_secs_f64();
        (rate.samples, rate.idle_ticks) = (rate.samples + 1.0, 0);
        if rate.wants_example
            && let Some(example) = example()
        {
            (rate.example, rate.wants_example) = (Some(Arc::new(example)), false);
        }
    }
}

/// Whether a popular response is to be refreshed: in the last tenth of its lifetime, which counts as 1 to 30 seconds.
pub fn is_due(head: &StoredHead, now: UnixMs) -> bool {
    expires_within(head, 1, now)
}

/// Whether a node obeys another node's refresh. The period is longer, since each hop adds to the age.
pub fn is_nearly_due(head: &StoredHead, now: UnixMs) -> bool {
    expires_within(head, 2, now)
}

fn expires_within(head: &StoredHead, periods: u64, now: UnixMs) -> bool {
    let period_ms = (head.lifetime.ms / 10).clamp(1_000, 30_000);
    // A response that came old from another cache would come as old again.
    head.lifetime.ms >= REFRESHED_LIFETIME_MIN_MS
        && head.resident_ms(now) >= 2 * period_ms
        && head.expires_ms() <= now + periods * period_ms
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_steady_key_stands_out_of_a_scan_with_its_rate_and_is_forgotten_when_it_ends() {
        let (demand, hot) = (Demand::default(), Key::of("hot"));
        let mut popular = Vec::new();
        for tick in 0..30 {
            for number in 0..5_000 {
                let key = if number % 5 == 0 { hot } else { Key::of(&format!("{tick} {number}")) };
                demand.observe(&key, || Some(tick));
            }
            popular = demand.tick(1.0);
        }
        let [only] = &popular[..] else { panic!("{} keys are popular", popular.len()) };
        assert_eq!((only.key, *only.example, only.is_current), (hot, 29, true));
        assert!((1_400.0..2_600.0).contains(&only.per_s), "{}", only.per_s);
        demand.forget_examples();
        assert!(demand.tick(1.0).is_empty());
        (0..IDLE_TICKS_MAX).for_each(|_| drop(demand.tick(1.0)));
        assert!(demand.table.lock().keys.is_empty());
    }
}
