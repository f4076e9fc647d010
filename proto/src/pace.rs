//! The timeouts and intervals of the mesh, in one table.
//!
//! Each grows smoothly with the round trip to the peer, with the size of the mesh, and with how late the node's own timers
//! fire. A node that is short of CPU thus waits longer and does less, without any code asking whether it is.

use std::time::Duration;

/// Timers that are later than this on average slow the node down, in proportion.
const LATENESS_FREE: Duration = Duration::from_millis(20);
const SLOWDOWN_MAX: f64 = 8.0;
/// Routine calls that were rarer still would let their connections close, and need handshakes.
const CLOCK_SLOWDOWN_MAX: f64 = 4.0;
/// The slowest path on which every message arrives in time.
const BYTES_PER_MS_MIN: u64 = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timer {
    /// The timeout of an ordinary call. The peer may have to sync its disk first.
    Call,
    /// The timeout of a call for a whole catalog.
    Catalog,
    /// The timeout of a push that is passed on inside a PoP. It also delays the reply to the leader.
    RelayedPush,
    /// What a request for a receipt gets beyond the time that it waits at the leader, to which it may be forwarded.
    Receipt,
    /// How long a new process awaits the nodes that it has never heard. Its greetings take three round trips, of unknown length.
    FirstContact,
    /// After this time a notice of a write also takes a detour.
    LateNotice,
    /// The pause between two checks whether peers can call this node.
    ReachCheck,
    /// The timeout of such a check, which includes the peer's ping.
    ReachAnswer,
    /// The pause between two pulls of a node that peers cannot call.
    Pull,
    /// The least pause before a region is asked for a lease again. Every PoP asks it.
    LeaseRetry,
    /// The timeout for a node's own record in the roster. Nobody waits for it, and all nodes of a new mesh write theirs at once.
    Enrolment,
    /// The pause between a leader's looks at who lags. A leader that is late is itself the cause.
    LagCheck,
    /// The pause between a leader's looks at the speed of its commits. Each trial commit goes to all nodes.
    SpeedCheck,
    /// The pause between a leader's trials of a region whose commits are slow.
    SpeedRetry,
    /// The pause between two probes of a path that fetches avoid.
    PathProbe,
}

struct Row {
    base_ms: u64,
    round_trips: u32,
    ms_per_node: u64,
    /// The size of the mesh takes it no further.
    sized_ms_max: u64,
}

impl Timer {
    const fn row(self) -> Row {
        let (base_ms, round_trips, ms_per_node, sized_ms_max) = match self {
            Self::Call => (2_000, 2, 0, 0),
            Self::Catalog => (30_000, 2, 0, 0),
            Self::RelayedPush => (500, 0, 0, 0),
            Self::Receipt => (500, 2, 0, 0),
            Self::FirstContact => (3_000, 0, 0, 0),
            Self::LateNotice => (250, 1, 0, 0),
            Self::ReachCheck => (2_000, 0, 0, 0),
            Self::ReachAnswer => (5_000, 2, 0, 0),
            Self::Pull => (200, 0, 0, 0),
            Self::LeaseRetry => (240, 0, 5, 625),
            Self::Enrolment => (5_000, 0, 500, 60_000),
            Self::LagCheck => (1_000, 0, 0, 0),
            Self::SpeedCheck => (1_000, 0, 10, 5_000),
            Self::SpeedRetry => (10_000, 0, 0, 0),
            Self::PathProbe => (1_000, 0, 0, 0),
        };
        Row { base_ms, round_trips, ms_per_node, sized_ms_max }
    }
}

/// What the timers depend on. The default leaves each at its base.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pace {
    /// How late this node's timers fire, on average.
    pub lateness: Duration,
    pub nodes: usize,
    /// To the peer in question. It is zero without one.
    pub round_trip: Duration,
}

impl Pace {
    pub fn of(self, timer: Timer) -> Duration {
        let Row { base_ms, round_trips, ms_per_node, sized_ms_max } = timer.row();
        let sized_ms = (base_ms + ms_per_node * self.nodes as u64).min(sized_ms_max).max(base_ms);
        self.slowed(Duration::from_millis(sized_ms)) + round_trips * self.round_trip
    }

    /// A timeout that the operator has set for a near peer and an idle node. A new connection takes two round trips.
    pub fn stretched(self, timeout: Duration) -> Duration {
        self.slowed(timeout).saturating_add(2 * self.round_trip)
    }

    /// Whether all timers have their usual lengths.
    pub fn is_punctual(self) -> bool {
        self.lateness <= LATENESS_FREE
    }

    fn slowdown(self) -> f64 {
        self.lateness.div_duration_f64(LATENESS_FREE).clamp(1.0, SLOWDOWN_MAX)
    }

    fn slowed(self, time: Duration) -> Duration {
        if self.is_punctual() {
            return time;
        }
        Duration::try_from_secs_f64(time.as_secs_f64() * self.slowdown()).unwrap_or(Duration::MAX)
    }
}

/// The time of a state machine whose intervals and retries all follow the pace.
#[derive(Debug, Default)]
pub struct PacedClock {
    read_at_ms: u64,
    paced_ms: f64,
}

impl PacedClock {
    /// Turns a monotonic time into one that has passed more slowly while the node was late.
    pub fn read_ms(&mut self, now_ms: u64, pace: Pace) -> u64 {
        self.paced_ms +=
            now_ms.saturating_sub(self.read_at_ms) as f64 / pace.slowdown().min(CLOCK_SLOWDOWN_MAX);
        self.read_at_ms = self.read_at_ms.max(now_ms);
        self.paced_ms as u64
    }
}

/// What a message of this size adds to the timeout of its call.
pub fn time_to_send(bytes: usize) -> Duration {
    Duration::from_millis(bytes as u64 / BYTES_PER_MS_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(timer: Timer, lateness_ms: u64, nodes: usize, round_trip_ms: u64) -> u128 {
        let [lateness, round_trip] = [lateness_ms, round_trip_ms].map(Duration::from_millis);
        Pace { lateness, nodes, round_trip }.of(timer).as_millis()
    }

    #[test]
    fn a_timeout_grows_with_lateness_up_to_a_limit() {
        let timeouts = [0, 20, 30, 80, 160, 60_000].map(|lateness_ms| ms(Timer::Call, lateness_ms, 3, 0));
        assert_eq!(timeouts, [2_000, 2_000, 3_000, 8_000, 16_000, 16_000]);
    }

    #[test]
    fn a_paced_clock_loses_time_only_while_the_node_is_late() {
        let mut clock = PacedClock::default();
        let read = |(now_ms, lateness_ms)| {
            clock.read_ms(now_ms, Pace { lateness: Duration::from_millis(lateness_ms), ..Pace::default() })
        };
        assert_eq!(
            [(1_000, 0), (2_000, 40), (3_000, 500), (4_000, 20)].map(read),
            [1_000, 1_500, 1_750, 2_750]
        );
    }

    #[test]
    fn distance_and_size_add_to_the_timers_that_they_concern() {
        assert_eq!([ms(Timer::Call, 0, 1_000, 400), ms(Timer::Pull, 0, 1_000, 400)], [2_800, 200]);
        assert_eq!([2, 32, 33, 1_000].map(|nodes| ms(Timer::LeaseRetry, 0, nodes, 0)), [250, 400, 405, 625]);
    }
}
