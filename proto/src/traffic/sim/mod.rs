//! A thousand PoPs in one thread: clients that choose by BGP, demand that comes and goes, faults, and one [`TrafficPolicy`]
//! per PoP that sees the others as late as gossip tells.
//!
//! One seed is one run. What is modelled: two of eight providers per PoP, whose routers choose as BGP does and take
//! the nearest among equals; routes that need a tenth of a second to ten seconds to be everywhere; a dead PoP whose
//! session is found dead after 0.3 s, and which other PoPs believe in for ten seconds more; loads that are measured
//! with 5 % noise. Absent on purpose: more than one node per PoP, and any loss of what overload would make clients
//! give up: all demand stays.

mod engine;
mod faults;
mod figures;
#[cfg(test)]
mod tests;
mod topology;

use engine::Sim;
pub use figures::{FaultImpact, Figures, Sample};

#[cfg(doc)]
use super::TrafficPolicy;

/// What is simulated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// PoPs, spread over ten regions.
    pub pops: usize,
    /// Of all chance.
    pub seed: u64,
    /// Service prefixes.
    pub prefixes: usize,
    /// What a PoP carries, of what comes to it at the busiest time when all is well: from, to, in thousandths.
    pub headroom_permille: (u64, u64),
    /// Random faults in a minute among a thousand PoPs; 0: none.
    pub faults_per_minute: u64,
    /// A day is so long, in minutes.
    pub day_minutes: u64,
    /// One region wants more than usual in these minutes.
    pub flash_minutes: core::ops::Range<u64>,
}

impl Default for Plan {
    fn default() -> Self {
        Self {
            pops: 1_000,
            seed: 1,
            prefixes: 4,
            headroom_permille: (1_400, 2_400),
            faults_per_minute: 6,
            day_minutes: 120,
            flash_minutes: 20..30,
        }
    }
}

/// Runs a plan for so many simulated minutes.
pub fn run(plan: &Plan, minutes: u64) -> Figures {
    let mut sim = Sim::new(plan);
    sim.run_for(minutes * 60_000);
    sim.into_figures()
}
