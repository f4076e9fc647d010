//! Storing and reuse (RFC 9111 sections 3 and 4), and how responses report it.

use starling_tests::Reply;

use super::{
    client::request,
    node::{get, get_with, site},
};

#[tokio::test(start_paused = true)]
async fn a_miss_is_stored_and_the_next_is_a_hit() {
    let (origin, node) = site(|_| Reply::cacheable("hello")).await;
    let miss = get(&node, "/a").await.expect_status(200);
    assert!(!miss.is_hit(), "{}", miss.cache_status());
    assert!(miss.cache_status().contains("fwd=uri-miss"), "{}", miss.cache_status());
    assert!(miss.cache_status().contains("stored"), "{}", miss.cache_status());
    let hit = get(&node, "/a").await.expect_status(200);
    assert!(hit.is_hit(), "{}", hit.cache_status());
    assert!(hit.cache_status().contains("ttl="), "{}", hit.cache_status());
    assert!(hit.header("age").is_some(), "a response from the cache has an Age (RFC 9111 section 5.1)");
    assert_eq!(hit.text(), "hello");
    assert_eq!(origin.count("/a"), 1);
}

#[tokio::test(start_paused = true)]
async fn an_unsafe_method_invalidates_what_it_may_have_changed() {
    let (origin, node) = site(|request| match request.method.as_str() {
        "POST" => Reply::new(201).header("location", "/list?page=1").body("made"),
        _ => Reply::cacheable("listed"),
    })
    .await;
    for target in ["/list", "/list?page=1"] {
        get(&node, target).await;
        assert!(get(&node, target).await.is_hit());
    }
    let post = request("POST", "/list", &[]).body("new entry");
    node.send(post).await.expect_status(201);
    assert_eq!(origin.last("/list").map(|request| request.body), Some("new entry".into()));
    for target in ["/list", "/list?page=1"] {
        let after = get(&node, target).await;
        assert!(!after.is_hit(), "{target}: RFC 9111 section 4.4: {}", after.cache_status());
    }
}

#[tokio::test(start_paused = true)]
async fn only_if_cached_never_asks_the_origin() {
    let (origin, node) = site(|_| Reply::cacheable("x")).await;
    get_with(&node, "/a", &[("cache-control", "only-if-cached")]).await.expect_status(504);
    assert_eq!(origin.total(), 0);
    get(&node, "/a").await;
    let hit = get_with(&node, "/a", &[("cache-control", "only-if-cached")]).await.expect_status(200);
    assert!(hit.is_hit());
    assert_eq!(origin.total(), 1);
}
