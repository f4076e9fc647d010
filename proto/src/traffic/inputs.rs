//! What a node sees when it decides.

use core::fmt;
use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Limits, Override, PopDecision};
use crate::{
    NodeId,
    members::{Health, Load},
    ticket::{Claim, NAME_BYTES_MAX},
};

/// Takers of one PoP that count, at most: the greatest shares.
pub const FAILOVER_POPS_MAX: usize = 16;

/// What one node may say that it carries. A PoP that says more than its nodes may has no more weight for it.
pub const NODE_CAPACITY_MAX: u64 = 1_000_000_000;

/// All that a decision depends on, but for time and what was decided before.
#[derive(Clone, Copy, Debug)]
pub struct Inputs<'a> {
    /// This node's own state.
    pub me: &'a NodeReport,
    /// The other nodes of the PoP that are alive; the dead and the suspected are left out.
    pub nodes: &'a BTreeMap<NodeId, NodeReport>,
    /// This PoP as a whole.
    pub pop: &'a PopReport,
    /// The other PoPs; those that are dead may be left out. An entry of this PoP's own name is not looked at.
    pub pops: &'a BTreeMap<PopName, PopReport>,
    /// What the operator wants.
    pub intents: &'a Intents,
    /// The mesh, the fence and the purges are known, or the time to wait for them is over. Before that a node
    /// announces nothing and decides nothing for others: alone, it would take itself for the fittest.
    pub is_met: bool,
}

/// A PoP: the same name in two regions is two PoPs.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
pub struct PopName {
    /// The region.
    pub region: String,
    /// The PoP.
    pub pop: String,
}

/// How fit somebody is to serve; the greater is fitter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "PopHealth")]
pub enum Fitness {
    /// It does not serve.
    #[default]
    #[serde(rename = "unhealthy")]
    Failed,
    /// It serves, but not all: an origin is out of reach, the disk takes no writes, or it has lost its fence.
    Degraded,
    /// It serves, and is being emptied.
    Draining,
    /// It serves.
    Healthy,
}

/// A node of the own PoP.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeReport {
    /// How people call it.
    pub name: String,
    /// How fit it is.
    pub fitness: Fitness,
    /// Whether it announces any prefix.
    pub is_announced: bool,
    /// It is to be emptied, whether that has begun or waits for room.
    pub wants_drain: bool,
    /// What it carries, in the unit of [`PopReport::capacity`].
    pub capacity: u64,
    /// What it decided or adopted last, as it told; of this node itself it is not looked at.
    pub pop_decision: Option<PopDecision>,
    /// What holds the PoP up, and why, if this node decides for it; of this node itself it is not looked at.
    pub notes: Vec<String>,
    /// Client requests in the last second, at it alone.
    pub requests_per_s: u64,
    /// Client requests under way, at it alone.
    pub in_flight: u64,
}

/// What is known of a PoP.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PopReport {
    /// The fittest of its nodes. A drain of the whole counts from when it sends the first traffic away.
    #[serde(rename = "health")]
    pub fitness: Fitness,
    /// It is to be emptied, whether that has begun or waits for room: so it takes nobody's clients, and others
    /// leave it the room that it waits for.
    pub wants_drain: bool,
    /// Whether any node of it announces any prefix.
    pub is_announced: bool,
    /// Its nodes that are alive.
    pub nodes: u32,
    /// What those carry together, in any unit that all PoPs share.
    pub capacity: u64,
    /// How loaded they are.
    pub pressure: Pressure,
    /// Where its clients go when it sheds them.
    pub failover_pops: Vec<FailoverTarget>,
}

/// Load, each in thousandths of what can be borne; above 1000 is overload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Pressure {
    /// Of all cores.
    pub cpu_permille: u32,
    /// Of the requests that may be under way.
    pub in_flight_permille: u32,
    /// Of the time that a request may wait before work on it begins.
    pub queue_permille: u32,
    /// Of the uplinks.
    pub bandwidth_permille: u32,
}

/// Who gets a part of what a PoP sheds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct FailoverTarget {
    /// The PoP.
    pub pop: PopName,
    /// For clients of this provider; none: for all that name no taker of their own.
    pub provider: Option<String>,
    /// Its part; the parts of all takers (that live) are taken as the whole.
    pub share: u32,
}

/// What the operator wants.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Intents {
    /// This PoP is to be emptied.
    pub drain_pop: Option<Drain>,
    /// This node is to be emptied.
    pub drain_node: Option<Drain>,
    /// Set by hand for this PoP, on top of what load makes of it.
    pub manual: Vec<Override>,
}

/// How a drain is wanted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Drain {
    /// Even if the neighbours cannot carry it. The last route of all is kept nevertheless.
    pub force: bool,
}

impl PopName {
    /// A PoP of a region.
    pub fn new(region: impl Into<String>, pop: impl Into<String>) -> Self {
        Self { region: region.into(), pop: pop.into() }
    }

    /// Where somebody stands.
    pub fn of(claim: &Claim) -> Self {
        Self::new(claim.region.as_str(), claim.pop.as_str())
    }
}

impl fmt::Display for PopName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.region, self.pop)
    }
}

impl Fitness {
    /// What a node's health says.
    pub fn of(health: &Health) -> Self {
        match health {
            Health { ready: false, .. } => Self::Failed,
            Health { origins_ok: false, .. }
            | Health { disk_ok: false, .. }
            | Health { fenced: false, .. } => Self::Degraded,
            Health { draining: true, .. } => Self::Draining,
            _ => Self::Healthy,
        }
    }
}

impl Pressure {
    /// Of a node with this load.
    pub fn of(load: &Load, limits: &Limits) -> Self {
        let of = |amount: u64, limit: u64| {
            u32::try_from(amount.saturating_mul(1_000) / limit.max(1)).unwrap_or(u32::MAX)
        };
        Self {
            cpu_permille: u32::from(load.cpu_permille),
            in_flight_permille: of(u64::from(load.in_flight), u64::from(limits.in_flight)),
            queue_permille: of(u64::from(load.queue_us), u64::from(limits.queue_us)),
            bandwidth_permille: of(load.bytes_per_s, limits.bytes_per_s),
        }
    }

    /// The tightest of all, at most 10,000.
    pub fn utilization_permille(&self) -> u64 {
        u64::from(self.tightest().0.min(10_000))
    }

    /// The tightest of all, and its name.
    pub fn tightest(&self) -> (u32, &'static str) {
        let all = [
            (self.cpu_permille, "CPU"),
            (self.in_flight_permille, "requests in flight"),
            (self.queue_permille, "queueing"),
            (self.bandwidth_permille, "bandwidth"),
        ];
        all.into_iter().rev().max_by_key(|(permille, _)| *permille).unwrap_or_default()
    }
}

impl FailoverTarget {
    /// Whether its names are as long as names may be.
    pub fn is_bounded(&self) -> bool {
        let names = [Some(&self.pop.region), Some(&self.pop.pop), self.provider.as_ref()];
        names.into_iter().flatten().all(|name| name.len() <= NAME_BYTES_MAX)
    }
}

impl PopReport {
    /// The same, as far as it can be true: what another says of itself is not trusted to be sane.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        self.capacity = self.capacity.min(NODE_CAPACITY_MAX.saturating_mul(u64::from(self.nodes)));
        self.failover_pops.retain(FailoverTarget::is_bounded);
        self.failover_pops.truncate(FAILOVER_POPS_MAX);
        self
    }

    /// What it carries now, in the unit of its capacity.
    pub fn demand(&self) -> u64 {
        self.part(self.pressure.utilization_permille())
    }

    /// So many thousandths of its capacity.
    pub(super) fn part(&self, permille: u64) -> u64 {
        self.capacity.saturating_mul(permille) / 1_000
    }

    pub(super) fn utilization_permille(&self) -> u64 {
        self.pressure.utilization_permille()
    }
}

/// What these carry, and could.
pub(super) fn sums<'a>(pops: impl Iterator<Item = &'a PopReport>) -> (u128, u128) {
    pops.fold((0, 0), |(demand, capacity), report| {
        (demand + u128::from(report.demand()), capacity + u128::from(report.capacity))
    })
}

/// A part in thousandths of the whole.
pub(super) fn permille(part: u128, whole: u128) -> u64 {
    u64::try_from(part.saturating_mul(1_000) / whole.max(1)).unwrap_or(u64::MAX)
}

/// The takers of a PoP by the RTT to the others, in microseconds: the `count` nearest, the nearer the more.
pub fn failover_pops_by_rtt(rtts_us: &BTreeMap<PopName, u32>, count: usize) -> Vec<FailoverTarget> {
    let mut near: Vec<(u32, &PopName)> = rtts_us.iter().map(|(pop, rtt_us)| (*rtt_us, pop)).collect();
    near.sort_unstable();
    near.truncate(count.min(FAILOVER_POPS_MAX));
    let share = |rtt_us: u32| 1_000_000 / rtt_us.max(1_000);
    near.into_iter()
        .map(|(rtt_us, pop)| FailoverTarget { pop: pop.clone(), provider: None, share: share(rtt_us).max(1) })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tightest_resource_is_the_load() {
        let limits = Limits { in_flight: 100, queue_us: 10_000, bytes_per_s: 1_000 };
        let load =
            Load { cpu_permille: 400, in_flight: 75, bytes_per_s: 250, queue_us: 2_000, ..Load::default() };
        let pressure = Pressure::of(&load, &limits);
        assert_eq!(pressure.tightest(), (750, "requests in flight"));
        assert_eq!(Pressure::of(&Load { queue_us: 30_000, ..load }, &limits).tightest(), (3_000, "queueing"));
    }

    #[test]
    fn a_node_is_as_fit_as_its_worst_check() {
        let healthy = Health { ready: true, draining: false, origins_ok: true, disk_ok: true, fenced: true };
        assert_eq!(Fitness::of(&healthy), Fitness::Healthy);
        assert_eq!(Fitness::of(&Health { fenced: false, ..healthy }), Fitness::Degraded);
        assert_eq!(Fitness::of(&Health { draining: true, ..healthy }), Fitness::Draining);
        assert_eq!(Fitness::of(&Health { disk_ok: false, draining: true, ..healthy }), Fitness::Degraded);
        assert_eq!(Fitness::of(&Health { ready: false, ..healthy }), Fitness::Failed);
    }

    #[test]
    fn the_nearest_take_the_most() {
        let pop = |name: &str| PopName::new("eu", name);
        let rtts = BTreeMap::from([(pop("ams"), 8_000), (pop("fra"), 16_000), (pop("syd"), 250_000)]);
        let failover_pops = failover_pops_by_rtt(&rtts, 2);
        assert_eq!(
            failover_pops
                .iter()
                .map(|failover| (failover.pop.pop.as_str(), failover.share))
                .collect::<Vec<_>>(),
            [("ams", 125), ("fra", 62)]
        );
    }
}
