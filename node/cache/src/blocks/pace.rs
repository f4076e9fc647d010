//! How far ahead of a reader blocks are fetched, and over how many connections.

use std::time::Duration;

use tokio::time::Instant;

const WINDOW_BYTES_MIN: u64 = 2 << 20;
pub const WINDOW_BYTES_MAX: u64 = 32 << 20;
/// The window holds about what the reader has taken in this time. It thus doubles with each round trip that limits the reader.
const RECENT: Duration = Duration::from_secs(2);

/// One fetch runs while the next is asked for.
const LANES: u64 = 2;
pub const LANES_MAX: u64 = 8;
/// Below this rate, the connection may take random loss for congestion, and further ones would add to it.
const SLOW_BYTES_PER_S: f64 = (640 << 10) as f64;
const SAMPLE: Duration = Duration::from_secs(1);
/// Further connections stay if they bring this many bytes at this multiple of the rate. Otherwise the link is full.
const TRIAL_BYTES: u64 = 2 * WINDOW_BYTES_MIN;
const GAIN_MIN: f64 = 1.25;

#[derive(Clone, Copy, PartialEq)]
enum Lanes {
    Few,
    /// With the rate before the trial.
    OnTrial(f64),
    Many,
}

pub struct Pace {
    /// The bytes that were read, of which older ones weigh less.
    recent: f64,
    read_at: Instant,
    /// How far ahead the cache has been able to keep blocks.
    window_max: u64,
    /// The reader wants its whole range at once.
    is_eager: bool,
    lanes: Lanes,
    /// The current sample, and how long it lasts with few lanes.
    bytes: u64,
    waited: Duration,
    sample: Duration,
}

impl Pace {
    pub fn new(is_eager: bool, now: Instant) -> Self {
        Self {
            recent: 0.0,
            read_at: now,
            window_max: WINDOW_BYTES_MAX,
            is_eager,
            lanes: Lanes::Few,
            bytes: 0,
            waited: Duration::ZERO,
            sample: SAMPLE,
        }
    }

    /// Notes bytes that the reader asked for at `asked`.
    pub fn note(&mut self, bytes: u64, asked: Instant, now: Instant) {
        let elapsed = now - std::mem::replace(&mut self.read_at, now);
        self.recent = self.recent * (-elapsed.div_duration_f64(RECENT)).exp() + bytes as f64;
        self.window_max = (self.window_max + bytes / 16).min(WINDOW_BYTES_MAX);
        self.bytes += bytes;
        self.waited += now - asked;
        let rate = self.bytes as f64 / self.waited.as_secs_f64();
        match self.lanes {
            Lanes::Few if self.waited < self.sample => return,
            Lanes::Few if rate < SLOW_BYTES_PER_S => self.lanes = Lanes::OnTrial(rate),
            Lanes::OnTrial(_) if self.bytes < TRIAL_BYTES => return,
            Lanes::OnTrial(before) if rate < before * GAIN_MIN => self.use_few_lanes(),
            Lanes::OnTrial(_) => self.lanes = Lanes::Many,
            Lanes::Few | Lanes::Many => {}
        }
        (self.bytes, self.waited) = (0, Duration::ZERO);
    }

    /// Each time, the next trial waits longer.
    pub fn use_few_lanes(&mut self) {
        if self.is_side_by_side() {
            (self.lanes, self.sample) = (Lanes::Few, self.sample.saturating_mul(3));
        }
    }

    /// The cache has evicted a block before the reader came to it.
    pub fn note_eviction(&mut self) {
        self.window_max = self.window() / 2;
    }

    pub fn limit_window(&mut self, bytes: u64) {
        self.window_max = self.window_max.min(bytes);
    }

    pub fn is_side_by_side(&self) -> bool {
        self.lanes != Lanes::Few
    }

    pub fn window(&self) -> u64 {
        if self.is_eager {
            self.window_max
        } else {
            // Connections differ in speed, and the others must not wait for the slowest.
            let factor = if self.is_side_by_side() { 2 } else { 1 };
            (factor * (self.recent as u64).max(WINDOW_BYTES_MIN)).min(self.window_max)
        }
    }

    /// The length of one fetch.
    pub fn span(&self) -> u64 {
        self.window() / if self.is_side_by_side() && !self.is_eager { 2 * LANES_MAX } else { LANES }
    }

    /// How much the reader claims of a response in progress. Its connection buffers more.
    pub fn lead(&self) -> u64 {
        self.window() / LANES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads for a minute from a link whose rate in KiB/s depends on the lanes. Returns the pace, and its seconds side by side.
    fn after_a_minute(few: u64, many: u64) -> (Pace, u32) {
        let mut now = Instant::now();
        let (mut pace, mut tenths) = (Pace::new(false, now), 0);
        for _ in 0..600 {
            let (asked, rate) = (now, if pace.is_side_by_side() { many } else { few });
            tenths += u32::from(pace.is_side_by_side());
            now += Duration::from_millis(100);
            pace.note((rate << 10) / 10, asked, now);
        }
        (pace, tenths / 10)
    }

    #[test]
    fn blocks_go_side_by_side_only_where_that_helps() {
        assert_eq!(after_a_minute(180, 1_200).1, 59);
        assert_eq!(after_a_minute(6_000, 6_000).1, 0);
        let (on_full_link, seconds) = after_a_minute(600, 600);
        assert!(seconds < 25 && !on_full_link.is_side_by_side(), "{seconds}");
    }

    #[test]
    fn the_window_follows_the_rate_and_shrinks_after_a_pause() {
        assert_eq!(after_a_minute(4 << 10, 0).0.window() >> 20, 8);
        let (mut pace, _) = after_a_minute(100 << 10, 0);
        assert_eq!(pace.window(), WINDOW_BYTES_MAX);
        let later = pace.read_at + Duration::from_secs(10);
        pace.note(1, later, later);
        assert_eq!((pace.window(), pace.is_side_by_side()), (WINDOW_BYTES_MIN, false));
    }
}
