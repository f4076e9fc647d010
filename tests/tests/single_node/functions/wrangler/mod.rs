//! Environments, routes and Pages projects in `starling deploy`, and its final check.

mod long;

use tempfile::TempDir;

use super::{
    projects::{deploy, expect, project, send},
    *,
};

const STAGING: &str = "staging.example.org";
const SCRIPT: &str = "export default { async fetch(request, env) {
    if (request.url.includes('/broken')) throw new Error('broken');
    if (request.url.endsWith('/write')) await env.KV.put('key', env.WHERE);
    return new Response([env.WHERE, env.KEY, await env.KV?.get('key')].filter(Boolean).join(' '));
} };";
const SHOP: &str = "name = 'shop'
vars.WHERE = 'production'
kv_namespaces = [{ binding = 'KV' }]
[env.staging]
route = 'staging.example.org/*'
vars.WHERE = 'staging'
kv_namespaces = [{ binding = 'KV' }]";

/// A node whose service `site` has `example.org` and its subdomains, and an origin that answers `origin`.
async fn start() -> (TestOrigin, Node) {
    let origin = TestOrigin::start(|_| Reply::cacheable("origin")).await;
    let service = format!(
        "[[services]]\nname = 'site'\nhosts = ['example.org', '*.example.org']\norigins = ['{}']",
        origin.url()
    );
    (origin, Node::builder().toml(service).start().await)
}

fn worker(keys: &str) -> TempDir {
    project(&[("wrangler.toml", &format!("main = 'main.js'\n{keys}")), ("main.js", SCRIPT)], "")
}

/// Deploys with these words as options, and expects an exit code and a text in the output.
async fn ends(node: &Node, dir: &TempDir, options: &str, code: i32, text: &str) {
    let command = Vec::from_iter(["deploy"].into_iter().chain(options.split_whitespace()));
    let output = send(node, &command, dir).await;
    assert_eq!(output.code, Some(code), "{text}: {output:?}");
    assert!(output.stdout.contains(text) || output.stderr.contains(text), "{text}: {output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_way_of_choosing_an_environment_changes_or_reads_another() {
    let (_origin, node) = start().await;
    let dir = worker(SHOP);
    let secret = format!("--secret KEY={}", write(&node, "key", "secret").display());
    ends(&node, &dir, &secret, 0, "site/shop runs").await;
    expect(&node, "/write 200 production secret production").await;

    ends(&node, &dir, "--env staging", 0, "site/shop-staging runs version 1").await;
    ends(&node, &dir, "--env staging --name shop", 1, "another environment").await;
    ends(&node, &dir, "--name shop-staging", 1, "another environment").await;
    for version in ["version 1", "version 2"] {
        ends(&node, &dir, "--env staging --name trial --when false", 0, version).await;
    }
    ends(&node, &dir, "--name trial", 1, "another environment").await;
    std::fs::write(dir.path().join(".env"), "CLOUDFLARE_ENV=staging").unwrap();
    ends(&node, &dir, "", 0, "site/shop-staging runs version 2").await;
    assert_eq!(node.send(Request::get("/").host(STAGING)).await.text(), "staging");

    let generated = r#"{"name": "shop", "targetEnvironment": "staging", "main": "main.js"}"#;
    let redirect = r#"{"configPath": "../../out/wrangler.json"}"#;
    let built = project(
        &[
            (".wrangler/deploy/config.json", redirect),
            ("out/wrangler.json", generated),
            ("out/main.js", SCRIPT),
        ],
        "",
    );
    ends(&node, &built, "", 0, "site/shop-staging runs version 3").await;
    ends(&node, &built, "--env test", 1, "the build has chosen another").await;
    expect(&node, "/ 200 production secret production").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_narrows_a_deployment_becomes_its_condition_or_stops_it() {
    let (_origin, node) = start().await;
    let dir = worker(
        "name = 'm'\nvars.WHERE = 'api'\nroutes = [{ pattern = '*.example.org/api/*' }]\n[env.heir]\n[env.bare]\nroutes = []",
    );
    deploy(&node, &dir).await;
    expect(&node, "/api/a?b 200 api; /%61pi/a 200 api; /api 200 origin; /index.html 200 origin").await;

    ends(&node, &dir, "--env heir", 1, "inherits the routes of m").await;
    ends(&node, &dir, "--env bare", 1, "m-bare has no route").await;
    for (keys, message) in [
        ("route = '*.example.org/api/*'", "m has the route"),
        ("name = 'z'\nroute = 'www.example.org/api/v2/*'", "sorts before m"),
        ("name = 'a'\nroute = '*.example.org/*'", "sorts after m"),
        ("name = 'm'\nroute = 'example.net/*'", "would lose all its requests"),
        ("route = 'example.org/*.js'", "`*` may only"),
        ("route = { pattern = 'example.org', custom_domain = true, enabled = false }", "`enabled = false`"),
        ("workers_dev = false", "asks for no requests"),
        ("compliance_region = 'fedramp_high'", "`compliance_region`"),
    ] {
        ends(&node, &worker(keys), "", 1, message).await;
    }
    deploy(&node, &worker("route = 'www.example.org/a\") or (true'")).await;
    deploy(&node, &worker("name = 'a'\nvars.WHERE = 'v2'\nroute = 'www.example.org/api/v2/*'")).await;
    expect(&node, "/api/a 200 api; /api/v2/a 200 v2; / 200 origin").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_ends_with_a_request_that_reaches_the_function() {
    let (_origin, node) = start().await;
    ends(&node, &worker(""), "", 0, "the check of 2 hosts at 1 node passed").await;
    let routes = ("_routes.json", r#"{"version": 1, "include": ["/broken/*"]}"#);
    let pages = project(&[("_worker.js", SCRIPT), routes], "index.html");
    ends(&node, &pages, "", 0, "example.org/broken/: a function answers 503").await;
    let broken = worker("route = 'www.example.org/broken/*'");
    ends(&node, &broken, "", 0, "FAILURE  http://www.example.org/broken/: a function answers 503").await;
    let change: Value =
        serde_json::from_str(&send(&node, &["deploy", "--json"], &broken).await.stdout).unwrap();
    assert_eq!(change["check"]["verdict"], "failed");

    for page in ["other.test/", "other.test%23.example.org/", "example.org"] {
        node.admin_get(&format!("/v1/services/site/check?page={page}")).await.expect_status(422);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pages_project_runs_its_script_before_its_files_and_only_for_its_routes() {
    let (_origin, node) = start().await;
    let script = "export default { fetch: (request, env) =>
        request.url.includes('api') ? new Response(env.WHERE ?? 'script') : env.ASSETS.fetch(request) };";
    deploy(&node, &project(&[("_worker.js", script)], "index.html api.txt")).await;
    expect(&node, "/api.txt 200 script; /missing 200 index.html; /_worker.js 200 index.html").await;

    let routes = ("dist/_routes.json", r#"{"version": 1, "include": ["/api/*"], "exclude": ["/api/a"]}"#);
    deploy(&node, &project(&[("dist/_worker.js/index.js", script), routes], "dist/api/a")).await;
    expect(&node, "/api 200 script; /api/b 200 script; /api/a 200 dist/api/a; /apis 404; /_routes.json 404")
        .await;

    let config = (
        "wrangler.toml",
        "pages_build_output_dir = 'www'\nvars.WHERE = 'top'\nenv.production.vars.WHERE = 'production'",
    );
    let dir = project(&[config, ("www/_worker.js", script)], "www/index.html www/404.html");
    deploy(&node, &dir).await;
    ends(
        &node,
        &dir,
        "--env preview --when http.request.uri.query==\"preview\"",
        0,
        "site/main-preview runs",
    )
    .await;
    expect(&node, "/api 200 production; /api?preview 200 top; /missing 404 www/404.html").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_optional_bindings_of_opennext_are_left_out() {
    let (_origin, node) = start().await;
    for (binding, code, text) in
        [("WORKER_SELF_REFERENCE", 0, "is left out"), ("AUTH", 1, "does not support")]
    {
        let config =
            format!("main = '.open-next/worker.js'\nservices = [{{ binding = '{binding}', service = 'a' }}]");
        ends(
            &node,
            &project(&[("wrangler.toml", &config), (".open-next/worker.js", SCRIPT)], ""),
            "",
            code,
            text,
        )
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_project_fetches_itself_only_with_its_flag_and_within_guards() {
    let script = "export default { async fetch(request) {
        const next = { '/action': '/page', '/loop': '/loop', '/sneak': '/closed' }[new URL(request.url).pathname];
        if (!next) return new Response('page');
        const inner = await fetch(new URL(next, request.url));
        return new Response('>' + (inner.ok ? await inner.text() : inner.status));
    } };";
    let origin = TestOrigin::start(|_| Reply::cacheable("origin")).await;
    let service = format!(
        "[[services]]\nname = 'site'\nhosts = ['{HOST}']\norigins = ['{}']
         rules = [{{ when = 'http.request.uri.path eq \"/closed\" and ip.src ne 192.0.2.1', respond = 403 }}]",
        origin.url()
    );
    let node = Node::builder().toml(service).start().await;
    for (flags, cases) in [
        ("['global_fetch_strictly_public']", "/action 200 >page; /loop 200 >>>origin; /sneak 200 >403"),
        ("[]", "/action 200 >origin; /loop 200 >origin"),
    ] {
        let config = format!("main = 'main.js'\ncompatibility_flags = {flags}");
        deploy(&node, &project(&[("wrangler.toml", &config), ("main.js", script)], "")).await;
        expect(&node, cases).await;
    }
}
