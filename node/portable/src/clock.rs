//! The one clock of a node: wall time for HTTP dates and ages, which never runs backwards.

use std::{
    sync::LazyLock,
    time::{Duration, UNIX_EPOCH},
};

use starling_proto::UnixMs;
use tokio::time::{Instant, Interval, MissedTickBehavior, Sleep, interval_at, sleep_until};

use crate::simulation::host;

/// Wall time as it was at start, carried on by the monotonic clock.
///
/// A step of the machine's clock changes no age and no lifetime. Whatever is compared with the time of another
/// machine uses [`wall_ms`](Self::wall_ms), which follows such a step.
///
/// It follows tokio's clock, so a test with `start_paused` advances it together with all timers.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    started: Instant,
    started_ms: UnixMs,
    /// Like `started`, but tests do not advance it.
    really_started: std::time::Instant,
}

impl Clock {
    /// Reads the machine's clocks.
    pub fn start() -> Self {
        Self { started: Instant::now(), started_ms: unix_ms(), really_started: std::time::Instant::now() }
    }

    /// The clock of a process that has been running for some time, for simulations.
    #[doc(hidden)]
    pub fn started_ago(time: Duration) -> Self {
        let Self { started, started_ms, really_started } = Self::start();
        Self { started: started - time, started_ms: started_ms - millis(time), really_started }
    }

    /// Milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> UnixMs {
        self.started_ms + self.up_ms()
    }

    /// How far the machine's clock has been set since the start. Less than a second counts as 0.
    pub fn step_ms(&self) -> i64 {
        let elapsed = if host().is_some() { self.started.elapsed() } else { self.really_started.elapsed() };
        let expected_ms = self.started_ms + millis(elapsed);
        let step_ms = unix_ms().wrapping_sub(expected_ms).cast_signed();
        if step_ms.abs() < 1_000 { 0 } else { step_ms }
    }

    /// Like [`now_ms`](Self::now_ms), but follows the machine's clock when that is set.
    pub fn wall_ms(&self) -> UnixMs {
        self.now_ms().saturating_add_signed(self.step_ms())
    }

    /// Milliseconds since the node started.
    pub fn up_ms(&self) -> u64 {
        millis(self.started.elapsed())
    }
}

/// Ticks at once, and then at each multiple of `period` since a moment that the whole process shares. Periodic tasks thus
/// wake an idle node together. A tick that was missed is skipped.
pub fn ticks(period: Duration) -> Interval {
    let mut ticks = interval_at(latest_tick(period), period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

/// Sleeps until the next of those [`ticks`], which is at most `period` away.
pub fn next_tick(period: Duration) -> Sleep {
    sleep_until(latest_tick(period) + period)
}

/// Sleeps for about `pause`, until one of the [`ticks`] of `period`.
pub fn tick_after(pause: Duration, period: Duration) -> Sleep {
    sleep_until(latest_tick(period) + period * (pause.div_duration_f64(period).round() as u32).max(1))
}

fn latest_tick(period: Duration) -> Instant {
    static FIRST: LazyLock<Instant> = LazyLock::new(Instant::now);
    let (first, now) = (host().map_or_else(|| *FIRST, |host| host.started()), Instant::now());
    let late_ns = now.saturating_duration_since(first).as_nanos() % period.as_nanos().max(1);
    now - Duration::from_nanos(late_ns as u64)
}

/// The machine's time since the Unix epoch, which may step. Logs, traces and alerts carry it.
#[inline]
pub fn unix_now() -> std::time::Duration {
    host().map_or_else(|| UNIX_EPOCH.elapsed().unwrap_or_default(), |host| host.wall_time())
}

/// The same in milliseconds.
pub fn unix_ms() -> UnixMs {
    millis(unix_now())
}

fn millis(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
