//! Keeps the first megabytes of a visitor's connection from flooding the queue before its link.
//!
//! Congestion control finds a link's rate by sending too much. The full queue then delays urgent responses, and lost packets cost
//! round trips, just while the browser discovers what it needs to paint. So once a queue has shown, the bytes in flight are limited,
//! for TCP and QUIC:
//!
//! | while | the limit is what arrives in |
//! | --- | --- |
//! | the rate is steady | one round trip and a short queue |
//! | the rate rises | half as much again, since the delay may be jitter |
//!
//! The limit ends for good after a page's worth of bytes, on a very fast path, and behind a queue of other traffic.

use std::time::{Duration, Instant};

const PAGE_BYTES: u64 = 2 << 20;
/// The first round trips tell too little of the rate.
const LIMIT_BYTES_MIN: u64 = 64 << 10;
/// A path that holds more carries a page within two round trips.
const LIMIT_BYTES_MAX: u64 = PAGE_BYTES / 2;
/// Delayed acknowledgements and the node's own timers need a queue of this length.
const QUEUE_TIME_MIN: Duration = Duration::from_millis(10);
/// Mobile links deliver in bursts, and need a queue of this length. A path with a short round trip is not one of them.
const MOBILE_QUEUE_TIME: Duration = Duration::from_millis(25);
/// A long queue that outlasts this many round trips is made by other traffic, against which the connection must hold its own.
const FOREIGN_QUEUE_ROUND_TRIPS: u32 = 3;

/// A measurement of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    /// The bytes that the connection has carried so far.
    pub total_bytes: u64,
    /// The bytes a second that have arrived recently.
    pub rate: u64,
    /// The smoothed round trip.
    pub rtt: Duration,
}

#[derive(Clone, Debug, Default)]
pub struct FlightLimit {
    bytes: Option<u64>,
    rate_max: u64,
    /// The lowest smoothed round trip. Beside the lowest single one, jitter would look like a queue.
    rtt_min: Option<Duration>,
    /// When the rate last rose by an eighth, and to what.
    last_rise: Option<(Instant, u64)>,
    has_met_queue: bool,
    long_queue_since: Option<Instant>,
    has_ended: bool,
}

impl FlightLimit {
    /// `None` before a queue has shown, and after the limit has ended.
    pub fn bytes(&self) -> Option<u64> {
        self.bytes
    }

    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// The time in which the path delivers the bytes beyond the limit, if there are any.
    pub fn time_to_drain(&self, flight_bytes: u64) -> Option<Duration> {
        let excess_bytes = flight_bytes.checked_sub(self.bytes?)?;
        Some(Duration::from_secs_f64(excess_bytes as f64 / self.rate_max as f64))
    }

    pub fn observe(&mut self, sample: Sample, now: Instant) {
        let Sample { total_bytes, rate, rtt } = sample;
        let rtt_min = self.rtt_min.map_or(rtt, |before| before.min(rtt));
        self.rtt_min = Some(rtt_min);
        self.rate_max = self.rate_max.max(rate);
        if self.last_rise.is_none_or(|(_, before)| rate > before + before / 8) {
            self.last_rise = Some((now, rate));
        }

        let queue = rtt.saturating_sub(rtt_min);
        let short_queue = (rtt_min / 2).clamp(QUEUE_TIME_MIN, MOBILE_QUEUE_TIME).max(rtt_min / 4);
        let long_queue = 2 * short_queue.max(MOBILE_QUEUE_TIME);
        self.has_met_queue |= queue > short_queue / 2;
        self.long_queue_since = (queue > long_queue).then(|| self.long_queue_since.unwrap_or(now));
        let is_queue_foreign =
            self.long_queue_since.is_some_and(|since| now > since + FOREIGN_QUEUE_ROUND_TRIPS * rtt);

        let wanted_rtt = rtt_min + short_queue;
        let is_rising = self.last_rise.is_some_and(|(at, _)| now < at + rtt_min);
        let flight_time = if is_rising { wanted_rtt * 3 / 2 } else { wanted_rtt };
        let bytes = (self.rate_max as f64 * flight_time.as_secs_f64()) as u64;
        self.has_ended |= total_bytes > PAGE_BYTES || bytes > LIMIT_BYTES_MAX || is_queue_foreign;
        let applies = self.has_met_queue && !self.has_ended && self.rate_max > 0;
        self.bytes = applies.then_some(bytes.max(LIMIT_BYTES_MIN));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limit after one sample for each 100 ms, on a path whose shortest round trip is that long.
    fn limit_after(total_bytes: u64, rates_and_rtts_ms: &[(u64, u64)]) -> Option<u64> {
        limit_on_path(100, total_bytes, rates_and_rtts_ms)
    }

    /// The limit after one sample for each of the path's shortest round trips.
    fn limit_on_path(rtt_min_ms: u64, total_bytes: u64, rates_and_rtts_ms: &[(u64, u64)]) -> Option<u64> {
        let rtt_min = Duration::from_millis(rtt_min_ms);
        let mut now = Instant::now();
        let mut limit = FlightLimit::default();
        for &(rate, rtt_ms) in [(0, rtt_min_ms)].iter().chain(rates_and_rtts_ms) {
            now += rtt_min;
            limit.observe(Sample { total_bytes, rate, rtt: Duration::from_millis(rtt_ms) }, now);
        }
        limit.bytes()
    }

    #[test]
    fn only_a_queue_at_a_steady_rate_narrows_the_limit() {
        assert_eq!(limit_after(1 << 20, &[(800_000, 130); 3]), Some(100_000));
        assert_eq!(limit_after(1 << 20, &[(800_000, 100); 3]), None);
        assert_eq!(limit_after(1 << 20, &[(400_000, 130), (600_000, 130), (800_000, 130)]), Some(150_000));
    }

    #[test]
    fn a_broadband_link_keeps_a_limit_with_a_queue_that_fits_its_round_trip() {
        for (rtt_min_ms, expected) in [(10, 120_000), (20, 180_000), (40, 360_000), (60, 510_000)] {
            let limit = limit_on_path(rtt_min_ms, 1 << 20, &[(6_000_000, rtt_min_ms + 40); 20]);
            assert_eq!(limit, Some(expected), "{rtt_min_ms} ms");
        }
    }

    #[test]
    fn a_download_a_very_fast_path_a_foreign_queue_and_an_unknown_rate_have_no_limit() {
        assert_eq!(limit_after(3 << 20, &[(800_000, 130)]), None);
        assert_eq!(limit_after(1 << 20, &[(8_000_000, 100), (800_000, 130)]), None);
        assert_eq!(limit_after(1 << 20, &[(800_000, 200); 8]), None);
        assert_eq!(limit_after(1 << 20, &[(0, 130)]), None);
    }
}
