//! The order of hits and misses on one thread.

use std::{io::Write, os::unix::net::UnixStream, sync::Arc, time::Duration};

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::task::{JoinSet, yield_now};

use super::fixture::TestMesh;
use crate::{Shared, turns::FLOOD_MISSES};

const MISSES: usize = 40;

fn flood(shared: &Arc<Shared>) {
    (0..FLOOD_MISSES).for_each(|_| shared.note_excess());
}

/// How many of a burst of misses take their step before a request that arrives during the first one.
async fn steps_before_a_hit(shared: &Arc<Shared>) -> usize {
    let (client, server) = UnixStream::pair().unwrap();
    server.set_nonblocking(true).unwrap();
    let (client, server) = (Arc::new(client), tokio::net::UnixStream::from_std(server).unwrap());
    let (order, mut tasks) = (Arc::new(Mutex::new(Vec::new())), JoinSet::new());
    let of_hit = Arc::clone(&order);
    tasks.spawn(async move {
        server.readable().await.unwrap();
        of_hit.lock().push("hit");
    });
    for number in 0..MISSES {
        let (order, client) = (Arc::clone(&order), Arc::clone(&client));
        tasks.spawn(shared.after_hits(Box::pin(async move {
            if number == 0 {
                (&*client).write_all(b"GET").unwrap();
            }
            order.lock().push("miss");
        })));
    }
    tasks.join_all().await;
    order.lock().iter().position(|step| *step == "hit").unwrap()
}

#[tokio::test]
async fn a_hit_waits_for_one_step_of_a_flood() {
    let world = TestMesh::new(1).await;
    let shared = &world.edges[0].0;
    tokio::time::pause();
    shared.note_excess();
    assert!(steps_before_a_hit(shared).await > 1, "one refusal is no flood");
    flood(shared);
    assert_eq!(steps_before_a_hit(shared).await, 1);
    tokio::time::advance(Duration::from_secs(1)).await;
    assert!(steps_before_a_hit(shared).await > 1, "the flood has ended");
}

#[tokio::test]
async fn a_miss_that_is_no_longer_polled_blocks_no_other() {
    let world = TestMesh::new(1).await;
    let shared = &world.edges[0].0;
    flood(shared);
    let mut stalled = shared.after_hits(Box::pin(async {}));
    assert!((&mut stalled).now_or_never().is_none());
    assert_eq!(shared.after_hits(Box::pin(shared.after_hits(Box::pin(async { 7 })))).await, 7);
}

#[tokio::test]
async fn overdue_steps_need_no_turn() {
    let world = TestMesh::new(1).await;
    let shared = &world.edges[0].0;
    tokio::time::pause();
    flood(shared);
    let mut steps: Vec<_> = (0..MISSES).map(|_| shared.after_hits(Box::pin(async {}))).collect();
    assert!(steps.iter_mut().all(|step| step.now_or_never().is_none()));
    tokio::time::advance(Duration::from_millis(10)).await;
    for _ in 0..MISSES / 4 {
        yield_now().await;
    }
    assert!(steps.iter_mut().all(|step| step.now_or_never().is_some()));
}
