//! Private response fields never reach another visitor, on any node.

use http::Method;

use super::{
    fixture::{Fetched, TestMesh, key_of, soon},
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
        while world.edges[0].0.node.cache.waiting_requests() < 3 {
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
async fn a_crowd_costs_one_fetch_and_one_confirmation() {
    let world = TestMesh::new(3).await;
    let guessed =
        Page::new("file").with("cache-control", "").with("last-modified", "Mon, 01 Jan 2024 00:00:00 GMT");
    let cases = [
        ("/guessed", guessed.clone(), "_ga=1"),
        ("/guessed-for-members", guessed, "id=1"),
        ("/stated", Page::new("file"), "id=1"),
        ("/untagged", Page::new("file").with("etag", ""), "id=1"),
    ];
    for (path, file, cookie) in cases {
        let latch = std::sync::Arc::new(tokio::sync::Semaphore::new(0));
        world.origin.put(path, Page { before_head: Some(latch.clone()), ..file });
        let opens = async {
            world.until_asked(path, 1).await;
            while world.edges.iter().map(|edge| edge.0.node.cache.waiting_requests()).sum::<usize>() < 9 {
                tokio::task::yield_now().await;
            }
            latch.add_permits(100);
        };
        let fields = [("cookie", cookie)];
        let crowd = (0..9).map(|visitor| world.ask(visitor % 3, Method::GET, path, &fields));
        let (got, ()) = soon(async { tokio::join!(futures_util::future::join_all(crowd), opens) }).await;
        assert!(got.iter().all(|got| got.whole() == "file"), "{path}");
        let cookies: Vec<_> =
            world.origin.asked(path).iter().map(|asked| asked.fields.contains_key("cookie")).collect();
        assert_eq!(cookies, [true, false], "{path}");
    }
    world.close().await;
}

#[tokio::test]
async fn a_members_page_reaches_no_guest_at_any_node() {
    let world = TestMesh::new(3).await;
    for (name, etag) in [("tagged", "\"alice\""), ("untagged", "")] {
        for node in 0..3 {
            let path = &format!("/{name}-{node}");
            world.origin.put(path, Page::new("alice").with("etag", etag));
            assert_eq!(world.ask(node, Method::GET, path, &[("cookie", "id=1")]).await.whole(), "alice");
            let refusal = Page { status: "403 Forbidden", ..Page::new("no") };
            world.origin.put(path, refusal.with("etag", "").with("cache-control", ""));
            for guests_node in 0..3 {
                assert_eq!(world.get(guests_node, path).await.status, 403, "{path}");
            }
        }
    }
    world.close().await;
}

#[tokio::test]
async fn a_members_page_leaves_no_compressed_copy_that_another_page_could_take_for_its_own() {
    let world = TestMesh::new(1).await;
    world.origin.put("/a", Page::new("alice ".repeat(1_000)).with("content-type", "text/html"));
    let got = world.ask(0, Method::GET, "/a", &[("cookie", "id=1"), ("accept-encoding", "gzip")]).await;
    assert_eq!(got.field("content-encoding"), "gzip");
    assert_eq!(world.stores[0].peek(&key_of("/a")).expect("it is stored").objects.len(), 1);
    world.close().await;
}
