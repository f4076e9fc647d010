//! Pauses between attempts that grow with each failure. The caller sleeps, and adds its own jitter.

use core::time::Duration;

/// An exponential backoff, and the failures that it has counted.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    factor: u32,
    failures: u32,
}

impl Backoff {
    /// The pause doubles from `first`, and never exceeds `max`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, factor: 2, failures: 0 }
    }

    pub const fn from_millis(first_ms: u64, max_ms: u64) -> Self {
        Self::new(Duration::from_millis(first_ms), Duration::from_millis(max_ms))
    }

    pub const fn with_factor(self, factor: u32) -> Self {
        Self { factor, ..self }
    }

    /// The pause after this many earlier failures in a row, for a caller that counts them itself.
    pub fn after(&self, failures: u32) -> Duration {
        self.first.saturating_mul(self.factor.saturating_pow(failures)).min(self.max)
    }

    pub fn after_ms(&self, failures: u32) -> u64 {
        u64::try_from(self.after(failures).as_millis()).unwrap_or(u64::MAX)
    }

    /// The pause that is due now.
    pub fn pause(&self) -> Duration {
        self.after(self.failures)
    }

    /// Returns the pause that is due now, and lengthens the next one.
    pub fn advance(&mut self) -> Duration {
        let pause = self.pause();
        self.failures = self.failures.saturating_add(1);
        pause
    }

    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_up_to_its_limit_until_it_is_reset() {
        let mut backoff = Backoff::from_millis(100, 500);
        assert_eq!([(); 5].map(|()| backoff.advance().as_millis()), [100, 200, 400, 500, 500]);
        backoff.reset();
        assert_eq!([backoff.pause(), backoff.pause()], [Duration::from_millis(100); 2]);
    }

    #[test]
    fn no_number_of_failures_exceeds_the_limit() {
        let backoff = Backoff::from_millis(80, 10_000).with_factor(4);
        let pauses = [0, 1, 3, 4, 64, u32::MAX].map(|failures| backoff.after_ms(failures));
        assert_eq!(pauses, [80, 320, 5_120, 10_000, 10_000, 10_000]);
        assert_eq!(Backoff::from_millis(u64::MAX, u64::MAX).after_ms(40), u64::MAX);
        assert_eq!(Backoff::from_millis(500, 100).after_ms(0), 100);
    }
}
