//! The inputs of the traffic policy.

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

/// Failover PoPs considered per PoP. The largest shares are kept.
pub const FAILOVER_POPS_MAX: usize = 16;

/// The most capacity that a node may report. It also caps a PoP's capacity per node.
pub const NODE_CAPACITY_MAX: u64 = 1_000_000_000;

/// All inputs of a decision, except time and earlier decisions.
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
    pub intents: &'a Intents,
    /// Whether the mesh, fence and purges are known, or the wait has timed out. Until then a node neither announces nor
    /// decides for others, since alone it would seem the healthiest.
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

/// The ability to serve, in ascending order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "PopHealth")]
pub enum Fitness {
    /// It does not serve.
    #[default]
    #[serde(rename = "unhealthy")]
    Failed,
    /// The node serves, but an origin is unreachable, the disk rejects writes, or the fence is lost.
    Degraded,
    /// It serves, and is being emptied.
    Draining,
    /// It serves.
    Healthy,
}

/// A node of the own PoP.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeReport {
    pub name: String,
    pub fitness: Fitness,
    /// Whether it announces any prefix.
    pub is_announced: bool,
    /// A drain is requested, whether started or waiting for headroom.
    pub wants_drain: bool,
    /// In the unit of [`PopReport::capacity`].
    pub capacity: u64,
    /// The decision it last made or adopted. Ignored for this node itself.
    pub pop_decision: Option<PopDecision>,
    /// The PoP's blocked actions, if that node decides for it. Ignored for this node itself.
    pub notes: Vec<String>,
    /// Its client requests in the last second.
    pub requests_per_s: u64,
    /// Its client requests in flight.
    pub in_flight: u64,
}

/// The reported state of a PoP.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PopReport {
    /// The health of its healthiest node. A PoP counts as draining once it starts moving traffic.
    #[serde(rename = "health")]
    pub fitness: Fitness,
    /// A drain is requested, whether started or waiting. The PoP accepts no shed traffic, and others leave it the
    /// headroom it needs.
    pub wants_drain: bool,
    /// Whether any node of it announces any prefix.
    pub is_announced: bool,
    /// The number of live nodes.
    pub nodes: u32,
    /// The total capacity of the live nodes, in a unit that all PoPs share.
    pub capacity: u64,
    /// How loaded they are.
    pub pressure: Pressure,
    /// Where its clients go when it sheds them.
    pub failover_pops: Vec<FailoverTarget>,
}

/// Load in thousandths of each limit. Above 1000 is overload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Pressure {
    /// CPU use across all cores.
    pub cpu_permille: u32,
    /// Requests in flight.
    pub in_flight_permille: u32,
    /// Queueing delay.
    pub queue_permille: u32,
    /// Uplink bandwidth.
    pub bandwidth_permille: u32,
}

/// A PoP that receives a share of shed traffic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct FailoverTarget {
    /// The PoP.
    pub pop: PopName,
    /// The provider whose clients it takes. If unset, all providers without their own failover PoP.
    pub provider: Option<String>,
    /// Its share, relative to the sum over all live failover PoPs.
    pub share: u32,
}

/// The operator's drains and overrides.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Intents {
    pub drain_pop: Option<Drain>,
    pub drain_node: Option<Drain>,
    /// Manual overrides for this PoP, on top of load-based decisions.
    pub manual: Vec<Override>,
}

/// The options of a drain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Drain {
    /// Drain even if the neighbours lack capacity. The mesh's last route is still kept.
    pub force: bool,
}

impl PopName {
    pub fn new(region: impl Into<String>, pop: impl Into<String>) -> Self {
        Self { region: region.into(), pop: pop.into() }
    }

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

    /// The highest utilisation of any resource, capped at 10,000.
    pub fn utilization_permille(&self) -> u64 {
        u64::from(self.tightest().0.min(10_000))
    }

    /// The highest utilisation and its resource's name.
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
    /// Whether its names are within the length limit.
    pub fn is_bounded(&self) -> bool {
        let names = [Some(&self.pop.region), Some(&self.pop.pop), self.provider.as_ref()];
        names.into_iter().flatten().all(|name| name.len() <= NAME_BYTES_MAX)
    }
}

impl PopReport {
    /// Clamps an untrusted report to plausible values.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        self.capacity = self.capacity.min(NODE_CAPACITY_MAX.saturating_mul(u64::from(self.nodes)));
        self.failover_pops.retain(FailoverTarget::is_bounded);
        self.failover_pops.truncate(FAILOVER_POPS_MAX);
        self
    }

    /// Its current traffic, in the unit of its capacity.
    pub fn demand(&self) -> u64 {
        self.part(self.pressure.utilization_permille())
    }

    /// Returns `permille` thousandths of its capacity.
    pub(super) fn part(&self, permille: u64) -> u64 {
        self.capacity.saturating_mul(permille) / 1_000
    }

    pub(super) fn utilization_permille(&self) -> u64 {
        self.pressure.utilization_permille()
    }
}

/// Returns the total demand and total capacity.
pub(super) fn sums<'a>(pops: impl Iterator<Item = &'a PopReport>) -> (u128, u128) {
    pops.fold((0, 0), |(demand, capacity), report| {
        (demand + u128::from(report.demand()), capacity + u128::from(report.capacity))
    })
}

/// A part in thousandths of the whole.
pub(super) fn permille(part: u128, whole: u128) -> u64 {
    u64::try_from(part.saturating_mul(1_000) / whole.max(1)).unwrap_or(u64::MAX)
}

/// Picks the `count` nearest PoPs by RTT, with larger shares for nearer ones.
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
