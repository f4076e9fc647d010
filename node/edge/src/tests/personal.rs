//! Private response fields never reach another visitor, on any node.

use http::Method;

use super::{
    fixture::{Fetched, TestMesh, soon},
    origin::Page,
};

/// A public page that sets this cookie.
fn page(cookie: &str) -> Page {
    Page::new("page").with("cache-control", "public, max-age=60").with("set-cookie", cookie)
}

#[tokio::test]
async fn a_cookie_goes_to_whose_request_brought_it() {
    let world = TestMesh::new(2).await;
    for control in ["public, max-age=60", "max-age=60, private=\"set-cookie\"", "no-cache=\"set-cookie\""] {
        for node in [0, 1] {
            let path = world.path_of(&format!("{node}-{}", control.len()), 0);
            world.origin.put(&path, page("sid=alice").with("cache-control", control));
            let alice = world.get(node, &path).await;
            assert_eq!(
                (alice.whole().as_ref(), alice.field("set-cookie")),
                (&b"page"[..], "sid=alice"),
                "{control}"
            );
            world.origin.put(&path, page("").with("cache-control", control));
            for bob in [world.get(node, &path).await, world.get(1 - node, &path).await] {
                assert_eq!((bob.whole().as_ref(), bob.field("set-cookie")), (&b"page"[..], ""), "{control}");
            }
        }
    }
    world.close().await;
}

/// Regression: a session cookie on a 304 was stored and sent to the next visitor.
#[tokio::test]
async fn a_cookie_of_a_304_goes_to_whose_request_brought_it() {
    let world = TestMesh::new(2).await;
    let path = world.path_of("page", 0);
    let put = |cookie| world.origin.put(&path, page(cookie).with("cache-control", "public, max-age=0"));
    put("");
    world.get(0, &path).await;
    for node in [0, 1] {
        for cookie in ["sid=1", "", "sid=2", ""] {
            put(cookie);
            let got = world.get(node, &path).await;
            assert_eq!(got.field("set-cookie"), cookie, "{:?}", got.hops());
        }
        put("sid=3");
        let unchanged = world.ask(node, Method::GET, &path, &[("if-none-match", "\"v1\"")]).await;
        assert_eq!((unchanged.status.as_u16(), unchanged.field("set-cookie")), (304, "sid=3"));
    }
    let asked = world.origin.asked(&path);
    assert!(asked[1..].iter().all(|asked| asked.fields.contains_key("if-none-match")), "all were validated");
    world.close().await;
}

#[tokio::test]
async fn a_collapsed_request_gets_the_response_without_the_cookie() {
    let world = TestMesh::new(1).await;
    let latch = std::sync::Arc::new(tokio::sync::Semaphore::new(0));
    let gated = Page { before_head: Some(latch.clone()), ..page("sid=alice") };
    world.origin.put("/page", gated);
    let opens = async {
        while world.edges[0].0.fills.waiting() < 3 {
            tokio::task::yield_now().await;
        }
        latch.add_permits(1);
    };
    let visitors =
        async { tokio::join!(world.get(0, "/page"), world.get(0, "/page"), world.get(0, "/page")) };
    let ((a, b, c), ()) = soon(async { tokio::join!(visitors, opens) }).await;
    let has_cookie = |got: &&Fetched| got.field("set-cookie") == "sid=alice";
    assert_eq!([a, b, c].iter().filter(has_cookie).count(), 1);
    assert_eq!(world.origin.count("/page"), 1);
    world.close().await;
}

#[tokio::test]
async fn a_crowd_with_cookies_shares_only_the_fetch_without_them() {
    let world = TestMesh::new(3).await;
    let file = |body| {
        Page::new(body).with("cache-control", "").with("last-modified", "Mon, 01 Jan 2024 00:00:00 GMT")
    };
    let latch = std::sync::Arc::new(tokio::sync::Semaphore::new(0));
    world.origin.put("/a", Page { before_head: Some(latch.clone()), ..file("alice") });
    let opens = async {
        world.until_asked("/a", 1).await;
        while world.edges.iter().map(|edge| edge.0.fills.waiting()).sum::<usize>() < 9 {
            tokio::task::yield_now().await;
        }
        world.origin.put("/a", file("guest"));
        latch.add_permits(1);
    };
    let crowd = (0..9).map(|visitor| world.ask(visitor % 3, Method::GET, "/a", &[("cookie", "id=1")]));
    let (got, ()) = soon(async { tokio::join!(futures_util::future::join_all(crowd), opens) }).await;
    assert_eq!(got.iter().filter(|got| got.whole() == "alice").count(), 1);
    let cookies: Vec<_> =
        world.origin.asked("/a").iter().map(|asked| asked.fields.contains_key("cookie")).collect();
    assert_eq!(cookies, [true, false]);
    world.close().await;
}
