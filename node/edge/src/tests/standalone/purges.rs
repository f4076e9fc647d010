//! Soft purges, purges by origins and clients, and that purged content never returns (promise P1).

use starling_proto::purge::Mode;
use starling_tests::{Latch, Reply};

use super::{
    client::request,
    node::{get, site, site_with},
};

/// RFC 9875: the response to an unsafe method names the groups to invalidate.
#[tokio::test(start_paused = true)]
async fn an_origin_invalidates_its_own_groups() {
    let (_origin, node) = site(|request| match (request.method.as_str(), request.path()) {
        ("POST", _) => Reply::new(204).header("cache-group-invalidation", "\"hats\""),
        (_, "/hat") => Reply::cacheable("hat").header("cache-groups", "\"hats\", \"all\""),
        _ => Reply::cacheable("shoe").header("cache-groups", "\"all\""),
    })
    .await;
    for target in ["/hat", "/shoe"] {
        get(&node, target).await;
        assert!(get(&node, target).await.is_hit(), "{target}");
    }
    node.send(request("POST", "/stock", &[])).await.expect_status(204);
    assert!(!get(&node, "/hat").await.is_hit());
    assert!(get(&node, "/shoe").await.is_hit());
}

#[tokio::test(start_paused = true)]
async fn a_soft_purged_object_outlives_its_origin_and_a_hard_purged_one_does_not() {
    let (origin, node) = site(|_| Reply::cacheable("old").header("etag", "\"1\"")).await;
    get(&node, "/soft").await;
    get(&node, "/hard").await;
    node.purge("/soft", Mode::Soft).await;
    node.purge("/hard", Mode::Hard).await;
    origin.answer(|_| Reply::drop_connection());
    assert_eq!(get(&node, "/soft").await.expect_status(200).text(), "old");
    let hard = get(&node, "/hard").await;
    assert!(matches!(hard.status, 502 | 504), "{}", hard.status);
}

#[tokio::test(start_paused = true)]
async fn a_304_to_a_question_from_before_a_purge_brings_nothing_back() {
    let (origin, node) =
        site(|request| Reply::file(request, "old".into(), "\"1\"").header("age", "7200")).await;
    get(&node, "/a").await;
    let latch = Latch::new();
    let closed = latch.clone();
    origin.answer(move |request| Reply::file(request, "old".into(), "\"1\"").head_waits_at(&closed));
    let purge_under_way = async {
        latch.reached(1).await;
        node.purge_all().await;
        origin.answer(|_| Reply::cacheable("new"));
        latch.open();
    };
    tokio::join!(get(&node, "/a"), purge_under_way);
    let after = get(&node, "/a").await;
    assert_eq!(after.text(), "new", "P1: {}", after.cache_status());
}

/// Many cache plugins cannot send a token, because other caches authorise purges by address.
#[tokio::test(start_paused = true)]
async fn a_client_at_a_listed_address_purges_without_a_token() {
    let (_origin, node) = site_with("purge_from = ['127.0.0.0/8']", |_| {
        Reply::cacheable("page").header("surrogate-key", "news")
    })
    .await;
    let purge = async |fields: &[(&str, &str)]| {
        get(&node, "/page").await;
        assert!(get(&node, "/page").await.is_hit());
        let status = node.send(request("PURGE", "/page", fields)).await.status;
        (status, get(&node, "/page").await.is_hit())
    };
    assert_eq!(purge(&[]).await, (200, false));
    assert_eq!(purge(&[("xkey", "news")]).await, (200, false));
    assert_eq!(purge(&[("xkey", "other")]).await, (200, true));
    assert_eq!(purge(&[("x-url", "/(a|b)+")]).await, (400, true), "a pattern that is not understood");
    assert_eq!(purge(&[("x-forwarded-for", "192.0.2.7")]).await, (401, true), "a stranger's, by a proxy");
}
