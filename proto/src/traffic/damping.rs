//! Flap damping (after RFC 2439 section 2.2).

use super::settings::Damping;

/// The penalty for one flap.
const FLAP: u32 = 1_000;

/// A decaying penalty, with separate suppress and reuse thresholds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FlapDamping {
    penalty: u32,
    at_ms: u64,
    is_suppressed: bool,
}

impl FlapDamping {
    /// Records a flap.
    pub fn flap(&mut self, settings: &Damping, now: u64) {
        let was_suppressed = self.is_suppressed(settings, now);
        self.penalty = self.penalty(settings, now).saturating_add(FLAP).min(settings.ceiling);
        self.at_ms = now;
        self.is_suppressed = was_suppressed || self.penalty >= settings.suppress;
    }

    /// Whether restoring is suppressed.
    pub fn is_suppressed(&mut self, settings: &Damping, now: u64) -> bool {
        self.is_suppressed &= self.penalty(settings, now) >= settings.reuse;
        self.is_suppressed
    }

    fn penalty(&self, settings: &Damping, now: u64) -> u32 {
        halved(u64::from(self.penalty), now.saturating_sub(self.at_ms), settings.half_life_ms) as u32
    }
}

/// Decays an amount by half every `half_life_ms`, interpolating linearly.
pub(super) fn halved(amount: u64, after_ms: u64, half_life_ms: u64) -> u64 {
    let half_life_ms = half_life_ms.max(1);
    let (halvings, rest_ms) = (after_ms / half_life_ms, after_ms % half_life_ms);
    let amount = amount.checked_shr(u32::try_from(halvings).unwrap_or(u32::MAX)).unwrap_or(0);
    let fallen = u128::from(amount) * u128::from(rest_ms) / (2 * u128::from(half_life_ms));
    amount - fallen as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decaying_penalty_never_grows() {
        let amounts: Vec<u64> = (0..100_000).step_by(50).map(|ms| halved(4_000, ms, 1_000)).collect();
        assert!(amounts.is_sorted_by(|a, b| a >= b));
        assert_eq!(
            [0, 500, 1_000, 2_000, 200_000].map(|ms| halved(4_000, ms, 1_000)),
            [4_000, 3_000, 2_000, 1_000, 0]
        );
    }

    #[test]
    fn a_suppression_that_ran_out_unobserved_does_not_return_with_one_flap() {
        let (settings, mut damping, day) = (Damping::default(), FlapDamping::default(), 86_400_000);
        [0, 0, day].into_iter().for_each(|now| damping.flap(&settings, now));
        assert!(!damping.is_suppressed(&settings, day));
    }

    #[test]
    fn it_suppresses_from_one_bound_until_below_the_other() {
        let settings = Damping { half_life_ms: 1_000, ..Damping::default() };
        let mut damping = FlapDamping::default();
        damping.flap(&settings, 10_000);
        assert!(!damping.is_suppressed(&settings, 10_000), "one change is none too many");
        damping.flap(&settings, 10_000);
        assert!(damping.is_suppressed(&settings, 10_000));
        assert!(damping.is_suppressed(&settings, 11_200), "1000 is still above 750");
        assert!(!damping.is_suppressed(&settings, 11_600));
        (0..100).for_each(|_| damping.flap(&settings, 12_000));
        assert!(!damping.is_suppressed(&settings, 16_500), "the ceiling bounds how long");
    }
}
