//! Measures what this node reports in its heartbeats: load, health, log versions, hot keys and routes.

mod queue_delay;

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use starling_anycast::{Capacity, Routes};
use starling_base::{clock::Clock, trust::Trust};
use starling_cluster::gossip::Local;
use starling_edge::Edge;
use starling_origin::OriginHealth;
use starling_proto::{
    members::{HOT_KEYS_MAX, Health, Load},
    traffic::{Pressure, RouteStatus},
};
use starling_store::Store;
use tokio::sync::watch;

pub use self::queue_delay::QueueDelay;

/// The shortest interval between samples. More frequent calls get the previous one.
const SAMPLE_MIN: Duration = Duration::from_millis(250);
/// A failed write marks the disk unhealthy for this long.
const DISK_ERROR_WINDOW: Duration = Duration::from_secs(30);
/// Ticks of a second in `/proc/self/stat`: `USER_HZ`, which Linux keeps at 100 for all programs.
const TICKS_PER_S: u64 = 100;

/// The sources of the node's load and health.
pub struct NodeStats {
    pub edge: Edge,
    pub store: Store,
    /// The budget of memory, in bytes.
    pub memory_bytes_max: u64,
    pub draining: watch::Receiver<bool>,
    /// Whether the node is shutting down, and thus not ready.
    pub ending: watch::Receiver<bool>,
    pub trust: Trust,
    pub clock: Clock,
    pub queue_delay: QueueDelay,
    pub capacity: Capacity,
    pub routes: Routes,
    pub sampled: Mutex<Option<Sample>>,
}

/// Counters as they were read at one time, and the rates since the time before.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    at: Instant,
    totals: Totals,
    rates: Rates,
    disk_failed: Option<Instant>,
    /// Finding this out may visit every service.
    origins_ok: bool,
}

/// Monotonic counters.
#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    cpu_ticks: u64,
    requests: u64,
    sent_bytes: u64,
    disk_write_errors: u64,
}

/// Rates per second, except for the CPU share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Rates {
    cpu_permille: u16,
    requests: u32,
    sent_bytes: u64,
}

impl NodeStats {
    /// The current load and health. Every heartbeat calls this, and a lone node does for every view, so it must be cheap.
    pub fn local(&self) -> Local {
        let stats = self.store.stats();
        let counters = self.edge.counters();
        let totals = Totals {
            cpu_ticks: cpu_ticks().unwrap_or(0),
            requests: counters.requests() + counters.peers.hits.get() + counters.peers.misses.get(),
            sent_bytes: counters.body_bytes() + counters.peers.body_bytes.get(),
            disk_write_errors: self.store.data_dir_write_errors(),
        };
        let sample = Sample::latest(&mut self.sampled.lock(), totals, Instant::now(), || self.origins_ok());
        let draining = *self.draining.borrow();
        let mut local = Local {
            load: Load {
                cpu_permille: sample.rates.cpu_permille,
                in_flight: clamped(counters.in_flight.get()),
                peer_in_flight: clamped(counters.peers.in_flight.get()),
                requests_per_s: sample.rates.requests,
                bytes_per_s: sample.rates.sent_bytes,
                memory_permille: permille(stats.memory_bytes, self.memory_bytes_max),
                queue_us: self.queue_delay.delay_us(),
            },
            health: Health {
                ready: !*self.ending.borrow(),
                draining,
                origins_ok: sample.origins_ok,
                disk_ok: stats.index_problem.is_none()
                    && stats.disk_problem.is_none()
                    && sample.disk_failed.is_none_or(|at| at.elapsed() > DISK_ERROR_WINDOW),
                fenced: self.trust.is_fenced(self.clock.up_ms()),
            },
            versions: stats.versions,
            hot: self.edge.hottest(HOT_KEYS_MAX),
            ..Local::default()
        };
        local.routes = RouteStatus {
            capacity: self.capacity.units,
            pressure: Pressure::of(&local.load, &self.capacity.limits),
            ..RouteStatus::default()
        };
        add_routes(&mut local, &self.routes);
        local
    }

    fn origins_ok(&self) -> bool {
        !starling_origin::has_unhealthy_origin()
            || most_have_origins(self.edge.current_services().iter().map(|service| service.pool.health()))
    }
}

/// Whether at most half of the services lack a healthy origin. More suggest a fault in this node's network.
///
/// Only active checks count, because all nodes run them alike. A circuit breaker needs client requests to open, and to
/// close again.
fn most_have_origins(services: impl Iterator<Item = Vec<OriginHealth>>) -> bool {
    let (mut all, mut without) = (0_usize, 0_usize);
    for origins in services {
        all += 1;
        // A service with a bucket needs no origin.
        without += usize::from(!origins.is_empty() && !origins.iter().any(|origin| origin.healthy));
    }
    without * 2 <= all
}

/// Adds the latest routing decision to the node's heartbeat.
fn add_routes(local: &mut Local, routes: &Routes) {
    let Some(news) = routes.now() else { return };
    local.routes.is_announced = news.is_told;
    local.routes.pop_decision.clone_from(&news.decision.pop_decision);
    local.routes.notes.clone_from(&news.decision.told_notes);
    local.routes.requests_per_s = u32::try_from(news.requests_per_s).unwrap_or(u32::MAX);
    local.routes.wants_drain = news.drain_node.is_some();
    local.routes.drain_pop = news.drain_pop;
    local.failover_pops.clone_from(&news.failover_pops);
}

impl Sample {
    fn latest(
        last: &mut Option<Self>,
        totals: Totals,
        now: Instant,
        origins_ok: impl FnOnce() -> bool,
    ) -> Self {
        let sample = match *last {
            Some(last) if now - last.at < SAMPLE_MIN => last,
            Some(last) => Self { origins_ok: origins_ok(), ..last.next(totals, now) },
            None => {
                Self { at: now, totals, rates: Rates::default(), disk_failed: None, origins_ok: origins_ok() }
            }
        };
        *last.insert(sample)
    }

    fn next(&self, totals: Totals, now: Instant) -> Self {
        let ms = u64::try_from((now - self.at).as_millis()).unwrap_or(u64::MAX).max(1);
        let per_s = |now: u64, before: u64| now.saturating_sub(before).saturating_mul(1000) / ms;

        let before = &self.totals;
        let rates = Rates {
            cpu_permille: permille(
                per_s(totals.cpu_ticks, before.cpu_ticks),
                TICKS_PER_S * starling_base::machine::cores() as u64,
            ),
            requests: clamped(per_s(totals.requests, before.requests)),
            sent_bytes: per_s(totals.sent_bytes, before.sent_bytes),
        };
        let has_failed = totals.disk_write_errors > before.disk_write_errors;
        let disk_failed = if has_failed { Some(now) } else { self.disk_failed };
        Self { at: now, totals, rates, disk_failed, ..*self }
    }
}

fn clamped(count: u64) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

fn permille(part: u64, whole: u64) -> u16 {
    u16::try_from(part.saturating_mul(1000) / whole.max(1)).unwrap_or(u16::MAX).min(1000)
}

/// The processor time of this process, user and system together; none where there is no `/proc`.
fn cpu_ticks() -> Option<u64> {
    ticks_in(&std::fs::read_to_string("/proc/self/stat").ok()?)
}

/// Fields 14 and 15; the second field is a name in parentheses that may hold anything.
fn ticks_in(stat: &str) -> Option<u64> {
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_ascii_whitespace().skip(11);
    let mut ticks = || fields.next()?.parse::<u64>().ok();
    Some(ticks()? + ticks()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a withdrawn node got no requests, so its circuit stayed open and its routes never returned.
    #[test]
    fn a_circuit_takes_no_routes_away_and_active_checks_do_when_most_services_fail() {
        let origin = |healthy, circuit| OriginHealth {
            url: "http://origin.example".into(),
            priority: 0,
            weight: 1,
            healthy,
            circuit,
            problem: None,
            in_flight: 0,
            waiting: 0,
            idle_connections: 0,
        };
        let is_ok = |services: &[&[OriginHealth]]| most_have_origins(services.iter().map(|all| all.to_vec()));
        assert!(is_ok(&[&[origin(true, "open")]]));
        assert!(!is_ok(&[&[origin(false, "closed")]]));
        assert!(is_ok(&[&[origin(false, "closed"), origin(true, "closed")]]));
        assert!(is_ok(&[&[origin(false, "closed")], &[origin(true, "closed")]]), "one customer's origin");
        assert!(is_ok(&[]));
    }

    #[test]
    fn processor_time_is_read_past_a_name_that_looks_like_fields() {
        let stat = "7 (a) 1 2 (b) S 1 7 7 0 -1 4194560 100 0 0 0 250 50 0 0 20 0 9 0 100 1 1 1";
        assert_eq!(ticks_in(stat), Some(300));
        assert_eq!(ticks_in("7 (a) S 1"), None);
        assert!(cpu_ticks().is_some());
    }

    #[test]
    fn frequent_calls_visit_the_services_once_in_each_interval() {
        let (start, mut last, mut visits) = (Instant::now(), None, Vec::new());
        for ms in 0..1_000 {
            let now = start + Duration::from_millis(ms);
            let sample = Sample::latest(&mut last, Totals::default(), now, || {
                visits.push(ms);
                ms < 400
            });
            assert_eq!(sample.origins_ok, ms < 500);
        }
        assert_eq!(visits, [0, 250, 500, 750]);
    }

    #[test]
    fn rates_are_per_second_and_a_failed_write_is_remembered() {
        let start = Instant::now();
        let totals = Totals { cpu_ticks: 100, requests: 10, sent_bytes: 1_000, disk_write_errors: 1 };
        let first = Sample::latest(&mut None, totals, start, || true);
        let more = Totals { requests: 60, sent_bytes: 2_000, ..totals };
        let second = first.next(more, start + Duration::from_millis(500));
        assert_eq!(second.rates, Rates { cpu_permille: 0, requests: 100, sent_bytes: 2_000 });
        assert_eq!(second.disk_failed, None, "errors of the time before are not this time's");
        let worse = Totals { disk_write_errors: 2, cpu_ticks: 1_000_000, ..more };
        let third = second.next(worse, start + Duration::from_millis(1_000));
        assert_eq!(third.rates, Rates { cpu_permille: 1000, requests: 0, sent_bytes: 0 });
        assert!(third.disk_failed.is_some());
    }
}
