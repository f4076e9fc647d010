//! Tests that a region with many nodes spares its leader.

use starling_proto::{
    purge::{Change, Hlc, Record},
    roster::NODE,
    wire::Proposal,
};

use super::world::{World, eventually, id};
use crate::region::LEARNERS_MAX;

/// The messages that one node has sent to another.
fn sent(world: &World, from: u8, to: u8) -> usize {
    world.net.sent.lock().get(&(id(from), id(to))).copied().unwrap_or_default()
}

/// The messages from one node to another, while the leader sends thirty to a voter.
async fn sent_during_thirty_heartbeats(world: &World, leader: u8, from: u8, to: u8) -> usize {
    let voter = world.voters(leader).into_iter().find(|voter| *voter != id(leader)).expect("it has others");
    world.net.sent.lock().clear();
    eventually(|| (sent(world, leader, voter.as_bytes()[0]) >= 30).then_some(())).await;
    sent(world, from, to)
}

/// So many nodes that have all promised to join the group, and its leader.
async fn crowd(nodes: u8) -> (World, u8) {
    let mut world = World::new(Some(nodes.into()));
    for number in 1..=nodes {
        world.start(number).await;
    }
    let learners = LEARNERS_MAX.min(usize::from(nodes) - 5);
    let status = world.until(1, |status| status.leader.is_some() && status.learners.len() == learners).await;
    (world, status.leader.expect("it is known").as_bytes()[0])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_outside_a_full_group_rarely_asks() {
    let (world, leader) = crowd(22).await;
    let status = world.status(leader);
    let is_outside =
        |number: &u8| !status.voters.iter().chain(&status.learners).any(|member| *member == id(*number));
    let outside = (1..=22).find(is_outside).expect("one is left");

    let asked = sent_during_thirty_heartbeats(&world, leader, outside, 1).await;
    assert!(asked <= 5, "it has asked the initiator {asked} times");
    assert_eq!(world.status(outside).role, "none");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_one_of_many_learners_gets_fewer_messages_and_catches_up_later() {
    let (world, leader) = crowd(10).await;
    let slow = world.status(leader).learners[0];
    world.net.late.lock().insert(slow);
    let written = world.propose(leader, 1).await.expect("committed").id.version;

    let messages = sent_during_thirty_heartbeats(&world, leader, leader, slow.as_bytes()[0]).await;
    assert!(messages <= 10, "it has been sent {messages}");

    world.net.late.lock().clear();
    world.applied(written).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_entry_adds_all_learners() {
    let (world, leader) = crowd(10).await;
    let written = world.propose(leader, 1).await.expect("committed").id.version;
    let changes = (1..written.index).filter_map(|index| world.logs[&leader].change(index));
    let memberships = changes.filter(|change| matches!(change, Change::Shields(_)));
    assert_eq!(memberships.count(), 2, "the first one has the voters");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_does_not_wait_for_the_commit_of_another_item() {
    let mut world = World::new(Some(3));
    // The leader keeps writing for this long without its followers.
    world.election = std::time::Duration::from_secs(5);
    for number in 1..=3 {
        world.start(number).await;
    }
    let leader = world.settled(3).await;
    world.propose(leader, 100).await.expect("committed");
    let last_index = || world.group(leader).0.running()?.metrics().last_log_index;
    let before = last_index().expect("it has a log");

    world.cut(&[leader], &[1, 2, 3]);
    for number in 1..=3 {
        let at = Hlc { ms: 1, count: 0, node: id(number) };
        let record =
            Record { kind: NODE.to_owned(), key: id(number).to_string(), at, value: Some(String::new()) };
        let change = Change::Record(record, None);
        let (group, proposal) =
            (world.group(leader), Proposal { key: number.into(), at_ms: 7, change, deadline_ms: 60_000 });
        tokio::spawn(async move { group.propose(proposal).await });
    }
    eventually(|| (last_index() >= Some(before + 3)).then_some(())).await;
}
