//! The reports on the cookies that cost hits.

use serde_json::Value;

use super::*;

/// It states a year for whatever it sends. `/django` has `Vary: Cookie`.
fn application(request: &Received) -> Reply {
    let public = |kind: &str| {
        Reply::new(200)
            .header("cache-control", "s-maxage=31536000")
            .header("content-type", kind)
            .body("public")
    };
    match request.path() {
        "/login" => Reply::new(303).header("location", "/").header("set-cookie", "session=ann; HttpOnly"),
        "/app.css" => public("text/css"),
        "/django" => public("text/html").header("vary", "Cookie"),
        _ => public("text/html"),
    }
}

async fn application_with(keys: &str) -> (TestOrigin, Node) {
    let origin = TestOrigin::start(application).await;
    let node = Node::builder().toml(file(&origin, keys)).start().await;
    (origin, node)
}

/// Each cookie of `starling top`, with its requests and whether the origin has set it.
async fn costly_cookies(node: &Node) -> Vec<String> {
    let top: Value = serde_json::from_str(&command(node, &["top", "--json"]).await).unwrap();
    assert!(!top.to_string().contains("secret"), "{top:#}");
    let row = |row: &Value| {
        format!("{} {} {}", row["name"].as_str().unwrap(), row["requests"], row["set_by_origin"])
    };
    let mut rows: Vec<_> = top["cookies"].as_array().unwrap().iter().map(row).collect();
    rows.sort();
    rows
}

/// A request is counted after its response has left.
async fn until_costly(node: &Node, expected: &[&str]) {
    starling_tests::until("the cookies are counted", async || match costly_cookies(node).await {
        rows if rows == expected => Ok(()),
        rows => Err(format!("{rows:?}")),
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn why_and_top_name_the_cookies_that_cost_hits_and_their_source() {
    let (_origin, node) = application_with("preset = 'auto'").await;
    node.send(request("POST", "/login", &[("cookie", "of_a_write=1")])).await.expect_status(303);
    get(&node, "/app.css", &[("cookie", "of_a_file=1")]).await.expect_status(200);
    let long = format!("{}=secret", "n".repeat(200));
    for cookies in ["_ga=1; theme=secret", "theme=secret; session=secret", "secret", &long] {
        get(&node, "/home", &[("cookie", cookies)]).await.expect_status(200);
    }

    let cut = format!("{} 1 false", "n".repeat(64));
    until_costly(&node, &["(malformed) 1 false", &cut, "session 1 true", "theme 2 false"]).await;
    let top = command(&node, &["top"]).await;
    assert_has(
        &top,
        &["2 site theme not in 30 days (1)", "1 site session yes (3)", "`policy.harmless_cookies`"],
    );

    let why =
        command(&node, &["why", &format!("{HOST}/home"), "-H", "Cookie: _ga=1; theme=a; session=secret"])
            .await;
    let cookies = "`session` (the origin sets it), `theme` (no node has seen the origin set it in 30 days).";
    assert_has(
        &why,
        &["`auto.sessions`", cookies, "For `theme`: If the origin never reads", "`keep_cookies`"],
    );
    assert!(!why.contains("secret") && !why.contains("_ga"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn why_and_top_name_the_remedy_for_variants_by_cookie() {
    let (_origin, node) = application_with("").await;
    for cookies in ["_ga=1", "_ga=2"] {
        get(&node, "/django", &[("cookie", cookies)]).await.expect_status(200);
    }
    until_costly(&node, &["_ga 1 false"]).await;

    let url = format!("{HOST}/django");
    assert_has(&command(&node, &["why", &url]).await, &["`Vary: Cookie`", "`keep_cookies`"]);
    let why = command(&node, &["why", &url, "-H", "Cookie: _ga=3"]).await;
    assert_has(&why, &["For `_ga`: The cookie is harmless", "`keep_cookies`"]);
}
