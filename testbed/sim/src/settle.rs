//! Waits until the mesh is whole, and records what is still amiss after the time that it gets for that.

use std::time::Duration;

use starling_cluster::region::LEARNERS_MAX;
use starling_proto::{NodeId, members::Status};
use starling_testbed::{
    chaos::history::{Event, Fact},
    faults::Fault,
};
use tokio::time::{Instant, sleep};

use crate::{node::Node, world::World};

const SETTLE_MAX: Duration = Duration::from_secs(60);
/// Each node that shares a core adds this much.
const SETTLE_PER_SHARER: Duration = Duration::from_secs(4);
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The smallest mesh that is nearly full has this many PoPs of one node.
const NEARLY_FULL_NODES_MIN: usize = 400;

/// Returns whether it became whole.
pub async fn settle(world: &World) -> bool {
    let more = SETTLE_PER_SHARER * world.plan.geography.nodes_per_core.unwrap_or(0);
    let (at_us, deadline) = (world.now_us(), Instant::now() + SETTLE_MAX + more);
    let is_well = |node: &Node| problems(node).is_empty() && node.pops_without_weight().is_empty();
    let is_whole = || defect(world).is_none() && world.nodes().all(is_well);
    // One look could fall between two steps of a change.
    let mut good_looks = 0;
    while good_looks < 2 && Instant::now() < deadline {
        sleep(LOOK_EVERY).await;
        good_looks = if is_whole() { good_looks + 1 } else { 0 };
    }
    for node in world.nodes() {
        world.observe(
            node.process.site(),
            Fact::Healed { problems: problems(node), silent_pops: node.pops_without_weight() },
        );
    }
    world.record(Event::Fault {
        at_us,
        done_us: world.now_us(),
        fault: Fault::Settle,
        nodes: Vec::new(),
        error: defect(world),
    });
    good_looks > 0
}

fn problems(node: &Node) -> Vec<String> {
    let plan = &node.process.world.plan;
    let may_be_full = plan.sites.len() + plan.replayed.iter().sum::<usize>() >= NEARLY_FULL_NODES_MIN;
    node.roster
        .diagnosis()
        .into_iter()
        .chain(node.supervisor.diagnosis())
        // No healing makes a mesh smaller.
        .filter(|problem| !(may_be_full && problem.code == "MeshNearlyFull"))
        .filter(|problem| !(plan.geography.may_commit_slowly() && problem.code == "RegionSlow"))
        .map(|problem| problem.text)
        .collect()
}

fn defect(world: &World) -> Option<String> {
    world.plan.sites.iter().enumerate().find_map(|(number, site)| {
        let why = world.node(number).map_or(Some("does not run"), defect_of)?;
        Some(format!("the mesh is not whole: {} {why}", site.name))
    })
}

fn defect_of(node: &Node) -> Option<&'static str> {
    let (world, site, view) = (node.process.world, node.process.site(), node.view());
    let (first, group) = (world.nodes().next()?, node.replication.group.status().borrow().clone());
    let durable = world.plan.nodes(|other| other.region == site.region && other.is_durable).len();
    let voters = (durable.saturating_sub(1) / 2 * 2 + 1).min(world.plan.limits.voters_max);
    let is_alive = |id| view.members.get(id).is_some_and(|member| member.status == Status::Alive);
    // Nodes stay outside a group only if it has a voter and all its learners.
    let is_member = site.is_durable && (group.role != "none" || durable <= 1 + LEARNERS_MAX);
    let demands = [
        (world.nodes().all(|other| is_alive(&other.id)), "does not see all nodes alive"),
        (!is_member || (group.leader.is_some() && group.problem.is_none()), "is in no group with a leader"),
        (
            !is_member || (group.voters.len() == voters && group.voters.iter().all(is_alive)),
            "is in a group with the wrong voters",
        ),
        (!is_member || group.learners.iter().all(is_alive), "is in a group with an absent learner"),
        (group.role != "leader" || !is_far_from(node, &group.voters), "leads from the far end of its region"),
        (node.logs.stamp() == first.logs.stamp(), "has other logs than the first node"),
        (
            node.records.catalog().digest() == first.records.catalog().digest(),
            "has other records than the first node",
        ),
        (
            node.replication.roster.borrow().nodes.get(&node.id).is_some_and(|own| !own.has_left),
            "is not in the roster",
        ),
        (node.replication.trust.is_caught_up(), "has not caught up"),
        (node.replication.group.unreached_by().is_empty(), "believes that peers cannot call it"),
        (node.is_fenced(), "is unfenced"),
        (!node.has_orphans(), "holds purges that the present epoch lacks"),
        (
            world.plan.geography.may_commit_slowly() || node.roster.order().slow.is_empty(),
            "takes a region for slow",
        ),
        (!node.logs.has_unwritten(), "has entries only in memory"),
    ];
    demands.into_iter().find(|(is_met, _)| !is_met).map(|(_, why)| why)
}

/// Whether the round trips from this voter to the others are much longer than those from the best one.
fn is_far_from(node: &Node, voters: &[NodeId]) -> bool {
    let world = node.process.world;
    let voters = Vec::from_iter(world.nodes().filter(|other| voters.contains(&other.id)));
    let total_ms = |from: &Node| -> u64 {
        voters
            .iter()
            .map(|to| world.plan.geography.round_trip_ms(from.process.site(), to.process.site()))
            .sum()
    };
    // On shared cores a voter can be late for good, and then does not offer to lead.
    let may_lead = |voter: &Node| {
        world.plan.geography.nodes_per_core.is_none() || voter.link.policy.pace(None).is_punctual()
    };
    voters.iter().any(|other| may_lead(other) && total_ms(node) > total_ms(other) * 3 / 2 + 100)
}
