//! The presets that take any unknown cookie for a session, and the reports on the cookies that cost hits.

use bytes::Bytes;
use serde_json::Value;

use super::*;

const MEMBER: (&str, &str) = ("cookie", "_ga=1; session=ann");

/// It guards `/members/` as middleware does, and states a year for whatever it sends. `/django` has `Vary: Cookie`.
fn application(request: &Received) -> Reply {
    let is_member =
        request.joined("cookie").contains("session=") || request.header("authorization").is_some();
    let public = |kind: &str, body: &str| {
        let etag = format!("\"{body}\"");
        let is_known = request.header("if-none-match") == Some(&*etag);
        let reply = if is_known { Reply::new(304) } else { Reply::new(200).body(body.to_owned()) };
        reply.header("cache-control", "s-maxage=31536000").header("etag", &etag).header("content-type", kind)
    };
    match request.path() {
        "/login" => Reply::new(303).header("location", "/").header("set-cookie", "session=ann; HttpOnly"),
        path if path.contains("/members/") && !is_member => {
            Reply::new(302).header("location", "/login").header("cache-control", "max-age=600")
        }
        path if path.ends_with(".css") => public("text/css", "styles"),
        "/django" => public("text/html", "page").header("vary", "Cookie"),
        _ => public("text/html", if is_member { "member" } else { "guest" }),
    }
}

async fn application_with(keys: &str) -> (TestOrigin, Node) {
    let origin = TestOrigin::start(application).await;
    let node = Node::builder().toml(file(&origin, keys)).start().await;
    (origin, node)
}

fn ttl_s(response: &Response) -> u64 {
    let status = response.cache_status();
    status.split("; ").find_map(|parameter| parameter.strip_prefix("ttl=")?.parse().ok()).expect(&status)
}

#[tokio::test(flavor = "multi_thread")]
async fn members_and_guests_share_public_files_and_nothing_else() {
    for (preset, folder, ttl_max_s) in [("auto", "/static", 600), ("nextjs", "/_next/static", 10)] {
        let (origin, node) = application_with(&format!("preset = '{preset}'")).await;

        // The guest comes first, and a page may end like a file.
        for page in ["/home", "/wiki/node.js"] {
            assert_eq!(get(&node, page, &[]).await.text(), "guest");
            assert_eq!(get(&node, page, &[MEMBER]).await.text(), "member", "{preset} {page}");
            assert_eq!(get(&node, page, &[("authorization", "Basic YTpi")]).await.text(), "member");
            assert_eq!(get(&node, page, &[("cookie", "_ga=2")]).await.text(), "guest", "{preset} {page}");
        }
        assert!(ttl_s(&get(&node, "/capped", &[]).await) <= ttl_max_s, "{preset}");

        for guarded in ["/members/report", "/members/report.css"] {
            for _ in 0..3 {
                get(&node, guarded, &[]).await.expect_status(302);
                get(&node, guarded, &[MEMBER]).await.expect_status(200);
            }
        }

        let styles = format!("{folder}/app.css");
        get(&node, &styles, &[MEMBER]).await.expect_status(200);
        assert_eq!(origin.last(&styles).unwrap().joined("cookie"), "session=ann", "{preset}");
        get(&node, &styles, &[]).await.expect_status(200);
        let shared = get(&node, &styles, &[("cookie", "session=bob")]).await;
        assert!(shared.is_hit() && ttl_s(&shared) > 86_400, "{preset}: {}", shared.cache_status());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_without_lifetime_or_validator_is_shared_only_in_a_folder_of_assets() {
    let (origin, node) = application_with("preset = 'auto'").await;
    origin.answer(|_| Reply::new(200).header("content-type", "text/javascript").body("script"));
    for (target, is_shared) in
        [("/-/static/app.js", true), ("/assets/app.js?v=1", true), ("/config.js", false)]
    {
        get(&node, target, &[MEMBER]).await.expect_status(200);
        get(&node, target, &[]).await.expect_status(200);
        let third = get(&node, target, &[("cookie", "session=bob")]).await;
        assert_eq!(third.is_hit(), is_shared, "{target}: {}", third.cache_status());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn harmless_cookies_make_no_variants_unless_they_are_keyed() {
    let keys = "preset = 'auto'\npolicy.harmless_cookies = ['seen_*', 'lang']\nkey.cookies = ['lang']";
    let (origin, node) = application_with(keys).await;
    for cookies in ["_ga=1", "_ga=2; _fbp=2", "seen_banner=3; _gid=3"] {
        get(&node, "/django", &[("cookie", cookies)]).await.expect_status(200);
    }
    assert_eq!(origin.count("/django"), 1);

    get(&node, "/django", &[("cookie", "_ga=1; lang=de")]).await.expect_status(200);
    assert_eq!(origin.last("/django").unwrap().joined("cookie"), "lang=de");
    assert!(get(&node, "/django", &[("cookie", "_ga=2; lang=de")]).await.is_hit());

    // Some servers find a session after a comma.
    assert_eq!(get(&node, "/home", &[("cookie", "_ga=1, session=eve")]).await.text(), "member");
    assert_eq!(get(&node, "/home", &[]).await.text(), "guest");

    node.send(request("POST", "/checkout", &[("cookie", "_fbp=1")])).await.expect_status(200);
    assert_eq!(origin.last("/checkout").unwrap().joined("cookie"), "_fbp=1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forge_shows_a_push_at_once_and_shares_assets_and_the_files_of_commits() {
    let version =
        |etag: &'static str| move |request: &Received| Reply::file(request, Bytes::from(etag), etag);
    let origin = TestOrigin::start(version("\"first\"")).await;
    let node = Node::builder().toml(file(&origin, "preset = 'forge'")).start().await;
    let commit = "0123456789".repeat(4);
    for shared in [
        "/assets/js/index.js?v=1".to_owned(),
        format!("/alice/birds/raw/commit/{commit}/README.md"),
        format!("/group/team/birds/-/raw/{commit}/README.md"),
    ] {
        get(&node, &shared, &[("cookie", "_ga=1")]).await.expect_status(200);
        assert!(get(&node, &shared, &[("cookie", "i_like_gitea=bob")]).await.is_hit(), "{shared}");
    }

    get(&node, "/assets/a.css", &[("cookie", "i_like_gitea=ann; _csrf=1; _oauth2_proxy=ann")])
        .await
        .expect_status(200);
    assert_eq!(origin.last("/assets/a.css").unwrap().joined("cookie"), "_oauth2_proxy=ann");

    let raw = "/alice/birds/raw/branch/main/app.js";
    for (target, field) in [
        (raw, ("cookie", "i_like_gitea=ann")),
        (raw, ("authorization", "Basic YTpi")),
        (raw, ("private-token", "secret")),
        ("/alice/birds/raw/branch/main/app.js?token=secret", PAGE),
        ("/alice/birds.git/info/refs?service=git-upload-pack", PAGE),
    ] {
        assert_has(&get(&node, target, &[field]).await.cache_status(), &["fwd=bypass"]);
    }

    get(&node, raw, &[]).await.expect_status(200);
    assert_has(&get(&node, raw, &[]).await.cache_status(), &["fwd-status=304"]);
    origin.answer(version("\"second\""));
    assert_eq!(get(&node, raw, &[]).await.text(), "\"second\"");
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
