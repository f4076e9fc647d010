//! The route status that nodes and PoPs exchange.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    Drain, FAILOVER_POPS_MAX, FailoverTarget, Fitness, NODE_CAPACITY_MAX, PopDecision, PopName, PopReport,
    Pressure,
};
use crate::{UnixMs, members::Health};

/// The number and length limits of a node's notes.
const NOTES_MAX: usize = 8;
const NOTE_BYTES_MAX: usize = 200;

/// The tolerated clock skew.
const AHEAD_MS_MAX: u64 = 24 * 60 * 60 * 1_000;

/// The route status in a node's heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteStatus {
    /// Whether it announces any prefix.
    pub is_announced: bool,
    /// The decision it last made or adopted; `None` if there was none since it started.
    pub pop_decision: Option<PopDecision>,
    /// The PoP's blocked actions, if this node decides for it, so that any node can report them.
    pub notes: Vec<String>,
    /// Requests of its clients in the last second.
    pub requests_per_s: u32,
    /// A drain is requested, whether started or waiting for headroom.
    pub wants_drain: bool,
    /// In the unit that all PoPs share.
    pub capacity: u64,
    pub pressure: Pressure,
    /// The latest PoP drain request that it knows.
    pub drain_pop: PopDrain,
}

/// A PoP's drain request. The latest one wins at all its nodes, whichever node received it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PopDrain {
    /// When the request was made; 0 if never.
    pub set_ms: UnixMs,
    /// The drain's options, if a drain is requested.
    pub wanted: Option<Drain>,
}

/// All PoPs, as one node knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pops {
    /// This node's PoP, from its nodes' heartbeats.
    pub own: PopReport,
    /// The reports of the other PoPs that are not dead.
    pub others: BTreeMap<PopName, PopReport>,
}

impl RouteStatus {
    /// Clamps an untrusted status to values plausible at `now`.
    #[must_use]
    pub fn bounded(mut self, now: UnixMs) -> Self {
        self.capacity = self.capacity.min(NODE_CAPACITY_MAX);
        self.notes = bounded_notes(self.notes);
        if !self.drain_pop.is_credible(now) {
            self.drain_pop = PopDrain::default();
        }
        self
    }
}

/// Truncates the notes in number, and each to one bounded line.
pub(super) fn bounded_notes(mut notes: Vec<String>) -> Vec<String> {
    notes.truncate(NOTES_MAX);
    for note in &mut notes {
        note.truncate(note.floor_char_boundary(NOTE_BYTES_MAX));
        note.retain(|letter| !letter.is_control());
    }
    notes
}

impl PopDrain {
    /// Sets a new request, which wins even if the previous one came from a fast clock.
    pub fn set(&mut self, wanted: Option<Drain>, now: UnixMs) {
        let before_ms = if self.is_credible(now) { self.set_ms } else { 0 };
        *self = Self { set_ms: now.max(before_ms.saturating_add(1)), wanted };
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `set`")]
    pub fn say(&mut self, wanted: Option<Drain>, now: UnixMs) {
        self.set(wanted, now);
    }

    /// Adopts a later request. One over a day in the future is ignored, since it could not be undone.
    pub fn on_message(&mut self, other: Self, now: UnixMs) {
        if other.is_credible(now) && (other > *self || !self.is_credible(now)) {
            *self = other;
        }
    }

    fn is_credible(&self, now: UnixMs) -> bool {
        self.set_ms <= now.saturating_add(AHEAD_MS_MAX)
    }
}

impl PopReport {
    /// Aggregates the clamped statuses of live nodes: the best health, the total capacity, and the capacity-weighted
    /// mean load.
    pub fn of<'a>(
        nodes: impl Iterator<Item = (&'a Health, &'a RouteStatus)>,
        failover_pops: &[FailoverTarget],
    ) -> Self {
        let (mut report, mut drain) = (Self::default(), PopDrain::default());
        let (mut sums, mut parts) = ([0_u128; 4], 0_u128);
        let (mut all_leave, mut is_draining) = (true, false);
        for (health, status) in nodes {
            report.nodes = report.nodes.saturating_add(1);
            report.fitness = report.fitness.max(Fitness::of(health));
            report.is_announced |= status.is_announced;
            let capacity = status.capacity.min(NODE_CAPACITY_MAX);
            report.capacity = report.capacity.saturating_add(capacity);
            drain = drain.max(status.drain_pop);
            all_leave &= status.wants_drain;
            is_draining |= status.pop_decision.as_ref().is_some_and(PopDecision::is_draining);
            let part = u128::from(capacity.max(1));
            parts += part;
            for (sum, permille) in sums.iter_mut().zip(status.pressure.all()) {
                *sum = sum.saturating_add(part.saturating_mul(u128::from(permille)));
            }
        }
        report.wants_drain = drain.wanted.is_some() || (all_leave && report.nodes > 0);
        if drain.wanted.is_some() && is_draining {
            report.fitness = report.fitness.min(Fitness::Draining);
        }
        let mean = |sum: u128| u32::try_from(sum / parts.max(1)).unwrap_or(u32::MAX);
        report.pressure = Pressure::from_all(sums.map(mean));
        let failover_pops = failover_pops.iter().filter(|failover| failover.is_bounded());
        report.failover_pops = failover_pops.take(FAILOVER_POPS_MAX).cloned().collect();
        report
    }
}

impl Pressure {
    fn all(&self) -> [u32; 4] {
        let Self { cpu_permille, in_flight_permille, queue_permille, bandwidth_permille } = *self;
        [cpu_permille, in_flight_permille, queue_permille, bandwidth_permille]
    }

    fn from_all(all: [u32; 4]) -> Self {
        let [cpu_permille, in_flight_permille, queue_permille, bandwidth_permille] = all;
        Self { cpu_permille, in_flight_permille, queue_permille, bandwidth_permille }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::DrainStep, *};

    const HEALTHY: Health =
        Health { ready: true, draining: false, origins_ok: true, disk_ok: true, fenced: true };

    fn status(capacity: u64, cpu_permille: u32) -> RouteStatus {
        RouteStatus {
            is_announced: true,
            capacity,
            pressure: Pressure { cpu_permille, queue_permille: 10, ..Pressure::default() },
            ..RouteStatus::default()
        }
    }

    #[test]
    fn a_pop_carries_what_its_nodes_carry_and_is_as_loaded_as_they_are_on_the_mean() {
        let (small, large) = (status(100, 900), status(300, 100));
        let ill = Health { disk_ok: false, ..HEALTHY };
        let report = PopReport::of([(&ill, &small), (&HEALTHY, &large)].into_iter(), &[]);
        assert_eq!((report.nodes, report.capacity, report.is_announced), (2, 400, true));
        assert_eq!((report.pressure.cpu_permille, report.pressure.queue_permille), (300, 10));
        assert_eq!(report.fitness, Fitness::Healthy, "the fittest counts");
        assert_eq!(PopReport::of([].into_iter(), &[]), PopReport::default());
    }

    #[test]
    fn the_last_word_on_a_drain_counts_even_against_a_clock_that_is_ahead() {
        let mut here = PopDrain::default();
        let mut there = PopDrain::default();
        here.set(Some(Drain::default()), 5_000);
        there.on_message(here, 1_000);
        there.set(None, 1_000);
        here.on_message(there, 5_000);
        assert_eq!((here, here.wanted), (there, None));
    }

    /// Regression: a request dated far in the future could never be overridden.
    #[test]
    fn a_word_on_a_drain_of_a_day_to_come_is_none() {
        let forever = PopDrain { set_ms: u64::MAX, wanted: Some(Drain::default()) };
        let mut here = PopDrain::default();
        here.on_message(forever, 5_000);
        assert_eq!(here, PopDrain::default());
        let mut caught = forever;
        caught.set(None, 5_000);
        caught.on_message(forever, 5_001);
        assert_eq!(caught, PopDrain { set_ms: 5_000, wanted: None });
        let mut caught = forever;
        caught.on_message(PopDrain { set_ms: 5_000, wanted: None }, 5_000);
        assert_eq!(caught.wanted, None);
        let status = RouteStatus { drain_pop: forever, capacity: u64::MAX, ..RouteStatus::default() };
        let bounded = status.bounded(5_000);
        assert_eq!((bounded.drain_pop, bounded.capacity), (PopDrain::default(), NODE_CAPACITY_MAX));
    }

    /// Regression: a waiting drain was reported as started, so DNS emptied the PoP without headroom.
    #[test]
    fn a_pop_is_draining_when_traffic_is_sent_away_and_wants_to_before() {
        let drained = |drains: &[DrainStep]| RouteStatus {
            drain_pop: PopDrain { set_ms: 1, wanted: Some(Drain::default()) },
            pop_decision: Some(PopDecision { drains: drains.to_vec(), ..PopDecision::default() }),
            ..status(1, 0)
        };
        let report = |status: &RouteStatus| {
            PopReport::of([(&HEALTHY, status), (&HEALTHY, &self::status(1, 0))].into_iter(), &[])
        };
        let staged = report(&drained(&[DrainStep::Waiting; 2]));
        assert_eq!((staged.fitness, staged.wants_drain), (Fitness::Healthy, true));
        let begun = report(&drained(&[DrainStep::Waiting, DrainStep::Asked]));
        assert_eq!((begun.fitness, begun.wants_drain), (Fitness::Draining, true));
        let alone = RouteStatus { wants_drain: true, ..status(1, 0) };
        assert!(!report(&alone).wants_drain, "another node goes on");
        assert!(PopReport::of([(&HEALTHY, &alone)].into_iter(), &[]).wants_drain);
    }

    /// Regression: a PoP that claimed unlimited capacity got all traffic.
    #[test]
    fn a_pop_carries_no_more_than_its_nodes_may() {
        let report = PopReport::of([(&HEALTHY, &status(u64::MAX, 500))].into_iter(), &[]);
        assert_eq!((report.capacity, report.pressure.cpu_permille), (NODE_CAPACITY_MAX, 500));
        let long = FailoverTarget { pop: PopName::new("eu", "x".repeat(65)), provider: None, share: 1 };
        let short = FailoverTarget { pop: PopName::new("eu", "x".repeat(64)), provider: None, share: 1 };
        let heard = PopReport { capacity: u64::MAX, nodes: 3, ..PopReport::default() };
        let heard =
            PopReport { failover_pops: [vec![long], vec![short.clone(); 20]].concat(), ..heard }.bounded();
        assert_eq!(heard.capacity, 3 * NODE_CAPACITY_MAX);
        assert_eq!(heard.failover_pops, vec![short; FAILOVER_POPS_MAX]);
    }

    #[test]
    fn notes_of_others_are_few_short_lines() {
        let notes = vec!["\u{1b}[2J".to_owned(), "é".repeat(150)];
        let status = RouteStatus { notes: [notes, vec![String::new(); 20]].concat(), ..status(1, 0) };
        let notes = status.bounded(1).notes;
        assert_eq!((notes.len(), notes[0].as_str(), notes[1].as_str()), (8, "[2J", &*"é".repeat(100)));
    }
}
