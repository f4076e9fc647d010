//! The operator's lifetimes, and what else keeps requests from the origin.

use futures_util::future::join_all;
use starling_tests::{Latch, Reply, content};

use super::node::{get, get_with, site, site_with};

#[tokio::test(start_paused = true)]
async fn a_lifetime_for_files_is_not_one_for_their_absence() {
    let keys = "routes = [{ path_endings = [\".js\"], ttl_ms = \"28d\" }]\npolicy.default_ttl_ms = \"1d\"";
    let (_origin, node) = site_with(keys, |_| Reply::new(404)).await;
    let status = get(&node, "/app.js").await.expect_status(404).cache_status();
    let ttl = status.split("ttl=").nth(1).and_then(|rest| rest.split(';').next()?.parse::<i64>().ok());
    assert!(ttl.is_some_and(|ttl| ttl <= 10), "{status}");
}

#[tokio::test(start_paused = true)]
async fn a_routes_lifetime_begins_on_arrival_and_may_ignore_no_cache() {
    let keys = "routes = [{ path = \"/live\", ttl_ms = \"10m\", ignore_no_cache = true }, { path_prefix = \"/\", ttl_ms = \"10m\" }]";
    let (_origin, node) = site_with(keys, |request| {
        let control = if request.path() == "/old" { "max-age=86400" } else { "no-cache" };
        Reply::new(200).header("cache-control", control).header("age", "3000").header("etag", "\"1\"")
    })
    .await;
    for (target, is_hit) in [("/old", true), ("/live", true), ("/other", false)] {
        get(&node, target).await;
        assert_eq!(get(&node, target).await.is_hit(), is_hit, "{target}");
    }
    assert_eq!(get(&node, "/live").await.header("cache-control"), Some("no-cache"));
}

#[tokio::test(start_paused = true)]
async fn the_operator_can_grant_stale_serving_beside_s_maxage() {
    for (keys, status) in [("", 502), ("policy.stale_if_error_ms = \"1h\"", 200)] {
        let stale = |_: &_| {
            Reply::new(200).header("cache-control", "s-maxage=1").header("age", "5").header("etag", "\"1\"")
        };
        let (origin, node) = site_with(keys, stale).await;
        get(&node, "/a").await;
        origin.answer(|_| Reply::new(502));
        get(&node, "/a").await.expect_status(status);
    }
}

#[tokio::test(start_paused = true)]
async fn clients_get_the_response_that_they_waited_for_though_it_has_expired() {
    let latch = Latch::new();
    let gate = latch.clone();
    let slow = move |_: &_| {
        Reply::new(200).header("cache-control", "max-age=2").header("age", "3").head_waits_at(&gate)
    };
    let (origin, node) = site(slow).await;
    let open = async {
        latch.reached(1).await;
        node.until_waiting(10).await;
        latch.open();
    };
    let (responses, ()) = tokio::join!(join_all((0..10).map(|_| get(&node, "/poll"))), open);
    assert!(responses.iter().all(|response| response.status == 200));
    let collapsed = responses.iter().filter(|response| response.cache_status().contains("collapsed")).count();
    assert_eq!((collapsed, origin.total()), (9, 1));
}

#[tokio::test(start_paused = true)]
async fn the_operators_credentials_are_not_a_visitors() {
    for verb in ["set", "add"] {
        let keys = format!("request_headers = [{{ {verb} = \"Authorization\", value = \"Basic b3A=\" }}]");
        let (origin, node) =
            site_with(&keys, |_| Reply::cacheable("a").header("vary", "Authorization")).await;
        get(&node, "/a").await;
        assert!(get(&node, "/a").await.is_hit(), "{verb}");
        assert_eq!(origin.last("/a").expect("it was asked").joined("authorization"), "Basic b3A=");
        let of_visitor = get_with(&node, "/b", &[("authorization", "Basic bWU=")]).await;
        assert_eq!(of_visitor.cache_status().contains("detail=authorization"), verb == "add");
    }
}

#[tokio::test(start_paused = true)]
async fn ranges_beyond_the_end_and_resumed_ones_are_stored() {
    let (origin, node) = site(|request| match request.path() {
        "/short" => Reply::new(206)
            .header("cache-control", "max-age=600")
            .header("content-range", "bytes 0-4/5")
            .body("short"),
        _ => Reply::file(request, content(1, 4_000), "\"1\""),
    })
    .await;
    for _ in 0..2 {
        assert_eq!(
            get_with(&node, "/short", &[("range", "bytes=0-999")]).await.expect_status(206).text(),
            "short"
        );
        let rest = get_with(&node, "/long", &[("range", "bytes=1000-"), ("if-range", "\"1\"")]).await;
        assert_eq!(rest.expect_status(206).body, content(1, 4_000).slice(1_000..));
    }
    assert_eq!(origin.total(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_device_class_replaces_the_user_agent() {
    let (origin, node) = site_with("device_classes = true", |request| {
        let is_phone = request.joined("user-agent").contains("Mobile");
        Reply::cacheable(if is_phone { "phone" } else { "desktop" }).header("vary", "User-Agent")
    })
    .await;
    for build in 0..5 {
        for (agent, page) in [("(Android) Mobile", "phone"), ("(Windows)", "desktop")] {
            assert_eq!(
                get_with(&node, "/", &[("user-agent", &format!("Chrome/{build} {agent}"))]).await.text(),
                page
            );
        }
    }
    assert_eq!(origin.total(), 2);
}
