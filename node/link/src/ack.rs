//! Estimates a peer's acknowledgement latency.

use std::time::Duration;

/// Fetches that succeed are reported at this interval at most, since each report wakes the control plane.
pub(super) const REPORT_EVERY: Duration = Duration::from_millis(50);

/// A response within this time needs no separate acknowledgement. Between PoPs, the acknowledgement also measures the path.
pub(super) fn delay(is_near: bool) -> Duration {
    Duration::from_millis(if is_near { 5 } else { 1 })
}

/// The time that a near peer would have taken without its longer delay, which must not postpone hedges.
pub(super) fn without_near_delay(took: Duration) -> Duration {
    took.min(took.saturating_sub(delay(true)) + delay(false))
}

/// The smoothed mean and deviation, as for TCP's round-trip time (RFC 6298 section 2).
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AckTimes {
    /// `None` before the first sample.
    times: Option<(f64, f64)>,
}

impl AckTimes {
    pub(super) fn add(&mut self, took: Duration) {
        let took = took.as_secs_f64();
        self.times = Some(match self.times {
            None => (took, took / 2.0),
            Some((mean, deviation)) => {
                let off = (took - mean).abs();
                (mean + (took - mean) / 8.0, deviation + (off - deviation) / 4.0)
            }
        });
    }

    /// An upper estimate that covers nearly all recent samples.
    pub(super) fn usual(&self) -> Option<Duration> {
        self.times.map(|(mean, deviation)| Duration::from_secs_f64(mean + 4.0 * deviation))
    }

    pub(super) fn mean(&self) -> Option<Duration> {
        self.times.map(|(mean, _)| Duration::from_secs_f64(mean))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_lies_above_nearly_all_and_follows_change() {
        let mut acks = AckTimes::default();
        assert_eq!(acks.usual(), None);
        let ms = Duration::from_millis;
        acks.add(ms(10));
        assert_eq!(acks.usual(), Some(ms(30)), "the first alone says little");
        for nth in 0..100 {
            acks.add(ms(8 + nth % 5));
        }
        let usual = acks.usual().expect("asked");
        assert!(usual > ms(12) && usual < ms(20), "{usual:?}");
        for _ in 0..50 {
            acks.add(ms(100));
        }
        let usual = acks.usual().expect("asked");
        assert!(usual > ms(99) && usual < ms(130), "{usual:?}");
    }
}
