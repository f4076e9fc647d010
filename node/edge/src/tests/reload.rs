//! Visitors who press the reload button.

use std::sync::Arc;

use tokio::sync::Semaphore;

use super::{
    fixture::{Setup, TestMesh, soon},
    origin::Page,
};
use http::Method;

const RELOADS: [(&str, &str); 3] =
    [("cache-control", "no-cache"), ("cache-control", "max-age=0"), ("pragma", "no-cache")];

/// Regression: any client could bypass the cache with one field.
#[tokio::test]
async fn a_reload_is_a_hit() {
    let world = TestMesh::new(2).await;
    let path = world.path_of("page", 0);
    world.origin.put(&path, Page::new("page"));
    for node in [0, 1] {
        for reload in RELOADS {
            assert_eq!(world.ask(node, Method::GET, &path, &[reload]).await.whole(), "page");
        }
    }
    let asked = world.origin.asked(&path);
    assert_eq!(asked.len(), 1);
    assert!(
        !asked[0].fields.contains_key("cache-control"),
        "a cache behind this one is not turned off either"
    );
    world.close().await;
}

#[tokio::test]
async fn where_reloads_are_obeyed_those_of_one_moment_are_one_request() {
    let mut setup = Setup::at([("eu", "lon")]);
    setup.service = |service| service.policy.honour_request_directives = true;
    let world = TestMesh::of(setup).await;
    world.origin.put("/page", Page::new("old"));
    world.get(0, "/page").await;
    let latch = Arc::new(Semaphore::new(0));
    let new = Page::new("new").with("etag", "\"v2\"");
    world.origin.put("/page", Page { before_head: Some(latch.clone()), ..new });
    let reload = |number: usize| world.ask(0, Method::GET, "/page", &RELOADS[number..][..1]);
    let opens = async {
        while world.edges[0].0.node.cache.waiting_requests() < 3 {
            tokio::task::yield_now().await;
        }
        latch.add_permits(3);
    };
    let (a, b, c, ()) = soon(async { tokio::join!(reload(0), reload(1), reload(2), opens) }).await;
    assert!([a, b, c].iter().all(|got| got.whole() == "new"));
    assert_eq!(world.origin.count("/page"), 2);
    world.close().await;
}
