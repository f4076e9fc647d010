//! Copies from the cache of another region.

use std::sync::Arc;

use http::Method;
use starling_proto::ring::Hop;
use tokio::sync::Semaphore;

use super::{
    fixture::{Fault, Setup, TestMesh, fetch, id, soon},
    origin::Page,
};
use crate::Wanted;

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

fn wanted(world: &TestMesh, path: &str, fields: &[(&str, &str)]) -> Option<Wanted> {
    let mut request = fetch(path, true).request;
    request
        .headers
        .extend(fields.iter().map(|(name, value)| ((*name).to_owned(), value.as_bytes().to_vec().into())));
    world.edges[0].wanted_by_peer(request, None)
}

#[tokio::test]
async fn a_prefetch_has_only_the_cookies_of_the_key_and_an_offer_has_no_address() {
    let setup = Setup::at([("eu", "lon")]);
    let world =
        TestMesh::of(Setup { service: |service| service.key.cookies = vec!["lang".to_owned()], ..setup })
            .await;
    let edge = &world.edges[0];
    let fields = [("cookie", "sid=alice; lang=de"), ("x-real-ip", "192.0.2.1"), ("starling-function", "1")];
    world.origin.put("/a", Page::new("a"));
    world.origin.put("/varies", Page::new("a").with("vary", "cookie"));
    // The second request confirms the response to the session.
    for _ in 0..2 {
        soon(world.ask(0, Method::GET, "/a", &fields)).await;
    }
    soon(world.ask(0, Method::GET, "/varies", &[("cookie", "lang=de")])).await;
    assert!(wanted(&world, "/varies", &fields).unwrap().stored(edge).is_none(), "it is another variant");
    assert!(wanted(&world, "/a", &[("x-api-key", "1")]).is_none());
    let long = format!("consent={}", "x".repeat(9_000));
    assert!(wanted(&world, "/a", &[("x-playback-session-id", "1"), ("cookie", &long)]).is_some());
    assert!(!wanted(&world, "/a", &fields).unwrap().may_refresh, "the function may need the cookie");

    let example = wanted(&world, "/a", &fields).unwrap();
    let offered =
        example.for_peers(&example.stored(edge).expect("it has the same key")).0.into_parts().unwrap();
    assert!(offered.client.ip().is_unspecified());
    assert_eq!(offered.headers["cookie"], "lang=de");
    assert!(!offered.headers.contains_key("x-real-ip") && !offered.headers.contains_key("starling-function"));
    world.close().await;
}

#[tokio::test]
async fn a_refresh_that_falls_back_to_the_stored_response_has_failed() {
    let world = TestMesh::new(1).await;
    world.origin.put("/a", Page::new("a").with("cache-control", "max-age=60, stale-if-error=60"));
    soon(world.get(0, "/a")).await;
    world.origin.put("/a", Page::broken());
    let (edge, example) = (&world.edges[0], wanted(&world, "/a", &[("cookie", "sid=alice")]).unwrap());
    assert!(example.may_refresh && !soon(example.refresh(edge, example.stored(edge).unwrap())).await);
    assert!(world.origin.count("/a") > 1);
    assert!(world.origin.asked("/a").iter().all(|asked| !asked.fields.contains_key("cookie")));
    world.close().await;
}
