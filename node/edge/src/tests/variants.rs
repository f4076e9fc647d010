//! Clients that the origin cannot distinguish share a variant.

use std::sync::Arc;

use futures_util::future::join_all;
use http::{HeaderName, Method};
use tokio::sync::Semaphore;

use super::{
    fixture::{Setup, TestMesh, soon},
    origin::Page,
};
use starling_service::settings::HeaderEdit;

/// Regression: a page was fetched and stored once per browser family.
#[tokio::test]
async fn all_browsers_share_a_page_that_varies_by_coding() {
    let world = TestMesh::new(2).await;
    let path = world.path_of("page", 0);
    world.origin.put(&path, Page::new("page").with("vary", "Accept-Encoding"));
    let browsers = ["gzip, deflate, br, zstd", "gzip, deflate, br", "br, gzip", "gzip,deflate", "gzip", "*"];
    for node in [0, 1] {
        for accepted in browsers {
            world.ask(node, Method::GET, &path, &[("accept-encoding", accepted)]).await;
        }
    }
    let asked = world.origin.asked(&path);
    assert_eq!((asked.len(), asked[0].fields["accept-encoding"].as_str()), (1, "gzip"));
    for accepted in ["identity", "br", "gzip;q=0"] {
        world.ask(0, Method::GET, &path, &[("accept-encoding", accepted)]).await;
    }
    let asked = world.origin.asked(&path);
    assert_eq!((asked.len(), asked[1].fields.contains_key("accept-encoding")), (2, false));
    world.close().await;
}

/// Regression: fields removed by header edits still selected variants or prevented storing.
#[tokio::test]
async fn a_field_that_the_origin_never_sees_selects_nothing() {
    for (name, vary) in [
        ("cookie", "Accept-Encoding, Cookie"),
        ("user-agent", "User-Agent"),
        ("authorization", "Accept-Encoding"),
    ] {
        let mut setup = Setup::at([("eu", "lon"), ("eu", "lon")]);
        setup.service = |service| {
            let names = ["cookie", "user-agent", "authorization"];
            service.request_headers =
                names.map(|name| HeaderEdit::Remove(HeaderName::from_static(name))).to_vec();
        };
        let world = TestMesh::of(setup).await;
        let path = world.path_of("page", 0);
        world.origin.put(&path, Page::new("page").with("vary", vary));
        for (node, value) in [(1, "first"), (0, "second"), (1, "third")] {
            assert_eq!(world.ask(node, Method::GET, &path, &[(name, value)]).await.whole(), "page");
        }
        assert_eq!(world.origin.count(&path), 1, "{name}");
        world.close().await;
    }
}

#[tokio::test]
async fn a_private_variant_does_not_end_the_collapsing_of_another() {
    let world = TestMesh::new(1).await;
    let (page, latch) = (Page::new("post").with("vary", "Accept"), Arc::new(Semaphore::new(0)));
    world.origin.put("/a", page.clone().with("cache-control", "private"));
    world.ask(0, Method::GET, "/a", &[("accept", "text/html")]).await;
    world.origin.put("/a", Page { before_head: Some(latch.clone()), ..page });
    let crowd = join_all((0..9).map(|_| world.ask(0, Method::GET, "/a", &[("accept", "application/json")])));
    let opens = async {
        while world.edges[0].0.node.cache.waiting_requests() < 9 {
            tokio::task::yield_now().await;
        }
        latch.add_permits(9);
    };
    soon(async { tokio::join!(crowd, opens) }).await;
    assert_eq!(world.origin.count("/a"), 2);
    world.close().await;
}

#[tokio::test]
async fn the_long_polls_of_several_users_run_at_once() {
    let (world, latch) = (TestMesh::new(2).await, Arc::new(Semaphore::new(0)));
    let page = Page::new("news").with("cache-control", "no-store");
    world.origin.put("/poll", Page { before_head: Some(latch.clone()), ..page });
    let users = ["a", "b", "c", "d"].map(|user| [("authorization", user)]);
    let polls =
        join_all(users.iter().enumerate().map(|(at, user)| world.ask(at % 2, Method::GET, "/poll", user)));
    let opens = async {
        world.until_asked("/poll", 4).await;
        latch.add_permits(4);
    };
    soon(async { tokio::join!(polls, opens) }).await;
    world.close().await;
}
