//! A thousand PoPs in one thread: clients that choose by BGP, demand that comes and goes, faults, and one [`TrafficPolicy`]
//! per PoP that sees the others as late as gossip tells.
//!
//! A seed determines the run. Each PoP has two of eight providers, whose routers use BGP selection and prefer the
//! nearest among equals. Routes propagate in 0.1 to 10 s. A dead PoP's session drops after 0.3 s, and other PoPs notice
//! 10 s later. Load measurements have 5 % noise. Each PoP has one node, and clients never give up under overload.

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

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// PoPs, spread over ten regions.
    pub pops: usize,
    pub seed: u64,
    /// Service prefixes.
    pub prefixes: usize,
    /// The range of a PoP's capacity, in thousandths of its normal peak demand.
    pub headroom_permille: (u64, u64),
    /// Random faults in a minute among a thousand PoPs; 0: none.
    pub faults_per_minute: u64,
    /// The length of a simulated day.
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
