//! Sheds misses before the node runs out of memory, file descriptors or room in its queues.
//!
//! Each resource gives a level from 0 to 1. Above 0 the node refuses the misses of the networks that ask for the most, and
//! of ever lighter ones as the level rises. At 1 it refuses all misses. Hits never come here.
//!
//! During a flood, the process also takes no new huge pages, whose first use can stall a virtual machine.

use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

use http::StatusCode;
use starling_base::{
    clock::Clock,
    machine::Machine,
    memory::{Use, budget},
    metrics::{Counter, usage_percent},
};
use starling_cache::Cache;
use starling_rules::rate::{Rate, mix_address, network_of};
use starling_service::{service::Service, synthetic::Synthetic};

use super::limiter::Limiter;

/// A network's weight is its misses in this period.
const RECENT: Rate = Rate { requests: u32::MAX, period_ms: 5_000, penalty_ms: 0 };
/// A network with no more recent misses than this is refused only when all are.
const LIGHT_MISSES: f64 = 16.0;
const SAMPLE_EVERY_MS: u64 = 250;

/// A miss that takes this long shows that the origin is under pressure, as does a status such as 503.
const SLOW_MS: u64 = 3_000;
/// The origin counts as under pressure for this long after the last sign.
const PRESSURE_MS: u64 = 30_000;

starling_proto::settings! {
    /// When the node [sheds misses](protection.md#overload). Its keys are in `[limits]`.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct OverloadSettings {
        /// This many requests may wait for a response from a peer or an origin. From half of this number on,
        /// the node [refuses misses](protection.md#overload), first those of the client networks that cause
        /// the most.
        misses_max as "limits.misses_max": usize = number(16..)
            .computed("[by cores and memory](sizing.md#defaults)", || Machine::current().scale(8_192, 1 << 20)),
    }
}

pub struct Overload {
    pub misses_max: AtomicUsize,
    pub misses: AtomicUsize,
    /// It keeps clients from choosing the counters of their networks.
    pub seed: AtomicU64,
    clock: Clock,
    /// The level of memory and file descriptors, in thousandths.
    of_process: AtomicU32,
    sampled_ms: AtomicU64,
    pub shed: Counter,
}

/// A miss that was let through. It counts until it is dropped.
pub struct Admitted {
    overload: Arc<Overload>,
    since_ms: u64,
}

impl Overload {
    pub fn new(clock: Clock) -> Self {
        Self {
            misses_max: OverloadSettings::default().misses_max.into(),
            misses: AtomicUsize::new(0),
            seed: AtomicU64::new(0),
            clock,
            of_process: AtomicU32::new(0),
            sampled_ms: AtomicU64::new(0),
            shed: Counter::default(),
        }
    }

    /// The level of the node's own resources.
    pub fn level(&self) -> f64 {
        let misses = 100 * self.misses.load(Relaxed) / self.misses_max.load(Relaxed);
        let bodies = 100 * budget().used_bytes(Use::Bodies) / budget().use_bytes_max().max(1);
        level(misses as u64, 50, 100)
            .max(level(bodies, 90, 110))
            .max(f64::from(self.of_process.load(Relaxed)) / 1_000.0)
    }

    /// Lets a miss through, or refuses it.
    pub fn admit_miss(
        self: &Arc<Self>,
        cache: &Cache,
        limiter: &Limiter,
        service: &Service,
        client: IpAddr,
    ) -> Result<Admitted, Box<Synthetic>> {
        let now_ms = self.clock.up_ms();
        self.sample_process(now_ms);
        let of_node = self.level();
        // A full queue refuses by itself.
        let queued = service.pool.queue_percent();
        let level = of_node.max(level(queued, 50, 100));
        if level > 0.0 {
            let seed = self.seed.load(Relaxed);
            let [of_all, of_network] = [seed, mix_address(seed, network_of(client, 24, 48))].map(|key| {
                f64::from(limiter.windows.update(key, now_ms, RECENT.memory_ms(), |window| {
                    window.add(RECENT, 1, now_ms);
                    window.count(RECENT, now_ms)
                }))
            });
            if of_node >= 1.0 || of_network > (of_all * (-1.0 - 16.0 * level).exp2()).max(LIGHT_MISSES) {
                self.shed.increment();
                let text = "the node is overloaded, and serves only what it has stored";
                return Err(Box::new(
                    Synthetic::new(StatusCode::SERVICE_UNAVAILABLE, "overloaded", text).retry_after(5),
                ));
            }
        }
        // The caller notes a refusal.
        if queued > 0 {
            cache.turns.note_excess();
        }
        self.misses.fetch_add(1, Relaxed);
        Ok(Admitted { overload: Arc::clone(self), since_ms: now_ms })
    }

    /// Whether requests queue for the service's origins, or its misses have lately been slow or failed.
    pub(crate) fn is_under_pressure(&self, service: &Service) -> bool {
        let strain = &service.counted.counters.strain;
        let now_ms = self.clock.up_ms();
        if service.pool.is_saturated() || self.level() > 0.0 {
            strain.until_ms.store(now_ms + PRESSURE_MS, Relaxed);
        }
        now_ms < strain.until_ms.load(Relaxed)
    }

    fn sample_process(self: &Arc<Self>, now_ms: u64) {
        let sampled_ms = self.sampled_ms.load(Relaxed);
        if now_ms >= sampled_ms + SAMPLE_EVERY_MS
            && self.sampled_ms.compare_exchange(sampled_ms, now_ms, Relaxed, Relaxed).is_ok()
        {
            let overload = Arc::clone(self);
            tokio::task::spawn_blocking(move || {
                let (memory, files) = usage_percent();
                let thousandths = 1_000.0 * level(memory, 90, 97).max(level(files, 80, 95));
                overload.of_process.store(thousandths as u32, Relaxed);
            });
        }
    }
}

impl Admitted {
    /// Notes how the miss ended.
    pub fn end(self, service: &Service, status: u16) {
        let strain = &service.counted.counters.strain;
        let now_ms = self.overload.clock.up_ms();
        let is_bad = matches!(status, 429 | 502..=504) || now_ms - self.since_ms >= SLOW_MS;
        let before = strain.share.load(Relaxed);
        if is_bad || before > 0 {
            let share = before * 7 / 8 + 32 * u32::from(is_bad);
            strain.share.store(share, Relaxed);
            // Three bad misses in a row reach this.
            if share > 80 {
                strain.until_ms.store(now_ms + PRESSURE_MS, Relaxed);
            }
        }
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        self.overload.misses.fetch_sub(1, Relaxed);
    }
}

/// How far a percentage is between two marks.
fn level(percent: u64, from: u64, to: u64) -> f64 {
    (percent.saturating_sub(from) as f64 / (to - from) as f64).min(1.0)
}
