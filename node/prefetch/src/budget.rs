//! The bytes that a node may spend on copies.

/// A token bucket that begins full.
pub struct Budget {
    per_s: u64,
    burst: u64,
    spent: u64,
    at_ms: u64,
}

impl Budget {
    pub fn new(per_s: u64, burst: u64) -> Self {
        Self { per_s, burst, spent: 0, at_ms: 0 }
    }

    pub fn spend(&mut self, bytes: u64, now_ms: u64) -> bool {
        let earned = self.per_s.saturating_mul(now_ms.saturating_sub(self.at_ms)) / 1_000;
        let spent = self.spent.saturating_sub(earned).saturating_add(bytes);
        let fits = self.per_s > 0 && spent <= self.burst;
        if fits {
            (self.spent, self.at_ms) = (spent, now_ms);
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spent_budget_returns_at_its_rate_and_never_exceeds_its_burst() {
        let mut budget = Budget::new(100, 1_000);
        let asked = [(1_001, 0), (1_000, 0), (200, 1_999), (200, 2_000), (1_001, 900_000)];
        assert_eq!(
            asked.map(|(bytes, now_ms)| budget.spend(bytes, now_ms)),
            [false, true, false, true, false]
        );
        assert!(!Budget::new(0, 1_000).spend(1, 0));
    }
}
