//! How long a download waits for an origin that fails for the moment, as during a restart.

use std::time::Duration;

use tokio::time::Instant;

const FIRST_DELAY: Duration = Duration::from_millis(50);
const DELAY_MAX: Duration = Duration::from_secs(4);
/// Before its head, a response can still tell the client of the failure.
const BEFORE_HEAD: Duration = Duration::from_millis(1_500);

pub struct Patience {
    until: Instant,
    delay: Duration,
}

impl Patience {
    /// The `timeout` is that of a body which has begun.
    pub fn new(timeout: Option<Duration>, now: Instant) -> Self {
        Self { until: now + timeout.unwrap_or(BEFORE_HEAD), delay: FIRST_DELAY }
    }

    /// The pause before the next try, which is at least what the origin has `asked` for. `None` if that would come too late.
    pub fn next_delay(&mut self, asked: Option<Duration>, now: Instant) -> Option<Duration> {
        let delay = self.delay.max(asked.unwrap_or_default());
        self.delay = (self.delay * 4).min(DELAY_MAX);
        (delay <= self.until.saturating_duration_since(now)).then_some(delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delays_ms(timeout_s: Option<u64>, asked_s: Option<u64>) -> Vec<u128> {
        let mut now = Instant::now();
        let mut patience = Patience::new(timeout_s.map(Duration::from_secs), now);
        let next =
            || patience.next_delay(asked_s.map(Duration::from_secs), now).inspect(|delay| now += *delay);
        std::iter::from_fn(next).map(|delay| delay.as_millis()).collect()
    }

    #[test]
    fn tries_grow_rarer_and_heed_the_origin_within_the_timeout() {
        assert_eq!(delays_ms(None, None), [50, 200, 800]);
        assert_eq!(delays_ms(Some(13), None), [50, 200, 800, 3_200, 4_000, 4_000]);
        assert_eq!(delays_ms(Some(20), Some(8)), [8_000, 8_000]);
        assert_eq!(delays_ms(Some(60), Some(u64::MAX)), [0; 0]);
    }
}
