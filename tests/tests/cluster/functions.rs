//! Functions in a mesh: deployments under load, shared values, and a new machine.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use serde_json::json;
use starling_tests::{Mesh, Node, Reply, Request, TestOrigin, starling, until};

const HOST: &str = "www.example.org";

async fn deploy(node: &Node, version: usize) {
    let script = format!(
        r#"export default {{ async fetch(request, env) {{
            if (request.method === "PUT") await env.KV.put("key", request.body);
            console.log("called");
            return new Response(`{version} ${{await env.KV.get("key")}} ${{await (await fetch(request.url)).text()}}`);
        }} }};"#
    );
    set(node, json!({ "script": script, "kv": { "KV": "data" } })).await;
}

async fn set(node: &Node, deployment: serde_json::Value) {
    let body = deployment.to_string();
    let request = Request::new("PUT", "/v1/functions/default/main")
        .header("content-type", "application/json")
        .body(body);
    let answer = starling_tests::send(node.admin(), request).await.expect_status(200).text();
    assert!(answer.contains(r#""missing":[]"#), "{answer}");
}

async fn get(node: &Node) -> String {
    node.send(Request::get("/a").host(HOST)).await.expect_status(200).text()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_runs_each_version_without_losing_a_request_and_so_does_a_new_one() {
    let origin = TestOrigin::start(|_| Reply::cacheable("page")).await;
    let builder = Mesh::builder().patient().pop("eu", "lon", 2).node("nyc-1", "us", "nyc");
    let mut mesh = builder.origin(origin.url()).start().await;
    mesh.converged().await;
    let nodes: Vec<_> = mesh.running().collect();
    let (versions, is_done) =
        (if std::env::var_os("STARLING_LONG").is_some() { 1_000 } else { 15 }, AtomicBool::new(false));
    deploy(nodes[0], 0).await;
    let deployments = async {
        for version in 1..=versions {
            deploy(nodes[version % 3], version).await;
            for node in &nodes {
                assert_eq!(get(node).await, format!("{version} null page"));
            }
        }
        is_done.store(true, Relaxed);
    };
    let load = futures_util::future::join_all(nodes.iter().map(async |node| {
        while !is_done.load(Relaxed) {
            assert!(get(node).await.ends_with(" page"));
        }
    }));
    tokio::join!(deployments, load);
    let code = nodes[0].admin_get("/v1/buckets/default+functions/files?prefix=code/").await.text();
    assert_eq!(code.matches("code/main/").count(), 10, "{code}");

    nodes[1].send(Request::new("PUT", "/a").host(HOST).body("value")).await.expect_status(200);
    let admin = nodes[0].admin_url();
    let calls = async {
        loop {
            assert_eq!(get(nodes[2]).await, format!("{versions} value page"));
        }
    };
    let arguments = ["logs", "-n", "1", "--where", "function=main", "--admin", &admin];
    tokio::select! {
        logs = starling(&arguments) => assert!(logs.stdout.ends_with("
  called
"), "{logs:?}"),
        () = calls => {}
    }

    mesh.kill9("lon-2").await;
    mesh.join("nyc-2", "us", "nyc", "nyc-1").await;
    let new = mesh.node("nyc-2");
    until("the new node is ready", async || {
        (new.admin_get("/readyz").await.status == 200).then_some(()).ok_or_else(String::new)
    })
    .await;
    assert_eq!(get(new).await, format!("{versions} value page"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tag_of_the_origin_purges_the_copies_that_a_function_has_stored_at_any_node() {
    let origin = TestOrigin::start(|_| Reply::cacheable("old").header("cache-tag", "Page")).await;
    let mesh = Mesh::builder().patient().pop("eu", "lon", 3).origin(origin.url()).start().await;
    mesh.converged().await;
    let script = r#"export default { async fetch(request) {
        if (!(await caches.default.match(request))) await caches.default.put(request, await fetch(request));
        return caches.default.match(request);
    } };"#;
    set(mesh.node("lon-1"), json!({ "script": script })).await;
    for expected in ["old", "new"] {
        for node in mesh.running() {
            let response = node.send(Request::get("/a").host(HOST)).await;
            assert_eq!(
                (&*response.text(), response.header("cache-tag")),
                (expected, None),
                "{}",
                node.name()
            );
        }
        origin.answer(|_| Reply::cacheable("new"));
        mesh.node("lon-2").purge(json!({ "tags": ["page"], "wait": "applied" })).await;
    }
    assert_eq!(
        origin.last("/a").and_then(|request| request.header("starling-function").map(str::to_owned)),
        None
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_public_page_is_rendered_once_for_all_nodes_until_a_purge_or_a_new_version() {
    let origin = TestOrigin::start(|_| Reply::new(200).body("data")).await;
    let builder = Mesh::builder().patient().pop("eu", "lon", 2).node("ams-1", "eu", "ams");
    let mesh = builder.origin(origin.url()).start().await;
    mesh.converged().await;
    let script = r#"export default { async fetch(request, env) {
        const page = `${env.VERSION} ${await (await fetch(request)).text()} ${crypto.randomUUID()}`;
        const control = request.url.endsWith("/me") ? "max-age=600" : "public, max-age=600";
        return new Response(page, { headers: { "cache-control": control, "cache-tag": "page" } });
    } };"#;
    let (first, mut renders) = (mesh.node("lon-1"), 0);
    let pages = async |target: &str| {
        let nodes = mesh.running().flat_map(|node| [node; 4]);
        let responses =
            futures_util::future::join_all(nodes.map(|node| node.send(Request::get(target).host(HOST))));
        BTreeSet::from_iter(responses.await.into_iter().map(|response| response.expect_status(200).text()))
    };
    for version in ["1", "2"] {
        let variables = json!({ "STARLING_CACHE": "true", "VERSION": version });
        set(first, json!({ "script": script, "cpu_ms": 30_000, "variables": variables })).await;
        for purge in [None, Some(("tags", "page")), Some(("prefixes", "www.example.org/"))] {
            if let Some((kind, selector)) = purge {
                first.purge(json!({ kind: [selector], "wait": "applied" })).await;
            }
            renders += 1;
            for target in ["/a", "/b", "/c", "/d"] {
                let pages = pages(target).await;
                assert!(pages.iter().all(|page| page.starts_with(&format!("{version} data"))), "{pages:?}");
                assert_eq!((pages.len(), origin.count(target)), (1, renders), "{target} after {purge:?}");
            }
        }
    }
    assert_eq!((pages("/me").await.len(), origin.count("/me")), (12, 12));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_page_refers_to_a_missing_asset_while_a_project_is_deployed_and_rolled_back() {
    let origin = TestOrigin::start(|_| Reply::cacheable("origin")).await;
    let builder = Mesh::builder().patient().pop("eu", "lon", 2).node("nyc-1", "us", "nyc");
    let mesh = builder.origin(origin.url()).start().await;
    mesh.converged().await;
    let (nodes, is_done) = (Vec::from_iter(mesh.running()), AtomicBool::new(false));
    let run = async |node: &Node, arguments: &[&str]| {
        let output = starling(&[arguments, &["--admin", &node.admin_url()]].concat()).await;
        assert_eq!(output.code, Some(0), "{output:?}");
    };
    let deploy = async |version: usize| {
        let (dir, asset) = (tempfile::tempdir().unwrap(), format!("/app-{version}.js"));
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        write("wrangler.toml", "main = 'main.js'\nassets.directory = '.'");
        write(
            "main.js",
            &format!(
                "export default {{ fetch: (r) => new Response(r.url.endsWith('/a') ? '{asset}' : 'none') }};"
            ),
        );
        write(&asset[1..], &asset);
        run(nodes[version % 3], &["deploy", dir.path().to_str().unwrap()]).await;
    };
    deploy(0).await;
    let deployments = async {
        for version in 1..=if std::env::var_os("STARLING_LONG").is_some() { 100 } else { 11 } {
            deploy(version).await;
            assert_eq!(get(nodes[0]).await, format!("/app-{version}.js"));
            if version % 5 == 0 {
                run(nodes[1], &["functions", "rollback", "main"]).await;
                assert_eq!(get(nodes[2]).await, format!("/app-{}.js", version - 1));
            }
        }
        is_done.store(true, Relaxed);
    };
    let load = futures_util::future::join_all((0..6).map(async |visitor| {
        while !is_done.load(Relaxed) {
            let (asset, other) = (get(nodes[visitor % 3]).await, nodes[(visitor + 1 + visitor / 3) % 3]);
            assert_eq!(other.send(Request::get(&asset).host(HOST)).await.text(), asset);
        }
    }));
    tokio::join!(deployments, load);
    assert_eq!(nodes[0].send(Request::get("/app-0.js").host(HOST)).await.text(), "none");
}
