//! Copies from the cache of another region.

use std::sync::Arc;

use starling_proto::ring::Hop;
use tokio::sync::Semaphore;

use super::{
    fixture::{Fault, Setup, TestMesh, fetch, id, soon},
    origin::Page,
};

const SOURCE: usize = 0;
const TARGET: usize = 1;

async fn two_regions() -> TestMesh {
    let shields = vec![("eu", vec![SOURCE]), ("us", vec![TARGET])];
    let world = TestMesh::of(Setup { shields, ..Setup::at([("eu", "lon"), ("us", "nyc")]) }).await;
    world.origin.put("/a", Page::new("old"));
    world
}

async fn copy(world: &TestMesh) -> bool {
    let edge = &world.edges[TARGET];
    edge.wanted(fetch("/a", true).request).expect("it is served").copy(edge, id(SOURCE)).await.is_some()
}

#[tokio::test]
async fn a_copy_has_the_stamp_of_its_original_and_never_comes_from_the_origin() {
    let world = two_regions().await;
    assert!(!soon(copy(&world)).await);
    assert_eq!(world.origin.count("/a"), 0);
    soon(world.get(SOURCE, "/a")).await;
    // The purge of another object moves both logs past the original's stamp.
    world.purge(SOURCE, "/b").await;
    world.replicate(SOURCE, [TARGET]).await;
    assert!(soon(copy(&world)).await);
    let stamp = |node: usize| {
        let edge = &world.edges[node];
        Arc::clone(&edge.wanted(fetch("/a", true).request).unwrap().stored(edge).expect("it is stored").stamp)
    };
    assert_eq!(stamp(TARGET), stamp(SOURCE));
    assert_ne!(stamp(TARGET), world.stores[TARGET].stamp());
    assert_eq!(soon(world.get(TARGET, "/a")).await.whole(), "old");
    assert_eq!(world.origin.count("/a"), 1);
    let sent = world.net.peer_requests(SOURCE);
    assert!(sent.iter().all(|sent| sent.fetch.stored_only && sent.fetch.hop == Hop::Origin));
    world.close().await;
}

#[tokio::test]
async fn a_purge_removes_a_copy_that_is_on_its_way() {
    let world = two_regions().await;
    soon(world.get(SOURCE, "/a")).await;
    let latch = Arc::new(Semaphore::new(0));
    world.net.fail(SOURCE, Fault::Slow(Arc::clone(&latch)));
    // The copy begins first, and the source does not learn of the purge.
    let purge = async {
        world.origin.put("/a", Page::new("new").with("etag", "\"v2\""));
        world.purge(TARGET, "/a").await;
        assert_eq!(world.net.peer_requests(SOURCE).len(), 1);
        latch.add_permits(1);
    };
    let (is_copied, ()) = soon(async { tokio::join!(biased; copy(&world), purge) }).await;
    assert!(!is_copied && !world.is_stored(TARGET, "/a"));
    assert_eq!(soon(world.get(TARGET, "/a")).await.whole(), "new");
    world.close().await;
}
