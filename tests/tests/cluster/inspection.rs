//! `starling why` and the preview of a purge, through nodes that do not have the objects.

use serde_json::{Value, json};
use starling_tests::{Mesh, Node, Output, Reply, Request, TestOrigin, starling, until};

const HOST: &str = "shop.example.org";
const ADMIN: &str = "the-token-of-the-operator";
const LIMITED: &str = "the-token-of-the-other-service";

async fn run(node: &Node, token: &str, arguments: &[&str]) -> Output {
    starling(&[arguments, &["--admin", &node.admin_url(), "--token", token]].concat()).await
}

async fn ask(node: &Node, arguments: &[&str]) -> Value {
    let output = run(node, ADMIN, &[arguments, &["--json"]].concat()).await;
    serde_json::from_str(&output.stdout).unwrap_or_else(|_| panic!("{arguments:?}: {}", output.stderr))
}

async fn why(node: &Node, target: &str, more: &[&str], reason: &str, words: &str) -> Value {
    let report = ask(node, &[&["why", &format!("{HOST}{target}")], more].concat()).await;
    assert!(report["reason"] == reason && report.to_string().contains(words), "{target}: {report:#}");
    report
}

#[tokio::test(flavor = "multi_thread")]
async fn any_node_explains_an_object_and_previews_a_purge_for_the_whole_mesh() {
    let origin = TestOrigin::start(|request| match &*request.target {
        "/private" => Reply::new(200).header("cache-control", "private"),
        "/old" => Reply::cacheable("old").header("age", "99999999").header("etag", "\"a\""),
        "/personal" => Reply::cacheable("personal").header("vary", "x-session"),
        "/large" => Reply::cacheable(vec![0; 2_000]),
        _ => Reply::cacheable("0123456789").header("surrogate-key", "news"),
    })
    .await;
    let config = format!(
        r#"[store]
        object_bytes_max = 1000
        [[services]]
        name = "shop"
        hosts = ["{HOST}"]
        origins = [{0:?}]
        rules = [
            {{ name = "carts", when = 'has_key(http.request.cookies, "cart")', bypass = true }},
            {{ name = "closed", when = 'http.request.uri.path eq "/closed"', respond = 403 }},
            {{ name = "tracking", drop_query = ["utm_*"] }},
        ]
        [[services]]
        name = "other"
        hosts = ["other.example.org"]
        origins = [{0:?}]
        [[admin.tokens]]
        name = "operator"
        token = "{ADMIN}"
        scopes = ["admin"]
        [[admin.tokens]]
        name = "limited"
        token = "{LIMITED}"
        scopes = ["read"]
        services = ["other"]"#,
        origin.url()
    );
    let nodes = Mesh::builder().pop("eu", "lon", 2).node("nyc-1", "us", "nyc");
    let mut mesh = nodes.patient().toml(&config).token(ADMIN).start().await;
    mesh.converged().await;
    let [near, far] = ["lon-1", "nyc-1"].map(|name| mesh.node(name));
    for target in ["/news/1", "/news/2", "/about", "/private", "/old", "/personal", "/large"] {
        let request = Request::get(target).host(HOST);
        let request = if target == "/personal" { request.header("x-session", "secret") } else { request };
        near.send(request).await.expect_status(200);
    }

    let cached = why(far, "/news/1?utm_source=mail", &[], "cached", "max-age").await;
    assert!(cached["copies"][0]["node"].as_str().is_some_and(|node| node.starts_with("lon")), "{cached:#}");
    why(far, "/news/1", &["-H", "Cookie: cart=1"], "bypass", "`carts`").await;
    why(far, "/closed", &[], "answered", "`closed`").await;
    why(far, "/private", &[], "private", "CDN-Cache-Control").await;
    why(far, "/large", &[], "too-large", "store.object_bytes_max").await;
    why(far, "/old", &[], "stale", "expired").await;
    why(far, "/new", &[], "not-requested", "never").await;
    why(far, ".net/", &[], "no-service", "421").await;
    why(far, "/personal", &["-H", "X-Session: secret"], "cached", "x-session").await;
    assert!(!why(far, "/personal", &[], "vary-miss", "x-session").await.to_string().contains("secret"));
    assert_eq!(origin.total(), 7, "nothing was fetched");
    for arguments in
        [&["why", HOST][..], &["why", "unknown.example"], &["purge", "--host", HOST, "--dry-run"]]
    {
        let refused = run(far, LIMITED, arguments).await;
        assert!(
            refused.code == Some(1) && refused.stderr.contains("this token is not for"),
            "{}",
            refused.stderr
        );
    }

    far.send(Request::get("/news/1").host(HOST)).await.expect_status(200);
    let (url, prefix) = (format!("{HOST}/news/1?utm_source=mail"), format!("{HOST}/news/"));
    let selectors =
        [("--url", &*url, 1), ("--prefix", &prefix, 2), ("--tag", "news", 3), ("--host", HOST, 5)];
    for (flag, selector, objects) in selectors.into_iter().chain([("--all", "--soft", 5)]) {
        let preview = ask(far, &["purge", flag, selector, "--service", "shop", "--dry-run"]).await;
        let figures = json!([preview["objects"], preview["origin"]["requests"], preview["estimated"]]);
        assert_eq!(figures, json!([objects, objects + 1, false]), "{flag}: {preview:#}");
    }
    why(far, "/news/2", &[], "cached", "fresh").await;
    far.purge(json!({ "service": "shop", "tags": ["sport", "news"] })).await;
    why(far, "/news/2", &[], "purged", "of tag news").await;
    until("the misses are counted", async || {
        let top = ask(far, &["top"]).await["miss_reasons"].to_string();
        (top.contains("\"private\"") && top.contains("uri-miss")).then_some(()).ok_or(top)
    })
    .await;

    let unclear = run(far, ADMIN, &["purge", "--all"]).await.stderr;
    assert!(unclear.contains("name one with --service"), "{unclear}");
    assert!(
        run(far, ADMIN, &["purge", "--all", "--timeout", "2m"]).await.stderr.contains("the limit is 60s")
    );
    mesh.stop("lon-2").await;
    let text = run(mesh.node("lon-1"), ADMIN, &["purge", "--host", HOST, "--dry-run"]).await.stdout;
    assert!(text.contains("lon-2 is not counted"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_that_keeps_a_public_response_out_of_the_cache_is_named_as_the_cause() {
    let origin = TestOrigin::start(|request| {
        let status = if request.target.starts_with("/shared") { 404 } else { 200 };
        Reply::new(status).header("cache-control", "public, max-age=600")
    })
    .await;
    let config = format!(
        r#"[[services]]
        name = "shop"
        hosts = ["{HOST}"]
        origins = [{:?}]
        rules = [
            {{ name = "drafts", when = 'http.request.uri.path eq "/draft"', store = false }},
            {{ name = "files", when = 'http.request.uri.path eq "/shared"', shared = "everybody" }},
        ]
        [[admin.tokens]]
        name = "operator"
        token = "{ADMIN}"
        scopes = ["admin"]"#,
        origin.url()
    );
    let mesh = Mesh::builder().pop("eu", "lon", 2).patient().toml(&config).token(ADMIN).start().await;
    mesh.converged().await;
    let nodes = ["lon-1", "lon-2"].map(|name| mesh.node(name));
    let causes = [("/draft", 200, "store-false", "`drafts`"), ("/shared", 404, "unshared-status", "`files`")];
    for (target, status, reason, rule) in causes {
        for node in nodes {
            node.send(Request::get(target).host(HOST)).await.expect_status(status);
        }
        for node in nodes {
            let report = why(node, target, &[], reason, rule).await;
            assert!(!report.to_string().contains("marks the response as `private`"), "{report:#}");
        }
        until("the misses are counted", async || {
            let top = ask(nodes[0], &["top"]).await["miss_reasons"].to_string();
            (top.contains(reason) && !top.contains("\"private\"")).then_some(()).ok_or(top)
        })
        .await;
    }
}
