//! Lets a node that is short of CPU open fewer connections.
//!
//! A handshake costs both sides as much as dozens of calls. One that times out is lost work, and its failure causes probes and
//! greetings, which need further handshakes. A mesh that is starved for a moment would thus keep itself starved.
//!
//! So the control plane measures how late its timers fire. While they are late, it has one budget of handshakes, which
//! refills the more slowly the later they are. It also refuses the handshakes of peers that it could not finish in time.

use std::time::Duration;

use parking_lot::Mutex;
use starling_base::{
    clock,
    simulation::{InjectedBug, RareBranch, has_bug, reach},
};
use starling_proto::wire::Class;
use tokio::time::Instant;

const SAMPLE_EVERY: Duration = Duration::from_millis(250);
/// A node is starved while its timers are later than this on average.
const LATENESS_MAX: Duration = Duration::from_millis(40);
/// The pause between two handshakes, for each unit of lateness.
const PAUSE_PER_LATENESS: u32 = 3;
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The handshakes of a full budget. A small mesh needs no more.
const BURST: f64 = 32.0;
/// Even a starved node accepts so many handshakes at once.
const ACCEPTED_MIN: usize = 2;
const LOG_EVERY: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct Budget(Mutex<State>);

#[derive(Default)]
struct State {
    /// A moving average.
    lateness: Duration,
    /// The part of [`BURST`] that is used up.
    used: f64,
}

impl State {
    fn is_starved(&self) -> bool {
        self.lateness > LATENESS_MAX && !has_bug(InjectedBug::HandshakesAreNotRationed)
    }
}

impl Budget {
    pub(super) fn lateness(&self) -> Duration {
        self.0.lock().lateness
    }

    /// Whether this node may begin a handshake now. Each class leaves a part of the budget to those that matter more.
    pub(super) fn admits(&self, class: Class) -> bool {
        let used_max = match class {
            Class::Visitor => return true,
            Class::Consensus => BURST,
            Class::Purge => BURST * 0.75,
            Class::Upkeep => BURST * 0.5,
        };
        let mut state = self.0.lock();
        if !state.is_starved() {
            return true;
        }
        let has_room = state.used + 1.0 <= used_max;
        if has_room {
            state.used += 1.0;
        } else {
            reach(RareBranch::RationedHandshake);
        }
        has_room
    }

    /// Whether this node opens connections that nothing needs yet.
    pub(super) fn has_spare(&self) -> bool {
        !self.0.lock().is_starved()
    }

    /// Whether a handshake can end within this time, if each of the others delays it by the lateness.
    pub(super) fn accepts(&self, under_way: usize, within: Duration) -> bool {
        let state = self.0.lock();
        under_way < ACCEPTED_MIN
            || !state.is_starved()
            || state.lateness.as_secs_f64() * under_way as f64 <= within.as_secs_f64()
    }

    /// Measures the lateness of the caller's runtime, for ever.
    pub async fn watch(&self) {
        let mut ticks = clock::ticks(SAMPLE_EVERY);
        ticks.tick().await;
        let (mut sampled, mut logged) = (Instant::now(), None::<Instant>);
        loop {
            let lateness = ticks.tick().await.elapsed();
            let is_starved = self.sample(lateness, std::mem::replace(&mut sampled, Instant::now()).elapsed());
            if is_starved && logged.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
                logged = Some(sampled);
                reach(RareBranch::Starved);
                tracing::info!(
                    ?lateness,
                    "this node is short of CPU, so it opens fewer connections to peers"
                );
            }
        }
    }

    /// Takes in how late a timer has fired, so long after the one before. Returns whether the node is starved.
    fn sample(&self, lateness: Duration, passed: Duration) -> bool {
        let mut state = self.0.lock();
        // One late timer is a pause of the process, after which a node has much to catch up on.
        let lateness = lateness.min(3 * state.lateness.max(LATENESS_MAX));
        state.lateness = (3 * state.lateness + lateness) / 4;

        // Even a node that is well earns its budget back only by and by, or it would starve again at once.
        let pause = (state.lateness.max(LATENESS_MAX) * PAUSE_PER_LATENESS).min(PAUSE_MAX);
        state.used = (state.used - passed.div_duration_f64(pause)).max(0.0);
        state.is_starved()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The handshakes of a class that begin within so many seconds, if the node would make any number.
    fn admitted(budget: &Budget, class: Class, lateness_ms: u64, seconds: u32) -> usize {
        let in_one_sample = |_| {
            budget.sample(Duration::from_millis(lateness_ms), SAMPLE_EVERY);
            (0..100).filter(|_| budget.admits(class)).count()
        };
        (0..4 * seconds).map(in_one_sample).sum()
    }

    #[test]
    fn the_later_its_timers_are_the_fewer_handshakes_a_node_makes() {
        let budget = Budget::default();
        assert_eq!(admitted(&budget, Class::Purge, 5, 10), 4_000);
        for (lateness_ms, in_60_s) in [(80, 250), (200, 100), (5_000, 60)] {
            admitted(&budget, Class::Purge, lateness_ms, 20);
            assert!(admitted(&budget, Class::Purge, lateness_ms, 60).abs_diff(in_60_s) <= 1, "{lateness_ms}");
        }
        admitted(&budget, Class::Purge, 0, 10);
        assert_eq!(admitted(&budget, Class::Upkeep, 0, 1), 400);
    }

    #[test]
    fn upkeep_is_refused_first_and_visitors_never() {
        let budget = Budget::default();
        (0..20).for_each(|_| _ = budget.sample(Duration::from_secs(1), SAMPLE_EVERY));
        let classes = [Class::Upkeep, Class::Purge, Class::Consensus, Class::Visitor];
        assert_eq!(classes.map(|class| (0..100).filter(|_| budget.admits(class)).count()), [16, 8, 8, 100]);
    }

    #[test]
    fn a_handshake_is_refused_only_if_it_would_time_out() {
        let budget = Budget::default();
        (0..20).for_each(|_| _ = budget.sample(Duration::from_secs(1), SAMPLE_EVERY));
        let accepted =
            |seconds| [1, 3, 40].map(|others| budget.accepts(others, Duration::from_secs(seconds)));
        assert_eq!([2, 30].map(accepted), [[true, false, false], [true, true, false]]);
    }

    #[test]
    fn one_pause_of_the_process_is_no_starvation() {
        assert!(!Budget::default().sample(Duration::from_secs(30), Duration::from_secs(30)));
    }
}
