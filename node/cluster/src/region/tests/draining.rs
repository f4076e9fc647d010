//! Tests of the drain of a region's only voter.

use futures_util::future::join_all;

use super::world::{World, eventually, id};

/// Returns a region of two, its voter and its learner.
async fn pair() -> (World, u8, u8) {
    let mut world = World::new(Some(2));
    world.start(1).await;
    world.start(2).await;
    let voter = world.settled(1).await;
    (world, voter, 3 - voter)
}

async fn takes_over(world: &World, successor: u8) {
    world.until(successor, |status| status.role == "leader" && status.voters == [id(successor)]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_completes_whichever_entry_its_leader_fails_to_send() {
    // One entry promotes the successor, one begins its term, and one demotes the former voter.
    let cases = (0..3).map(async |entries_sent| {
        let (mut world, voter, learner) = pair().await;
        let before = world.propose(voter, 1).await.expect("committed").id.version;
        world.applied(before).await;
        *world.net.breaks_at.lock() = Some(before.index + entries_sent);
        world.drain(voter);
        eventually(|| world.net.breaks_at.lock().is_none().then_some(())).await;
        for number in [voter, learner] {
            world.kill(number).await;
            world.start(number).await;
        }
        world.mend();
        takes_over(&world, learner).await;
        let after = world.propose(learner, 2).await.expect("committed").id.version;
        world.holds(&[(1, before), (2, after)]).await;
    });
    join_all(cases).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_completes_while_entries_are_always_on_their_way() {
    let (mut world, voter, learner) = pair().await;
    world.net.narrow.lock().insert(id(learner), 50);
    world.drain(voter);
    let writers = (1..=8).map(async |writer: u128| {
        let mut committed = Vec::new();
        for key in (writer << 32..).take_while(|_| world.status(learner).voters != [id(learner)]) {
            let version = world.propose(voter, key).await.expect("committed").id.version;
            // A learner that falls far behind is no successor.
            eventually(|| (world.logs[&learner].reached().index + 16 >= version.index).then_some(())).await;
            committed.push((key, version));
        }
        committed
    });
    let (committed, ()) = tokio::join!(join_all(writers), takes_over(&world, learner));
    world.holds(&committed.concat()).await;
}
