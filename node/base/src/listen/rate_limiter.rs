//! A token bucket.

/// A bucket counts thousandths of a token, so a rate per second is also its refill per millisecond.
const TOKEN: u64 = 1_000;

#[derive(Clone, Copy, Debug)]
pub struct Rate {
    pub per_s: u32,
    pub burst: u32,
}

/// The bucket of one client, which starts full. It does not hold its [`Rate`], so that a table of buckets stays small.
#[derive(Clone, Copy, Debug, Default)]
pub struct RateLimiter {
    spent: u64,
    used_ms: u64,
}

impl Rate {
    /// The burst is one second's worth.
    pub fn per_second(per_s: u32) -> Self {
        Self { per_s, burst: per_s }
    }
}

impl RateLimiter {
    /// Takes a token if there is one.
    pub fn allows(&mut self, rate: Rate, now_ms: u64) -> bool {
        let refill = now_ms.saturating_sub(self.used_ms).saturating_mul(rate.per_s.into());
        self.spent = self.spent.saturating_sub(refill);
        self.used_ms = self.used_ms.max(now_ms);
        let is_allowed = self.spent + TOKEN <= u64::from(rate.burst) * TOKEN;
        if is_allowed {
            self.spent += TOKEN;
        }
        is_allowed
    }

    /// The time of the latest attempt.
    pub fn used_ms(&self) -> u64 {
        self.used_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_refills_up_to_its_burst_and_gains_nothing_from_an_earlier_time() {
        let mut limiter = RateLimiter::default();
        let allowed = |now_ms| (0..20).filter(|_| limiter.allows(Rate::per_second(10), now_ms)).count();
        assert_eq!([0, 300, 0, 300, 60_000].map(allowed), [10, 3, 0, 0, 10]);
    }
}
