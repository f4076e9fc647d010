//! The presets that take any unknown cookie for a session.

use bytes::Bytes;
use starling_tests::{Received, Reply, Response};

use super::{
    assert_has,
    client::request,
    node::{get, get_with, site_with},
};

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
        path if path.contains("/members/") && !is_member => {
            Reply::new(302).header("location", "/login").header("cache-control", "max-age=600")
        }
        path if path.ends_with(".css") => public("text/css", "styles"),
        "/django" => public("text/html", "page").header("vary", "Cookie"),
        _ => public("text/html", if is_member { "member" } else { "guest" }),
    }
}

fn ttl_s(response: &Response) -> u64 {
    let status = response.cache_status();
    status.split("; ").find_map(|parameter| parameter.strip_prefix("ttl=")?.parse().ok()).expect(&status)
}

#[tokio::test(start_paused = true)]
async fn members_and_guests_share_public_files_and_nothing_else() {
    for (preset, folder, ttl_max_s) in [("auto", "/static", 600), ("nextjs", "/_next/static", 10)] {
        let (origin, node) = site_with(&format!("preset = '{preset}'"), application).await;

        // The guest comes first, and a page may end like a file.
        for page in ["/home", "/wiki/node.js"] {
            assert_eq!(get(&node, page).await.text(), "guest");
            assert_eq!(get_with(&node, page, &[MEMBER]).await.text(), "member", "{preset} {page}");
            assert_eq!(get_with(&node, page, &[("authorization", "Basic YTpi")]).await.text(), "member");
            assert_eq!(
                get_with(&node, page, &[("cookie", "_ga=2")]).await.text(),
                "guest",
                "{preset} {page}"
            );
        }
        assert!(ttl_s(&get(&node, "/capped").await) <= ttl_max_s, "{preset}");

        for guarded in ["/members/report", "/members/report.css"] {
            for _ in 0..3 {
                get(&node, guarded).await.expect_status(302);
                get_with(&node, guarded, &[MEMBER]).await.expect_status(200);
            }
        }

        let styles = format!("{folder}/app.css");
        get_with(&node, &styles, &[MEMBER]).await.expect_status(200);
        assert_eq!(origin.last(&styles).unwrap().joined("cookie"), "session=ann", "{preset}");
        get(&node, &styles).await.expect_status(200);
        let shared = get_with(&node, &styles, &[("cookie", "session=bob")]).await;
        assert!(shared.is_hit() && ttl_s(&shared) > 86_400, "{preset}: {}", shared.cache_status());
    }
}

#[tokio::test(start_paused = true)]
async fn a_script_without_lifetime_or_validator_is_shared_only_in_a_folder_of_assets() {
    let (origin, node) = site_with("preset = 'auto'", application).await;
    origin.answer(|_| Reply::new(200).header("content-type", "text/javascript").body("script"));
    for (target, is_shared) in
        [("/-/static/app.js", true), ("/assets/app.js?v=1", true), ("/config.js", false)]
    {
        get_with(&node, target, &[MEMBER]).await.expect_status(200);
        get(&node, target).await.expect_status(200);
        let third = get_with(&node, target, &[("cookie", "session=bob")]).await;
        assert_eq!(third.is_hit(), is_shared, "{target}: {}", third.cache_status());
    }
}

#[tokio::test(start_paused = true)]
async fn harmless_cookies_make_no_variants_unless_they_are_keyed() {
    let keys = "preset = 'auto'\npolicy.harmless_cookies = ['seen_*', 'lang']\nkey.cookies = ['lang']";
    let (origin, node) = site_with(keys, application).await;
    for cookies in ["_ga=1", "_ga=2; _fbp=2", "seen_banner=3; _gid=3"] {
        get_with(&node, "/django", &[("cookie", cookies)]).await.expect_status(200);
    }
    assert_eq!(origin.count("/django"), 1);

    get_with(&node, "/django", &[("cookie", "_ga=1; lang=de")]).await.expect_status(200);
    assert_eq!(origin.last("/django").unwrap().joined("cookie"), "lang=de");
    assert!(get_with(&node, "/django", &[("cookie", "_ga=2; lang=de")]).await.is_hit());

    // Some servers find a session after a comma.
    assert_eq!(get_with(&node, "/home", &[("cookie", "_ga=1, session=eve")]).await.text(), "member");
    assert_eq!(get(&node, "/home").await.text(), "guest");

    node.send(request("POST", "/checkout", &[("cookie", "_fbp=1")])).await.expect_status(200);
    assert_eq!(origin.last("/checkout").unwrap().joined("cookie"), "_fbp=1");
}

#[tokio::test(start_paused = true)]
async fn a_forge_shows_a_push_at_once_and_shares_assets_and_the_files_of_commits() {
    let version =
        |etag: &'static str| move |request: &Received| Reply::file(request, Bytes::from(etag), etag);
    let (origin, node) = site_with("preset = 'forge'", version("\"first\"")).await;
    let commit = "0123456789".repeat(4);
    for shared in [
        "/assets/js/index.js?v=1".to_owned(),
        format!("/alice/birds/raw/commit/{commit}/README.md"),
        format!("/group/team/birds/-/raw/{commit}/README.md"),
    ] {
        get_with(&node, &shared, &[("cookie", "_ga=1")]).await.expect_status(200);
        assert!(get_with(&node, &shared, &[("cookie", "i_like_gitea=bob")]).await.is_hit(), "{shared}");
    }

    get_with(&node, "/assets/a.css", &[("cookie", "i_like_gitea=ann; _csrf=1; _oauth2_proxy=ann")])
        .await
        .expect_status(200);
    assert_eq!(origin.last("/assets/a.css").unwrap().joined("cookie"), "_oauth2_proxy=ann");

    let raw = "/alice/birds/raw/branch/main/app.js";
    for (target, field) in [
        (raw, ("cookie", "i_like_gitea=ann")),
        (raw, ("authorization", "Basic YTpi")),
        (raw, ("private-token", "secret")),
        ("/alice/birds/raw/branch/main/app.js?token=secret", ("accept", "text/html")),
        ("/alice/birds.git/info/refs?service=git-upload-pack", ("accept", "text/html")),
    ] {
        assert_has(&get_with(&node, target, &[field]).await.cache_status(), &["fwd=bypass"]);
    }

    get(&node, raw).await.expect_status(200);
    assert_has(&get(&node, raw).await.cache_status(), &["fwd-status=304"]);
    origin.answer(version("\"second\""));
    assert_eq!(get(&node, raw).await.text(), "\"second\"");
}
