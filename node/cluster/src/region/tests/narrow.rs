//! Tests of links that need several heartbeats for one entry.

use starling_proto::{
    purge::{Change, Mode, Purge, Selector, Version},
    wire::Proposal,
};

use super::world::{World, id};

/// Purges 800 URLs of a thousand bytes.
async fn purge_much(world: &World, leader: u8) -> (Change, Version) {
    let selectors = (0..800).map(|number| Selector::Url(format!("{number}{}", "x".repeat(1_000)))).collect();
    let change = Change::Purge(Purge { service: "shop".to_owned(), selectors, mode: Mode::Hard });
    let proposal = Proposal { key: 1, at_ms: 7, change: change.clone(), deadline_ms: 60_000 };
    let committed = world.group(leader).propose(proposal).await.expect("committed");
    (change, committed.id.version)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_of_the_first_release_get_large_purges_whole() {
    let world = World::formed(&[1, 2, 3]).await;
    let leader = world.settled(3).await;
    world.net.old.lock().extend([1, 2, 3].map(id));
    let (_, large) = purge_much(&world, leader).await;
    let small = world.propose(leader, 2).await.expect("committed").id.version;
    world.holds(&[(1, large), (2, small)]).await;
}

/// Regression: the entry was resent whole at each heartbeat, so neither it nor later entries arrived.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_that_takes_many_heartbeats_is_committed_and_its_leader_stays() {
    let world = World::formed(&[1, 2, 3]).await;
    let leader = world.settled(3).await;
    let term = world.status(leader).term;
    for other in [1, 2, 3].into_iter().filter(|other| *other != leader) {
        // An entry takes 13 heartbeats.
        world.net.narrow.lock().insert(id(other), 400);
    }
    let (change, large) = purge_much(&world, leader).await;
    let small = world.propose(leader, 2).await.expect("committed").id.version;
    world.holds(&[(1, large), (2, small)]).await;
    for number in [1, 2, 3] {
        assert_eq!(world.logs[&number].change(large.index), Some(change.clone()), "node {number}");
    }
    assert_eq!((large.index + 1, world.status(leader).term), (small.index, term));
}
