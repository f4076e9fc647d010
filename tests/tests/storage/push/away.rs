//! Sites, functions and keys while machines stop, return and are cut off (P14, P15).

use std::{cell::Cell, sync::Arc};

use futures_util::future::join_all;
use serde_json::json;
use starling_tests::{Cluster, fault_library, netns::Net};

use super::{
    durable::{LENGTH, fill_disk, has_files, put_files},
    restore::command,
    *,
};

const THREE: [&str; 3] = ["sin-1", "lon-1", "nyc-1"];

async fn call(admin: std::net::SocketAddr, token: Option<&str>, request: Request) -> Response {
    let bearer = token.map(|token| format!("Bearer {token}"));
    send(admin, bearer.iter().fold(request, |request, bearer| request.header("authorization", bearer))).await
}

fn key_request(key: &str, value: &str) -> Request {
    let request = Request::new("PUT", &format!("/v1/kv/site/data/{key}"));
    request.header("content-type", "application/octet-stream").body(value.to_owned())
}

pub(super) async fn set_key(node: &Node, key: &str, value: &str) {
    call(node.admin(), node.token(), key_request(key, value)).await.expect_status(200);
}

pub(super) async fn delete_key(node: &Node, key: &str) {
    let request = Request::new("DELETE", &format!("/v1/kv/site/data/{key}"));
    call(node.admin(), node.token(), request).await.expect_status(200);
}

fn function_request(name: &str, deployment: &Value) -> Request {
    let request = Request::new("PUT", &format!("/v1/functions/site/{name}"));
    request.header("content-type", "application/json").body(deployment.to_string())
}

/// A function that answers `/NAME?KEY,KEY` with its label and the values.
fn reader(name: &str, label: &str) -> Request {
    let script = format!(
        r#"export default {{ async fetch(request, env) {{
            const keys = new URL(request.url).search.slice(1).split(",");
            return new Response("{label} " + await Promise.all(keys.map(key => env.KV.get(key))));
        }} }};"#
    );
    let when = format!("http.request.uri.path eq \"/{name}\"");
    function_request(name, &json!({ "script": script, "when": when, "kv": { "KV": "data" } }))
}

pub(super) async fn deploy(node: &Node, name: &str) {
    call(node.admin(), node.token(), reader(name, name)).await.expect_status(200);
}

pub(super) async fn comes_to_serve(node: &Node, target: &str, expected: &str) {
    until(&format!("{} serves {expected}", node.name()), async || {
        let text = visit(node, target).await.text();
        if text == expected { Ok(()) } else { Err(text) }
    })
    .await;
}

async fn reports(node: &Node, text: &str, is_reported: bool) {
    until("the problems are as expected", async || {
        let problems = node.admin_json("/v1/status").await["problems"].to_string();
        if problems.contains(text) == is_reported { Ok(()) } else { Err(problems) }
    })
    .await;
}

async fn start(mesh: MeshBuilder) -> Mesh {
    let mesh = mesh.toml(SITE).start().await;
    mesh.settled().await;
    mesh.converged().await;
    mesh
}

fn three_regions() -> MeshBuilder {
    Mesh::builder().pop("ap", "sin", 1).pop("eu", "lon", 1).pop("us", "nyc", 1)
}

#[tokio::test(flavor = "multi_thread")]
async fn three_regions_are_rebooted_in_turn_and_no_write_fails_or_is_lost() {
    let (mut mesh, written) = (start(three_regions()).await, Cell::new(0));
    deploy(mesh.node("lon-1"), "f").await;
    // Each is the home when it goes, except the last.
    for (name, is_killed) in [("sin-1", false), ("lon-1", false), ("sin-1", true), ("nyc-1", false)] {
        let others: Vec<_> = mesh.running().filter(|node| node.name() != name).map(Node::admin).collect();
        let is_back = Cell::new(false);
        let work = async {
            while !is_back.get() {
                let (admin, number) = (others[written.get() % 2], written.get().to_string());
                let (dir, url) = (directory([("page", &number)]), format!("http://{admin}"));
                let arguments = [path(&dir)];
                let (key, function, pushed) = tokio::join!(
                    send(admin, key_request(&number, &number)),
                    send(admin, reader("f", &number)),
                    try_push(&url, &arguments),
                );
                key.expect_status(200);
                let missing = json_of(&function.expect_status(200))["missing"].clone();
                assert!(missing.as_array().unwrap().iter().all(|at| at["node"] == name), "{missing}");
                assert!(pushed.code == Some(0), "without {name}: {pushed:?}");
                written.update(|count| count + 1);
            }
        };
        let reboot = async {
            let two_writes = async || {
                let goal = written.get() + 2;
                eventually("writes go on", || written.get() >= goal).await;
            };
            two_writes().await;
            if is_killed {
                mesh.kill9(name).await
            } else {
                assert!(mesh.stop(name).await.success())
            }
            two_writes().await;
            mesh.restart(name).await;
            mesh.settled().await;
            is_back.set(true);
        };
        tokio::join!(work, reboot);
    }
    let keys = Vec::from_iter((0..written.get()).map(|number| number.to_string()));
    let (last, keys) = (keys.last().unwrap(), keys.join(","));
    for node in mesh.running() {
        comes_to_serve(node, &format!("/f?{keys}"), &format!("{last} {keys}")).await;
        assert_eq!(visit(node, "/page").await.text(), *last);
        reports(node, "bucket", false).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_deployments_secrets_and_keys_all_hold() {
    let mesh = start(three_regions().patient()).await;
    deploy(mesh.node("lon-1"), "f").await;
    join_all(THREE.iter().enumerate().map(async |(at, name)| {
        for round in 0..4 {
            let (node, name) = (mesh.node(name), format!("S{at}{round}"));
            for request in [reader("f", &name), function_request("f", &json!({ "secrets": { &name: "x" } }))]
            {
                let changed = json_of(&send(node.admin(), request).await.expect_status(200));
                assert_eq!(changed["missing"], json!([]));
            }
            set_key(node, &name, "x").await;
        }
    }))
    .await;
    for node in mesh.running() {
        let function = &node.admin_json("/v1/functions").await["functions"][0];
        assert_eq!((&function["version"], function["secrets"].as_array().unwrap().len()), (&json!(25), 12));
        assert_eq!(node.admin_json("/v1/kv/site/data").await["keys"].as_array().unwrap().len(), 12);
    }
    let read = mesh.node("lon-1").admin_get("/v1/functions/site/f").await;
    let change = |name| {
        send(mesh.node(name).admin(), reader("f", name).header("if-match", read.header("etag").unwrap()))
    };
    let mut statuses =
        Vec::from_iter(join_all(THREE.map(change)).await.iter().map(|response| response.status));
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 412, 412]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_at_the_home_stops_neither_writes_nor_its_own_reads() {
    let mesh = start(three_regions().faulty(&fault_library())).await;
    let (full, other) = (mesh.node("sin-1"), mesh.node("nyc-1"));
    deploy(other, "f").await;
    set_key(other, "a", "1").await;
    fill_disk(full).await;
    tokio::join!(set_key(other, "b", "2"), deploy(other, "g"));
    assert_eq!(visit(other, "/g?a,b").await.text(), "g 1,2");
    assert_eq!(visit(full, "/f?a").await.text(), "f 1");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_survivor_of_two_reads_writes_and_backs_up_also_after_its_own_restart() {
    let mut mesh = start(Mesh::builder().pop("ap", "sin", 1).pop("eu", "lon", 1)).await;
    deploy(mesh.node("sin-1"), "f").await;
    put_files(mesh.node("sin-1"), 2).await;
    mesh.stop("sin-1").await;
    set_key(mesh.node("lon-1"), "a", "1").await;
    put_files(mesh.node("lon-1"), 3).await;
    mesh.restart("lon-1").await;
    let node = mesh.node("lon-1");
    assert_eq!(visit(node, "/f?a").await.text(), "f 1");
    has_files(node, 3).await;
    restore::backup(node).await;
    mesh.restart("sin-1").await;
    eventually("repair makes the other copy", || blocks_of_length(mesh.node("sin-1"), LENGTH).len() == 3)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cache_gets_no_copy_of_a_site_and_runs_its_functions_alone() {
    let nodes = Mesh::builder().cluster(&Arc::new(Cluster::init().await)).pop("eu", "lon", 2);
    let mut mesh = start(nodes.cache("ams-1", "eu", "ams")).await;
    let (cache, value) = (mesh.node("ams-1"), "v".repeat(7_777));
    put_files(cache, 8).await;
    assert_eq!(
        ["lon-1", "lon-2", "ams-1"].map(|name| blocks_of_length(mesh.node(name), LENGTH).len()),
        [8, 8, 0]
    );
    deploy(cache, "f").await;
    set_key(cache, "a", &value).await;
    let blocks = cache.admin_json("/v1/buckets/site+functions/inventory").await["blocks"].clone();
    let has = |id: &str| cache.data().join(format!("buckets/site+functions.v1/{}/{id}", &id[..2])).exists();
    eventually("it has the keys", || blocks.as_array().unwrap().iter().all(|id| has(id.as_str().unwrap())))
        .await;
    mesh.kill9_all().await;
    mesh.restart("ams-1").await;
    assert_eq!(visit(mesh.node("ams-1"), "/f?a").await.text(), format!("f {value}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_stop_together_hand_over_their_last_copies() {
    let mut mesh = start(Mesh::builder().patient().pop("eu", "lon", 4)).await;
    put_files(mesh.node("lon-1"), 40).await;
    // No file names these blocks, as with a push that commits later.
    for number in 0..20 {
        let refused = file_request("PUT", "/0").header("if-none-match", "*").body(format!("{number:07}"));
        send(mesh.node("lon-1").admin(), refused).await.expect_status(412);
    }
    mesh.stop_together(&mesh.others_of_pop("lon-1")).await;
    assert_eq!(blocks_of_length(mesh.node("lon-1"), 7).len(), 20);
    has_files(mesh.node("lon-1"), 40).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_without_a_live_copy_is_a_problem_until_its_holder_returns() {
    let mut mesh = start(Mesh::builder().pop("eu", "lon", 3)).await;
    put_files(mesh.node("lon-1"), 40).await;
    mesh.kill9("lon-2").await;
    mesh.kill9("lon-3").await;
    reports(mesh.node("lon-1"), "no copy on a live node", true).await;
    assert!(mesh.node("lon-1").metrics().await.get("starling_bucket_lost_blocks", &[]) > Some(0.0));
    mesh.restart("lon-2").await;
    reports(mesh.node("lon-1"), "no copy on a live node", false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn code_and_keys_of_both_sides_of_a_partition_merge_by_name() {
    let (net, cluster) = (Arc::new(Net::create()), Arc::new(Cluster::init().await));
    let mesh =
        start(Mesh::builder().net(&net).cluster(&cluster).pop("eu", "lon", 2).pop("us", "nyc", 2)).await;
    let (lon, nyc) = (mesh.node("lon-1"), mesh.node("nyc-1"));
    set_key(lon, "old", "0").await;
    set_key(lon, "wanted", "0").await;
    for (here, there) in [("lon-1", "nyc-1"), ("lon-1", "nyc-2"), ("lon-2", "nyc-1"), ("lon-2", "nyc-2")] {
        let [here, there] = [here, there].map(|name| mesh.http_address(name).ip());
        net.cut(here, there);
        net.cut(there, here);
    }
    mesh.sees("lon-1", "nyc-1", &["dead"]).await;
    mesh.sees("nyc-1", "lon-1", &["dead"]).await;
    for (node, name) in [(lon, "f"), (nyc, "g")] {
        deploy(node, name).await;
        set_key(node, name, name).await;
        set_key(node, "both", name).await;
    }
    delete_key(lon, "old").await;
    set_key(nyc, "wanted", "1").await;
    delete_key(lon, "wanted").await;
    net.heal();
    for node in mesh.running() {
        comes_to_serve(node, "/f?f,g,both,old,wanted", "f f,g,g,,1").await;
        comes_to_serve(node, "/g?f", "g f").await;
        reports(node, "conflicting writes of kv/data/both, kv/data/wanted; release 2", true).await;
    }
    assert_eq!(lon.admin_get("/v1/buckets/site+functions/files/kv/data/both?release=2").await.text(), "f");
    lon.admin_get("/v1/buckets/site+functions/files/kv/data/wanted?release=2").await.expect_status(404);
    set_key(lon, "both", "settled").await;
    delete_key(lon, "wanted").await;
    reports(nyc, "bucket", false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_node_brings_its_code_and_keys_into_a_mesh_that_has_others() {
    let (mut lone, mesh) = (lone_node("").await, start(Mesh::builder().pop("eu", "lon", 1)).await);
    for (node, name) in [(&lone, "f"), (mesh.node("lon-1"), "g")] {
        deploy(node, name).await;
        set_key(node, name, name).await;
    }
    lone.stop().await;
    let (dir, peer) = (tempfile::tempdir().unwrap(), format!("--peer={}", mesh.mesh_address("lon-1")));
    fs::rename(lone.data(), dir.path().join("data")).unwrap();
    let joined = Node::builder().toml(SITE).args(&["--region=eu", "--pop=lon", "--mesh=127.0.0.1:0", &peer]);
    for node in [&joined.start_in(dir).await, mesh.node("lon-1")] {
        comes_to_serve(node, "/f?f,g", "f f,g").await;
        comes_to_serve(node, "/g?f,g", "g f,g").await;
    }
}

/// Pushes a site, deploys a function and writes a key, and reads all three.
async fn takes_all_writes(node: &Node, text: &str) {
    push(node, &[path(&directory([("page", text)]))]).await;
    deploy(node, text).await;
    set_key(node, "a", text).await;
    assert_eq!(visit(node, "/page").await.text(), text);
    assert_eq!(visit(node, &format!("/{text}?a")).await.text(), format!("{text} {text}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retired_region_is_owed_no_copies() {
    let mut mesh = start(Mesh::builder().pop("ap", "sin", 1).pop("eu", "lon", 1)).await;
    takes_all_writes(mesh.node("lon-1"), "before").await;
    command(mesh.node("sin-1"), "drain --wait").await;
    mesh.stop("sin-1").await;
    command(mesh.node("lon-1"), "regions retire ap").await;
    takes_all_writes(mesh.node("lon-1"), "retired").await;
    mesh.restart("lon-1").await;
    mesh.converged().await;
    takes_all_writes(mesh.node("lon-1"), "restarted").await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_survivor_of_two_is_ready_once_it_serves_and_names_what_its_writes_need() {
        let mut mesh = start(Mesh::builder().pop("eu", "lon", 2)).await;
        let voter = mesh.led("eu", 1).await;
        let name = mesh.others_of_pop(&voter).remove(0);
        takes_all_writes(mesh.node(&name), "before").await;
        mesh.kill9_all().await;
        mesh.restart(&name).await;
        let survivor = mesh.node(&name);
        comes_to_serve(survivor, "/before?a", "before before").await;
        reports(survivor, "serves what it last knew", true).await;
        survivor.admin_get("/readyz").await.expect_status(200);

        assert!(command(survivor, "regions recover eu").await.contains("starling peers remove"));
        let refusal = send(survivor.admin(), key_request("a", "1")).await.expect_status(503).text();
        assert!(refusal.contains(&voter) && refusal.contains("starling peers remove"), "{refusal}");
        command(survivor, &format!("peers remove {voter}")).await;
        takes_all_writes(survivor, "alone").await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_removed_voter_of_another_region_is_owed_no_copies() {
        let mut mesh = start(Mesh::builder().pop("ap", "sin", 1).pop("eu", "lon", 1)).await;
        takes_all_writes(mesh.node("lon-1"), "before").await;
        mesh.kill9("sin-1").await;
        mesh.sees("lon-1", "sin-1", &["dead"]).await;
        command(mesh.node("lon-1"), "peers remove sin-1").await;
        takes_all_writes(mesh.node("lon-1"), "removed").await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_hung_disk_at_the_home_stops_no_write() {
        let mesh = start(three_regions().faulty(&fault_library())).await;
        let [hung, other] = ["sin-1", "nyc-1"].map(|name| mesh.node(name));
        takes_all_writes(other, "before").await;
        fs::write(hung.dir().join("fault"), "disk hanging").unwrap();
        reports(hung, "has not answered", true).await;
        other.purge(json!({ "all": true, "wait": "committed" })).await;
        reports(other, "sin-1 lags", true).await;
        takes_all_writes(other, "meanwhile").await;
        assert_eq!(visit(hung, "/page").await.text(), "meanwhile");
        comes_to_serve(hung, "/meanwhile?a", "meanwhile meanwhile").await;
    }
}
