//! Tests of interrupted membership changes and of promises.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use openraft::{ChangeMembers, EntryPayload, RaftSnapshotBuilder, storage::RaftStateMachine};
use starling_proto::{
    NodeId,
    purge::Change,
    wire::{Call, Reply},
};

use super::{
    super::{
        Log, codec,
        disk::Disk,
        machine::Machine,
        types::{Append, Entry, LeaderId, LogId, MemberInfo, Members, Membership, SnapshotMeta, Vote},
        wire::{Appended, Request, Response},
    },
    world::{Logs, Memory, World, eventually, id, region},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_voters_that_nobody_finished_is_finished_by_the_leader() {
    let world = World::formed(&[1, 2, 3, 4, 5]).await;
    loop {
        let leader = world.settled(5).await;
        let others: Vec<u8> = (1..=5).filter(|number| *number != leader).collect();
        let Some(running) = world.group(leader).0.running() else { continue };
        // The union of old and new voters is the desired set, so nothing else triggers a change.
        let mut fewer: BTreeSet<NodeId> = others.iter().take(2).map(|number| id(*number)).collect();
        fewer.insert(id(leader));
        world.cut(&[leader], &others);
        let raft = running.raft.clone();
        let change = tokio::spawn(async move {
            raft.change_membership(ChangeMembers::ReplaceAllVoters(fewer), true).await
        });
        let joint = eventually(|| {
            let config = running.metrics().membership_config;
            let is_joint = config.membership().get_joint_config().len() == 2;
            if is_joint { config.log_id().map(Some) } else { change.is_finished().then_some(None) }
        })
        .await;
        // The initiator disappears after the joint step.
        change.abort();
        let _ = change.await;
        world.mend();
        let Some(joint) = joint else { continue };
        let log = &world.logs[&leader];
        eventually(|| (log.reached().index > joint.index).then_some(())).await;
        let shields = |change: &Change| match change {
            Change::Shields(shields) => shields.0.len(),
            _ => 0,
        };
        if log.change(joint.index + 1).is_none_or(|change| shields(&change) != 3) {
            // Another leader came before the first half was committed.
            continue;
        }
        eventually(|| {
            let running = world.nodes.keys().filter_map(|number| world.group(*number).0.running());
            let mut configs = running.map(|running| running.metrics().membership_config);
            let is_done = configs.all(|config| {
                config.membership().get_joint_config().len() == 1 && config.log_id().as_ref() > Some(&joint)
            });
            is_done.then_some(())
        })
        .await;
        world.settled(5).await;
        return;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_is_formed_later_than_all_that_was_ever_promised() {
    let far = 1 << 50;
    let mut world = World::new(Some(3));
    world.start(1).await;
    world.start(2).await;
    let ask = |epoch| {
        let promise = starling_proto::group::Promise { by: id(1), epoch, set: vec![id(1), id(2)] };
        Call::Group(Bytes::from(codec::encode(&Request::Promise(promise)).expect("encoded")))
    };
    let two = world.group(2);
    eventually(|| two.0.running().map(drop)).await;
    let told = |reply| match reply {
        Reply::Group(bytes) => codec::decode::<Response>(&bytes).expect("decoded"),
        other => panic!("{other:?}"),
    };
    assert!(matches!(told(two.answer(id(1), ask(far)).await), Response::Yes));
    // The initiator reports that it has given up.
    let running = two.0.running().expect("it runs");
    loop {
        if running.held_promise.lock().await.is_none() {
            break;
        }
        tokio::task::yield_now().await;
    }
    assert!(matches!(told(two.answer(id(1), ask(far)).await), Response::No(_)));
    drop((running, two));
    for number in [1, 2] {
        world.kill(number).await;
    }
    world.expect = Some(2);
    for number in [1, 2] {
        world.start(number).await;
    }
    assert!(world.until(1, |status| status.epoch > 0).await.epoch > far);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_reaches_no_peer_forms_no_group_alone_unless_configured_to() {
    let mut world = World::new(None);
    world.start(1).await;
    let waits = world.until(1, |status| status.problem.is_some()).await;
    assert!(waits.problem.is_some_and(|why| why.contains("region_expect = 1")));
    world.start(2).await;
    world.settled(1).await;
    assert_eq!(world.status(1).problem, None);

    let mut alone = World::new(Some(1));
    alone.start(1).await;
    alone.settled(1).await;
}

#[tokio::test]
async fn a_snapshot_that_was_installed_is_not_replaced_by_an_older_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let log: Arc<dyn Log> = Arc::new(Logs(Arc::new(Memory::default())));
    let base = codec::encode(&log.catalog().base(&super::world::region())).expect("encoded");
    let disk = Arc::new(Disk::open(dir.path()).expect("opened"));
    let mut machine = Machine::open(disk, log, region()).expect("opened");
    let meta = |index| {
        let last = LogId { leader_id: LeaderId { term: 1, node_id: id(1) }, index };
        let member_infos = [(id(1), MemberInfo { group_id: 1, epoch: 1, ..MemberInfo::default() })];
        let members = Membership::new(vec![BTreeSet::from([id(1)])], BTreeMap::from(member_infos))
            .expect("its voter is a member");
        SnapshotMeta { last_log_id: Some(last), last_membership: Members::new(Some(last), members) }
    };
    machine.install_snapshot(&meta(5), base.clone()).await.expect("installed");
    let mut builder = machine.get_snapshot_builder().await;
    machine.install_snapshot(&meta(9), base.clone()).await.expect("installed");
    let built = builder.build_snapshot().await.expect("built");
    assert_eq!(built.meta, meta(9));
    let kept = machine.get_current_snapshot().await.expect("read").expect("kept");
    assert_eq!(kept.meta, meta(9));
}

/// Regression: a destroyed machine stayed a voter, so the other two could tolerate no failure.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_voter_is_removed_when_an_operator_declares_it_lost() {
    let mut world = World::formed(&[1, 2, 3]).await;
    let leader = world.settled(3).await;
    let [gone, other] = [1, 2, 3].into_iter().filter(|n| *n != leader).collect::<Vec<_>>()[..] else {
        unreachable!("three nodes");
    };
    let refused = world.group(other).release(id(gone), std::time::Duration::from_millis(200)).await;
    assert!(refused.expect_err("it is there").contains("the node is there"));
    world.kill(gone).await;
    world.set_status(gone, starling_proto::members::Status::Dead);
    world.group(other).release(id(gone), std::time::Duration::from_secs(60)).await.expect("released");
    world.settled(1).await;
    assert!(!world.status(other).learners.contains(&id(gone)));
    // It may come back nevertheless.
    world.start(gone).await;
    world.settled(3).await;
}

#[tokio::test]
async fn a_node_without_a_group_takes_the_entries_of_only_one_of_two() {
    let mut world = World::new(Some(9));
    for number in 1..=3 {
        world.start(number).await;
    }
    let empty = world.group(3);
    eventually(|| empty.0.running().map(drop)).await;

    let is_taken = async |leader: u8| {
        let (node, group_id) = (id(leader), u64::from(leader));
        let info = MemberInfo { group_id, epoch: group_id, ..MemberInfo::default() };
        let membership =
            Membership::new(vec![[node].into()], BTreeMap::from([(node, info)])).expect("it is valid");
        let log_id = LogId::new(LeaderId { term: 1, node_id: node }, 0);
        let entries = vec![Entry { log_id, payload: EntryPayload::Membership(membership) }];
        let append =
            Append { vote: Vote::new_committed(1, node), prev_log_id: None, entries, leader_commit: None };
        let call = Call::Group(codec::encode(&Request::Append(group_id, append)).expect("encoded").into());
        let Reply::Group(bytes) = empty.answer(node, call).await else { panic!("it answers") };
        matches!(codec::decode(&bytes), Ok(Response::Append(Appended::Success)))
    };
    assert_eq!(tokio::join!(biased; is_taken(1), is_taken(2)), (true, false));
}
