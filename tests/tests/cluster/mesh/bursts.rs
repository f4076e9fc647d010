//! Hundreds of purges at once, as a CMS sends them when a site is published.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use serde_json::{Value, json};
use starling_tests::{Mesh, Request, TestOrigin, long_mode, try_send, until};

const PURGES: usize = 1_024;
/// Twice the default, because these nodes are unoptimised and share their cores. `purges::admission` tests the default.
const TIMEOUT_MS: u64 = 10_000;

/// Regression: a third lost their connection, and others ended with an unknown outcome. Regions with one voter then
/// started a new epoch, and receipts were wrong.
#[tokio::test(flavor = "multi_thread")]
async fn of_a_burst_of_purges_each_is_committed_or_refused_for_now() {
    // Two nodes have one voter, as a lone node has.
    let fewest = if long_mode() { 1 } else { 2 };
    for nodes in fewest..=3 {
        burst(nodes).await;
    }
}

async fn burst(nodes: usize) {
    let origin = TestOrigin::start(|request| starling_tests::Reply::cacheable(request.target.clone())).await;
    let mesh = Mesh::builder().pop("eu", "lon", nodes).patient().origin(origin.url()).start().await;
    mesh.converged().await;
    let node = mesh.node(&format!("lon-{nodes}"));
    let epoch = async || node.admin_json("/v1/status").await["group"]["epoch"].clone();
    let before = epoch().await;
    let purge = |number: usize| {
        let body =
            json!({"tags": [format!("article-{number}")], "wait": "applied", "timeout_ms": TIMEOUT_MS})
                .to_string();
        try_send(
            node.admin(),
            Request::new("POST", "/v1/purge").header("content-type", "application/json").body(body),
        )
    };
    let (answers, health) =
        tokio::join!(join_all((0..PURGES).map(purge)), join_all((0..20).map(|_| node.admin_get("/healthz"))));
    assert!(health.iter().all(|health| health.status == 200));

    let mut ids = BTreeSet::new();
    for answer in answers {
        let answer = answer.expect("each is answered");
        let told: Value = serde_json::from_slice(&answer.body).expect("JSON");
        match answer.status {
            200 => assert!(ids.insert(told["id"].as_str().expect("it is committed").to_owned()), "{told}"),
            status => {
                assert_eq!((status, &told["error"]["code"]), (503, &json!("unavailable")), "{told}");
                assert!(answer.header("retry-after").is_some(), "{:?}", answer.headers);
            }
        }
    }
    assert!(!ids.is_empty(), "all were refused");
    for id in ids {
        until("all nodes have applied it", async || {
            let told = node.admin_json(&format!("/v1/purge/{id}")).await;
            let applied = told["applied"].as_array().map_or(0, Vec::len);
            if applied == nodes { Ok(()) } else { Err(told.to_string()) }
        })
        .await;
    }
    assert_eq!(epoch().await, before, "the log began anew");
}
