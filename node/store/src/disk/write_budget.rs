//! A token bucket for written bytes.

use parking_lot::Mutex;
use tokio::time::Instant;

pub(super) struct WriteBudget {
    burst: f64,
    bytes_per_s: f64,
    /// The balance, which may be negative, and its time.
    state: Mutex<(f64, Instant)>,
}

impl WriteBudget {
    /// Limits the bytes of any 24 hours. An hour's part can be spent at once, and the other 23 accrue evenly.
    pub fn new(bytes_per_day: u64, now: Instant) -> Self {
        let burst = bytes_per_day as f64 / 24.0;
        Self { burst, bytes_per_s: 23.0 * burst / 86_400.0, state: Mutex::new((burst, now)) }
    }

    pub fn balance(&self, now: Instant) -> u64 {
        self.accrued(*self.state.lock(), now) as u64
    }

    /// The lower half of the balance is left to popular content.
    pub fn is_ample(&self, queued: u64, now: Instant) -> bool {
        self.balance(now) as f64 > self.burst / 2.0 + queued as f64
    }

    pub fn spend(&self, bytes: u64, now: Instant) {
        let mut state = self.state.lock();
        *state = (self.accrued(*state, now) - bytes as f64, now);
    }

    fn accrued(&self, (balance, at): (f64, Instant), now: Instant) -> f64 {
        (balance + self.bytes_per_s * (now - at).as_secs_f64()).min(self.burst)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_day_spends_its_budget_even_after_an_idle_week() {
        let start = Instant::now();
        let (budget, mut written) = (WriteBudget::new(1_000_000, start), 0);
        for minute in 7 * 1_440..=8 * 1_440 {
            let now = start + Duration::from_secs(60 * minute);
            let bytes = budget.balance(now);
            budget.spend(bytes, now);
            written += bytes;
        }
        assert!((999_990..=1_000_000).contains(&written), "{written}");
    }
}
