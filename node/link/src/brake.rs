//! Slows a TCP connection that overflows the queue of a full link.
//!
//! The kernel's BBR ignores loss, and several such connections lose a tenth of their packets there. Random loss comes without a
//! queue, and is left alone.

use std::time::{Duration, Instant};

use starling_base::tcp::Info;

const STEP_MIN: Duration = Duration::from_millis(100);
/// A full link shows in this share and number of lost packets, at this multiple of the least round trip.
const LOSS_MIN: f64 = 0.04;
const LOST_MIN: f64 = 4.0;
const QUEUED_RTT: f64 = 1.25;
/// The limit is this share of what got through, and grows by this factor with each step that finds no queue.
const DECREASE: f64 = 0.9;
const INCREASE: f64 = 1.05;
/// The limit ends this long after the last overflow.
const LIFETIME: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Brake {
    last: Option<(Instant, Info)>,
    limit: Option<Limit>,
}

#[derive(Clone, Copy)]
struct Limit {
    rate: f64,
    /// Other traffic may keep the link full whatever this connection does.
    rate_min: f64,
    since: Instant,
}

impl Brake {
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.last.is_none_or(|(at, info)| now - at >= info.rtt.max(STEP_MIN))
    }

    /// The bytes that each round trip has carried since the last step.
    pub(super) fn in_flight(&self, info: Info, now: Instant) -> u32 {
        self.last.map_or(0, |(at, last)| {
            let bytes = f64::from(info.sent.wrapping_sub(last.sent)) * f64::from(info.segment_bytes);
            (bytes * info.rtt.div_duration_f64(now - at)) as u32
        })
    }

    /// In bytes a second.
    pub(super) fn rate(&self) -> Option<u32> {
        self.limit.map(|limit| limit.rate as u32)
    }

    /// Takes a step. Returns whether the rate has changed.
    pub(super) fn update(&mut self, info: Info, now: Instant) -> bool {
        let Some((at, last)) = self.last.replace((now, info)) else { return false };
        let (before, passed) = (self.rate(), now - at);
        let (sent, lost) = (
            f64::from(info.sent.wrapping_sub(last.sent)),
            f64::from(info.repeated.wrapping_sub(last.repeated)),
        );
        let is_queued = info.rtt > info.rtt_min.mul_f64(QUEUED_RTT);
        // A long step includes idle time, or the peer is near.
        let is_measured = passed < 8 * info.rtt;
        self.limit = self.limit.filter(|limit| is_measured && now - limit.since < LIFETIME);
        if is_measured && is_queued && lost >= LOST_MIN.max(LOSS_MIN * sent) {
            let through =
                (sent - lost).max(sent / 2.0) * f64::from(info.segment_bytes) / passed.as_secs_f64();
            let rate_min = self.limit.map_or(through / 2.0, |limit| limit.rate_min);
            self.limit = Some(Limit { rate: (through * DECREASE).max(rate_min), rate_min, since: now });
        } else if let Some(limit) = self.limit.as_mut().filter(|_| !is_queued) {
            limit.rate *= INCREASE;
        }
        self.rate() != before
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limits of a connection that sends 1 MB/s, with a round trip in ms and a loss in percent for each step.
    fn limits(steps: &[(u64, u32)]) -> Vec<Option<u32>> {
        let (mut brake, mut info, mut now) = (Brake::default(), Info::default(), Instant::now());
        (info.segment_bytes, info.rtt_min) = (1_000, Duration::from_millis(100));
        brake.update(info, now);
        let step = |&(rtt_ms, percent): &(u64, u32)| {
            (info.rtt, info.sent, info.repeated) =
                (Duration::from_millis(rtt_ms), info.sent + 500, info.repeated + 5 * percent);
            now += Duration::from_millis(500);
            brake.update(info, now);
            brake.rate()
        };
        steps.iter().map(step).collect()
    }

    #[test]
    fn only_heavy_loss_behind_a_queue_limits_the_rate_and_only_for_a_while() {
        assert_eq!(limits(&[(100, 10), (200, 1)]), [None, None]);
        let seen = limits(&[&[(200, 20), (200, 0)][..], &[(100, 0); 20]].concat());
        assert_eq!((&seen[..3], seen[21]), (&[720_000, 720_000, 756_000].map(Some)[..], None));
    }
}
