//! Hits through the owner. Node 0 owns every path, and node 1 asks it.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use http::{HeaderMap, Method};
use starling_proto::purge::Selector;
use tokio::sync::Semaphore;

use super::{
    fast_path::{pages, plain},
    fixture::{Fault, TestMesh, content, soon},
    origin::Page,
};
use crate::types::Handler;

/// A mesh whose requests wait for a slow owner.
async fn patient_mesh() -> TestMesh {
    let hour = Duration::from_secs(3_600);
    TestMesh::with(2, |mesh| (mesh.hedge_min, mesh.hedge_max) = (hour, hour)).await
}

async fn at_owner(world: &TestMesh, name: &str, page: Page) -> String {
    let path = world.path_of(name, 0);
    world.origin.put(&path, page);
    world.get(0, &path).await;
    world.stores[0].flush().await;
    path
}

async fn look_up(world: &TestMesh, path: &str) -> Option<(HeaderMap, Bytes)> {
    let mut fields = HeaderMap::new();
    let mut body = soon(world.edges[1].tiered_path(&plain(path, None), &mut fields)).await?;
    Some((fields, body.take_full().expect("the body is whole")))
}

/// Removes the values that change every second, and returns the sum of age and TTL.
fn take_lifetime(fields: &mut HeaderMap) -> u64 {
    let mut take = |name| fields.remove(name).unwrap().to_str().unwrap().to_owned();
    let (age, status) = (take("age"), take("cache-status"));
    let (members, ttls): (Vec<_>, Vec<_>) =
        status.split(", ").map(|hop| hop.split_once("ttl=").unwrap()).unzip();
    fields.insert("cache-status", members.concat().try_into().unwrap());
    age.parse::<u64>().unwrap() + ttls[1].parse::<u64>().unwrap()
}

#[tokio::test]
async fn a_lookup_answers_as_a_fetch_does() {
    let world = patient_mesh().await;
    for (name, page, is_plain) in pages() {
        let path = at_owner(&world, name, page).await;
        let found = look_up(&world, &path).await;
        assert_eq!(found.is_some(), is_plain, "{name}");
        let Some((mut fields, body)) = found else { continue };
        let mut fetched = world.get(1, &path).await;
        assert!(take_lifetime(&mut fields).abs_diff(take_lifetime(&mut fetched.headers)) <= 1, "{name}");
        assert_eq!((&fields, &body), (&fetched.headers, fetched.whole()), "{name}");
        assert_eq!(look_up(&world, &path).await, None, "the third request for {name} fetches a copy");
    }
    assert_eq!(world.edges[1].counters().in_flight.get(), 0);
    world.close().await;
}

#[tokio::test]
async fn concurrent_lookups_share_a_call_that_has_each_key_once() {
    let (world, mut paths) = (patient_mesh().await, Vec::new());
    for number in 0..20 {
        paths.push(at_owner(&world, &format!("p{number}"), Page::new(content(3_900 + number))).await);
        // The disk would spread the requests over time.
        world.stores[1].load(&super::fixture::key_of(&paths[number])).await;
    }
    let mut found = join_all(paths.iter().chain(&paths[..1]).map(|path| look_up(&world, path))).await;
    assert_eq!(found.pop(), Some(None));
    for (number, found) in found.into_iter().enumerate() {
        assert_eq!(found.expect("the owner has it").1, content(3_900 + number));
    }
    assert_eq!(*world.net.batches.lock(), [20]);
    world.close().await;
}

#[tokio::test]
async fn a_purge_that_overtakes_the_reply_discards_it() {
    let world = patient_mesh().await;
    let path = at_owner(&world, "a", Page::new("old").with("surrogate-key", "news")).await;
    let latch = Arc::new(Semaphore::new(0));
    world.net.fail(0, Fault::Slow(Arc::clone(&latch)));
    let (found, ()) = tokio::join!(
        look_up(&world, &path),
        soon(async {
            while world.net.batches.lock().is_empty() {
                tokio::task::yield_now().await;
            }
            world.purge_by(1, Selector::Tag("news".to_owned())).await;
            latch.add_permits(1);
        })
    );
    assert_eq!((found, world.edges[0].counters().peers.hits.get()), (None, 1));
    world.close().await;
}

#[tokio::test]
async fn an_owner_that_is_behind_or_outdated_is_not_used() {
    let world = patient_mesh().await;
    let path = at_owner(&world, "a", Page::new("a")).await;
    world.purge(1, "/another").await;
    assert_eq!(look_up(&world, &path).await, None);
    world.replicate(1, [0]).await;
    assert!(look_up(&world, &path).await.is_some());

    let path = at_owner(&world, "b", Page::new("old")).await;
    world.ask(1, Method::POST, &path, &[]).await;
    assert_eq!(look_up(&world, &path).await, None);
    world.close().await;
}

#[tokio::test]
async fn requests_do_not_wait_for_a_dead_or_silent_owner() {
    let latch = Arc::new(Semaphore::new(0));
    for fault in [Fault::Gone, Fault::Slow(Arc::clone(&latch))] {
        let (world, is_slow) = (TestMesh::new(2).await, matches!(fault, Fault::Slow(_)));
        let path = at_owner(&world, "a", Page::new("a")).await;
        world.net.fail(0, fault);
        assert_eq!((look_up(&world, &path).await, look_up(&world, &path).await), (None, None));
        latch.add_permits(is_slow.into());
        world.close().await;
    }
}
