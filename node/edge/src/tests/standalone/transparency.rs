//! Responses that are not stored.

use starling_tests::{Received, Reply};

use super::{
    client::request,
    node::{get, get_with, site, site_with},
};

fn private(request: &Received) -> Reply {
    let status = if request.header("if-none-match") == Some("\"1\"") { 304 } else { 200 };
    Reply::new(status).header("cache-control", "private").header("etag", "\"1\"")
}

#[tokio::test(start_paused = true)]
async fn conditions_reach_the_origin_until_a_response_is_storable() {
    let (origin, node) = site(private).await;
    for expected in [1, 2, 3] {
        let response = get_with(&node, "/a", &[("if-none-match", "\"1\"")]).await.expect_status(304);
        assert!(response.cache_status().contains("detail=private"), "{}", response.cache_status());
        assert_eq!(origin.count("/a"), expected);
    }
    origin.answer(|request| Reply::file(request, "a".into(), "\"1\""));
    let mut hits = Vec::new();
    for _ in 0..3 {
        hits.push(get_with(&node, "/a", &[("if-none-match", "\"1\"")]).await.expect_status(304).is_hit());
    }
    assert_eq!(hits, [false, false, true]);
}

#[tokio::test(start_paused = true)]
async fn a_browsers_plain_request_is_never_repeated() {
    let (origin, node) = site(private).await;
    get_with(&node, "/once?token=1", &[("accept-encoding", "gzip, br"), ("cache-control", "max-age=0")])
        .await;
    assert_eq!(origin.total(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_signed_request_goes_out_once_and_as_it_was_signed() {
    let (origin, node) = site(private).await;
    let signed = [("authorization", "AWS4-HMAC-SHA256 Signature=1"), ("accept-encoding", "identity")];
    node.send(request("HEAD", "/a%7Eb", &signed)).await.expect_status(200);
    let [seen] = &origin.requests()[..] else { panic!("{} requests", origin.total()) };
    assert_eq!(
        (&*seen.method, &*seen.target, seen.header("accept-encoding")),
        ("HEAD", "/a%7Eb", Some("identity"))
    );
}

#[tokio::test(start_paused = true)]
async fn a_response_to_an_unkeyed_parameter_is_not_stored() {
    let (_origin, node) =
        site_with("key.query_deny = [\"utm\"]", |request| match request.target.contains("utm") {
            true => Reply::cacheable("poison"),
            false => Reply::new(200).header("cache-control", "no-store").body("plain"),
        })
        .await;
    for _ in 0..3 {
        assert_eq!(get(&node, "/a?utm=1").await.text(), "poison");
        assert_eq!(get(&node, "/a").await.text(), "plain");
    }
}

#[tokio::test(start_paused = true)]
async fn the_origin_gets_back_its_own_entity_tags() {
    for own in ["\"1\"", "W/\"1\""] {
        let (_origin, node) = site(move |request| {
            let status = match (request.header("if-match"), request.header("if-none-match")) {
                (Some(tag), _) if tag != own => 412,
                (_, Some(tag)) if tag == own => 304,
                _ => 200,
            };
            let page = Reply::new(status).header("cache-control", "private").header("etag", own);
            if status == 200 {
                page.header("content-type", "text/html").body("x".repeat(2_000))
            } else {
                page
            }
        })
        .await;
        let page = get_with(&node, "/a", &[("accept-encoding", "gzip")]).await;
        assert_eq!(page.header("content-encoding"), Some("gzip"));
        let tag = page.header("etag").expect("it has a tag");
        let same = get_with(&node, "/a", &[("if-none-match", tag)]).await.expect_status(304);
        assert_eq!(same.header("etag"), Some(tag));
        node.send(request("PUT", "/a", &[("if-match", tag)]).body("new")).await.expect_status(200);
    }
}

#[tokio::test(start_paused = true)]
async fn a_file_that_is_asked_for_by_its_exact_range_gets_stored() {
    let (origin, node) = site(|request| Reply::file(request, "0123456789".into(), "\"1\"")).await;
    for (target, range, fetches) in [("/exact", "bytes=0-9", 2), ("/open", "bytes=0-", 1)] {
        for _ in 0..4 {
            assert_eq!(
                get_with(&node, target, &[("range", range)]).await.expect_status(206).text(),
                "0123456789"
            );
        }
        assert_eq!(origin.count(target), fetches, "{range}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_range_of_an_unstored_page_is_not_fetched_again_to_be_rewritten() {
    let (origin, node) = site_with("html.lazy_images = true", |request| {
        Reply::file(request, "<p>done</p>".into(), "\"1\"")
            .header("content-type", "text/html")
            .header("cache-control", "no-store")
    })
    .await;
    for (range, text, total) in [("bytes=3-6", "done", 1), ("bytes=0-", "<p>done</p>", 2)] {
        let response = get_with(&node, "/once", &[("range", range)]).await;
        assert_eq!((&*response.text(), origin.total()), (text, total));
    }
}
