//! `--measure`: what a mesh costs while it is idle, how it takes purges and load, and how it bears the loss of PoPs.

use std::{collections::BTreeSet, sync::atomic::Ordering::Relaxed, time::Duration};

use futures_util::future::join_all;
use rand::seq::IndexedRandom;
use starling_base::tasks::Tasks;
use starling_cluster::purges::{PurgeReceipt, PurgeRequest, Wait};
use starling_proto::{
    NodeId,
    members::{Load, Status},
    purge::{Mode, Region, Selector},
    ring::ShieldRings,
    sim::Distribution,
};
use tokio::time::{Instant, sleep};
use tokio_util::task::TaskTracker;

use crate::{network::Traffic, node::Node, world::World};

/// A follower that has begun to listen goes on for half a minute.
const CALM: Duration = Duration::from_secs(45);
const IDLE_S: u64 = 20;
const IDLE_BYTES_MAX: u64 = 30_000;
const SINGLE_PURGES: u64 = 11;
const PURGES_PER_S: u64 = 1_000;
const STREAM_S: u64 = 2;
/// Shields are added after half a minute, at one of the leader's looks.
const BUSY_S: u64 = 45;
/// A silent PoP is dead after half a minute.
const LOSS_S: u64 = 40;

/// Prints the figures of a whole mesh, and returns the aims that it has missed.
pub async fn measure(world: &'static World) -> Vec<String> {
    println!("formed after {} s", world.started.elapsed().as_secs());
    let speakers = TaskTracker::new();
    for pop in &world.replayed {
        (0..2).for_each(|delegate| speakers.start(pop.speak(world, delegate)));
    }
    sleep(CALM).await;
    let steps = [
        idle(world).await,
        single_purges(world).await,
        stream(world).await,
        busy_shields(world).await,
        lose_pops(world).await,
    ];
    steps.into_iter().filter_map(Result::err).collect()
}

async fn idle(world: &World) -> Result<(), String> {
    world.network.traffic.lock().fill(Traffic::default());
    sleep(Duration::from_secs(IDLE_S)).await;
    let has_role = |node: &&Node| {
        let members = &node.view().members;
        let is_delegate =
            members.pop_of(&node.id).is_some_and(|pop| members.delegates(pop).any(|(id, _)| *id == node.id));
        is_delegate || node.replication.group.status().borrow().role != "none"
    };
    let print = |name: &str, nodes: Vec<&Node>| {
        let traffic =
            Vec::from_iter(nodes.iter().map(|node| world.network.traffic.lock()[node.process.number]));
        let rates = |count: fn(&Traffic) -> u64| {
            Distribution::of(traffic.iter().map(|all| count(all) / IDLE_S).collect())
        };
        let (bytes, calls, messages) =
            (rates(|all| all.bytes), rates(|all| all.calls), rates(|all| all.messages));
        println!(
            "idle, {} {name}: {} B/s at the median and {} at most; {} calls and {} gossip messages a second",
            nodes.len(),
            bytes.p50,
            bytes.max,
            calls.p50,
            messages.p50,
        );
        bytes.max
    };
    let (with_role, others) = world.nodes().partition(has_role);
    print("delegates and members of groups", with_role);
    let bytes = print("other nodes", others);
    ensure(bytes <= IDLE_BYTES_MAX, format!("an idle node has {bytes} B/s"))
}

async fn single_purges(world: &World) -> Result<(), String> {
    let (nodes, mut slowest_ms) = (Vec::from_iter(world.nodes()), Vec::new());
    let everybody = nodes.len() + world.replayed.iter().flat_map(|pop| pop.nodes()).count();
    for number in 0..SINGLE_PURGES {
        let node = nodes.choose(&mut rand::rng()).expect("there are nodes");
        let receipt = purge(node, format!("single-{number}"), Wait::Applied).await?;
        let applied = receipt.applied.len();
        ensure(applied == everybody, format!("{applied} of {everybody} nodes have acknowledged a purge"))?;
        slowest_ms.extend(receipt.applied.iter().map(|applied| applied.after_ms).max());
    }
    let ms = Distribution::of(slowest_ms);
    println!(
        "purges: the leader has {everybody} acknowledgements {} ms after the commit at the median, and {} at most",
        ms.p50, ms.max
    );
    Ok(())
}

async fn stream(world: &World) -> Result<(), String> {
    let (nodes, began) = (Vec::from_iter(world.nodes()), Instant::now());
    let purges = (0..PURGES_PER_S * STREAM_S).map(|number| {
        let node = *nodes.choose(&mut rand::rng()).expect("there are nodes");
        async move {
            sleep(Duration::from_micros(number * 1_000_000 / PURGES_PER_S)).await;
            purge(node, format!("stream-{number}"), Wait::Committed).await.map(drop)
        }
    });
    join_all(purges).await.into_iter().collect::<Result<(), _>>()?;
    let is_level = || nodes.iter().all(|node| node.logs.stamp() == nodes[0].logs.stamp());
    while !is_level() {
        ensure(
            began.elapsed().as_secs() < 2 * STREAM_S,
            "the mesh falls behind a stream of purges".to_owned(),
        )?;
        sleep(Duration::from_millis(10)).await;
    }
    println!(
        "{PURGES_PER_S} purges a second for {STREAM_S} s: all are applied after {} ms",
        began.elapsed().as_millis()
    );
    Ok(())
}

async fn busy_shields(world: &World) -> Result<(), String> {
    let node = world.nodes().next().expect("there are nodes");
    let region = Region::new(node.process.site().region);
    let shields = || ShieldRings::of(region.clone(), &node.records.catalog()).own_shields().count();
    let before = shields();
    *world.load.lock() = Load { cpu_permille: 900, peer_in_flight: 9, ..Load::default() };
    sleep(Duration::from_secs(BUSY_S)).await;
    *world.load.lock() = Load::default();
    println!("under load, region {region} goes from {before} shields to {}", shields());
    let has_spare_nodes = world.plan.nodes(|site| site.region == region.as_str()).len() > before;
    ensure(shields() > before || !has_spare_nodes, "busy shields get no help".to_owned())
}

/// Cuts off every tenth PoP.
async fn lose_pops(world: &World) -> Result<(), String> {
    let mut lost = BTreeSet::<NodeId>::new();
    for pop in world.replayed.iter().step_by(10) {
        pop.is_lost.store(true, Relaxed);
        lost.extend(pop.nodes());
    }
    let pops = BTreeSet::from_iter(world.plan.sites.iter().map(|site| &site.pop));
    let lost_pops = BTreeSet::from_iter(pops.into_iter().skip(9).step_by(10));
    let (cut_off, others): (Vec<_>, Vec<_>) =
        world.nodes().partition(|node| lost_pops.contains(&node.process.site().pop));
    lost.extend(cut_off.iter().map(|node| node.id));
    let [from, to] =
        [&cut_off, &others].map(|nodes| Vec::from_iter(nodes.iter().map(|node| node.process.number)));
    world.network.change(&from, &to, |path| path.cuts += 1);
    world.network.change(&to, &from, |path| path.cuts += 1);

    for _ in 0..LOSS_S {
        sleep(Duration::from_secs(1)).await;
        for node in &others {
            let view = node.view();
            if let Some((id, _)) = view.members.with_status(Status::Dead).find(|(id, _)| !lost.contains(id)) {
                return Err(format!("{} takes {} for dead", node.name(), view.name_of(id)));
            }
        }
    }
    let knowing = others.iter().filter(|node| node.view().members.count(Status::Dead) == lost.len()).count();
    println!(
        "{} nodes are lost: no false death, and {knowing} of {} others know all within {LOSS_S} s",
        lost.len(),
        others.len()
    );
    ensure(knowing == others.len(), "some nodes have not noticed the loss".to_owned())
}

async fn purge(node: &'static Node, tag: String, wait: Wait) -> Result<PurgeReceipt, String> {
    let (service, selectors, timeout) = ("site".to_owned(), vec![Selector::Tag(tag)], Duration::from_secs(5));
    let request = PurgeRequest { service, selectors, mode: Mode::Hard, wait, timeout, key: None };
    let receipt = node.process.run(node.purges.purge(request)).await.ok_or("the node has ended")?;
    receipt.map_err(|error| format!("a purge has failed: {error}"))
}

fn ensure(holds: bool, otherwise: String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise) }
}
