//! Compares the fast path with the state machine.

use bytes::Bytes;
use http::HeaderMap;

use super::{
    fixture::{TestMesh, ask, content},
    origin::Page,
};
use crate::types::{Begun, Handler, Request, Scheme};

pub fn get(path: &str, fields: &[(&str, &str)]) -> Request {
    let (fields, peer) = (fields.iter().copied().collect(), ([192, 0, 2, 1], 5_000).into());
    Request::get(Scheme::Http, "shop.test".to_owned(), path.to_owned(), fields, peer)
}

/// Fields and body from the fast path, unless the request has to wait.
fn short(world: &TestMesh, path: &str, codings: Option<&str>) -> Option<(HeaderMap, Bytes)> {
    let fields = codings.map(|codings| ("accept-encoding", codings));
    let Begun::Answered(mut response) = world.edges[0].begin(get(path, fields.as_slice())) else {
        return None;
    };
    let whole = response.body.take_full().expect("a small body is in one piece");
    response.body.finish();
    Some((response.fields.to_map(), whole))
}

/// Fields and body from the state machine.
async fn long(world: &TestMesh, path: &str, codings: Option<&str>) -> (HeaderMap, Bytes) {
    let fields: Vec<_> = codings.map(|codings| ("accept-encoding", codings)).into_iter().collect();
    let got = ask(world.edges[0].clone(), http::Method::GET, path.to_owned(), &fields).await;
    (got.headers.clone(), got.whole().clone())
}

/// Each field must be as in the earlier answer or as in the later one. `Age` and the `ttl` of `Cache-Status` are both rounded
/// down, so they step a millisecond apart, and three answers in a row may all differ.
fn assert_is_between(before: &HeaderMap, between: &HeaderMap, after: &HeaderMap, case: &str) {
    for name in between.keys().chain(after.keys()) {
        let [before, between, after] =
            [before, between, after].map(|fields| Vec::from_iter(fields.get_all(name)));
        assert!(between == before || between == after, "{case}, {name}: {before:?}, {between:?}, {after:?}");
    }
}

/// Named pages, and whether they are hits.
pub fn pages() -> Vec<(&'static str, Page, bool)> {
    let text = |page: Page| page.with("content-type", "text/html; charset=utf-8");
    vec![
        ("plain", Page::new(content(900)), true),
        ("empty", Page::new(""), true),
        ("text", text(Page::new("a".repeat(2_000))), true),
        ("varies", text(Page::new("a".repeat(2_000))).with("vary", "Accept-Encoding"), true),
        ("by-language", Page::new("a").with("vary", "accept-language"), true),
        ("tagged", Page::new("a").with("surrogate-key", "a b").with("cache-tag", "c").with("age", "7"), true),
        ("cached-before", Page::new("a").with("cache-status", "other; hit"), true),
        ("via", Page::new("a").with("via", "1.1 other").with("x-more", "b, c"), true),
        ("stale", Page::new("a").with("cache-control", "max-age=0"), false),
        ("checked", Page::new("a").with("cache-control", "no-cache"), false),
        ("private", Page::new("a").with("cache-control", "private"), false),
        ("undated", Page::new("a").with("cache-control", "max-age=60, no-cache=\"date\""), true),
        ("gone", Page { status: "404 Not Found", ..Page::new("a") }, true),
    ]
}

#[tokio::test]
async fn both_paths_answer_alike() {
    let (world, pages) = (TestMesh::new(1).await, pages());
    for (name, page, _) in &pages {
        world.origin.put(&format!("/{name}"), page.clone());
    }
    for (name, _, is_short) in &pages {
        let path = format!("/{name}");
        assert!(short(&world, &path, None).is_none(), "nothing is stored");
        // With Brotli, the form would change at a moment of its own.
        for codings in [None, Some("gzip, deflate, zstd"), Some("identity"), Some("gzip;q=0")] {
            // The second request gets the object that the first created.
            long(&world, &path, codings).await;
            long(&world, &path, codings).await;
            // A body is small and in one piece when its record is on disk.
            world.stores[0].flush().await;
            let before = short(&world, &path, codings);
            let expected = long(&world, &path, codings).await;
            let after = short(&world, &path, codings);
            assert_eq!(after.is_some(), *is_short, "{name}, {codings:?}");
            if let Some(after) = &after {
                let (case, before) = (format!("{name}, {codings:?}"), before.as_ref().unwrap_or(after));
                assert_eq!(after.1, expected.1, "{case}");
                assert_is_between(&before.0, &expected.0, &after.0, &case);
            }
        }
    }
    world.purge(0, "/plain").await;
    assert!(short(&world, "/plain", None).is_none(), "it is purged");
    world.close().await;
}
