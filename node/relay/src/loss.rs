//! Whether a path is bad, from its last sixteen probes.

/// A path becomes bad with two lost probes, and recovers when none of the sixteen is lost.
#[derive(Clone, Copy, Debug, Default)]
pub struct Loss {
    lost: u16,
    is_bad: bool,
}

impl Loss {
    pub fn record(&mut self, is_answered: bool) {
        self.lost = self.lost << 1 | u16::from(!is_answered);
        self.is_bad = self.lost.count_ones() >= if self.is_bad { 1 } else { 2 };
    }

    pub fn is_bad(self) -> bool {
        self.is_bad
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_loss_is_chance_and_a_lossy_path_stays_bad_until_it_is_clean() {
        let mut loss = Loss::default();
        let mut after = |probes: &str| {
            probes.chars().for_each(|probe| loss.record(probe == '.'));
            loss.is_bad()
        };
        assert!(!after("x................x"));
        assert!(after("...x"));
        assert!((0..10).all(|_| after("...............") && after("x")));
        assert!(!after("................"));
    }
}
