//! Small meshes go on while nodes are away (P15).

use starling_tests::{Cluster, send, until};

use super::{
    roster::{all_enrolled, command, problems_are, try_command},
    *,
};

/// Waits until the node answers from its cache, with or without a fence.
async fn has_hits(node: &Node, is_fenced: bool) {
    until("the node has hits", async || {
        let response = node.send(Request::get("/a").host(HOST)).await;
        let status = response.cache_status();
        (response.is_hit() && status.contains("unfenced") != is_fenced).then_some(()).ok_or(status)
    })
    .await;
}

async fn deploys_to_all(node: &Node) {
    let body = json!({ "script": "export default { fetch: (request) => fetch(request) };" });
    let request =
        Request::new("PUT", "/v1/functions/default/main").header("content-type", "application/json");
    let answer = send(node.admin(), request.body(body.to_string())).await.expect_status(200).text();
    assert!(answer.contains(r#""missing":[]"#), "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_survivor_of_two_has_the_vote_after_a_stop_and_its_hits_after_a_crash() {
    let versioned = VersionedOrigin::start().await;
    let mesh = Mesh::builder().args(&["--region-expect", "2"]).pop("eu", "lon", 2);
    let mut mesh = mesh.origin(versioned.origin.url()).start().await;
    let first = mesh.led("eu", 1).await;
    let second = mesh.others_of_pop(&first).remove(0);
    all_enrolled(&mesh).await;
    mesh.stop(&first).await;
    all_purge(&mesh).await;
    has_hits(mesh.node(&second), true).await;

    mesh.restart(&first).await;
    mesh.settled().await;
    mesh.converged().await;
    mesh.kill9(&second).await;
    mesh.sees(&first, &second, &["dead"]).await;
    has_hits(mesh.node(&first), false).await;
    let refusal = try_command(mesh.node(&first), &["purge", "--all", "--timeout", "2s"]).await.stderr;
    for part in ["nothing was committed", &format!("the voter {second} is dead"), "regions recover eu"] {
        assert!(refusal.contains(part), "{refusal}");
    }
    mesh.restart(&first).await;
    has_hits(mesh.node(&first), false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_three_regions_take_purges_and_changes_and_keep_their_hits() {
    let versioned = VersionedOrigin::start().await;
    let mesh = Mesh::builder().pop("ap", "sin", 1).pop("eu", "lon", 1).pop("us", "nyc", 1);
    let mut mesh = mesh.origin(versioned.origin.url()).start().await;
    all_enrolled(&mesh).await;
    mesh.kill9("sin-1").await;
    all_purge(&mesh).await;
    for node in mesh.running() {
        command(node, &["lists", "add", node.name().trim_end_matches("-1"), "192.0.2.1"]).await;
        has_hits(node, false).await;
    }
    deploys_to_all(mesh.node("nyc-1")).await;
}

/// A durable node, a cache beside it, and a region of one cache.
async fn with_caches(versioned: &VersionedOrigin) -> Mesh {
    let mesh = Mesh::builder().cluster(&Arc::new(Cluster::init().await)).pop("eu", "lon", 1);
    let mesh = mesh
        .cache("near", "eu", "lon")
        .cache("far", "us", "nyc")
        .origin(versioned.origin.url())
        .start()
        .await;
    for node in mesh.running() {
        has_hits(node, true).await;
    }
    mesh
}

async fn lists_only(mesh: &Mesh, nodes: usize) {
    until("the caches have left the roster", async || {
        let peers = mesh.peers_at("lon-1").await;
        (peers.peers.len() == nodes).then_some(()).ok_or_else(|| peers.summary())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pure_caches_need_no_log_and_are_not_missed() {
    let versioned = VersionedOrigin::start().await;
    let mut mesh = with_caches(&versioned).await;
    all_purge(&mesh).await;
    assert_eq!(command(mesh.node("far"), &["peers"]).await.matches("alive, cache").count(), 2);
    mesh.node("far").admin_get("/v1/removable").await.expect_status(200);

    mesh.stop_together(&["near", "far"].map(str::to_owned)).await;
    until("the caches have gone", async || {
        let peers = mesh.peers_at("lon-1").await;
        let present = peers.peers.iter().filter(|peer| matches!(&*peer.status, "alive" | "suspect"));
        (present.count() == 1).then_some(()).ok_or_else(|| peers.summary())
    })
    .await;
    deploys_to_all(mesh.node("lon-1")).await;
    assert_eq!(mesh.node("lon-1").admin_json("/v1/functions").await["missing"], json!([]));
    lists_only(&mesh, 1).await;
    mesh.converged().await;

    mesh.restart("far").await;
    mesh.settled().await;
    all_purge(&mesh).await;
}

mod long {
    use std::time::Duration;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_cache_that_is_switched_off_is_no_problem_and_leaves_the_roster() {
        let versioned = VersionedOrigin::start().await;
        let mut mesh = with_caches(&versioned).await;
        all_purge(&mesh).await;
        mesh.kill9("near").await;
        mesh.sees("lon-1", "near", &["dead"]).await;
        // A dead node is reported after 8 seconds.
        tokio::time::sleep(Duration::from_secs(15)).await;
        problems_are(mesh.node("lon-1"), |problems| !problems.contains("near")).await;
        assert!(mesh.peers_at("lon-1").await.get("near").is_some());
        lists_only(&mesh, 2).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_staged_on_a_pop_with_a_silent_node() {
    let origin = VersionedOrigin::start().await.origin;
    let mut mesh = Mesh::builder().pop("eu", "lon", 3).patient().origin(origin.url()).start().await;
    let leader = mesh.led("eu", 3).await;
    all_enrolled(&mesh).await;
    let file = mesh.node(&leader).dir().join("shop.toml");
    let write = |more| {
        std::fs::write(&file, format!("hosts = ['shop.test']\norigins = [{:?}]\n{more}", origin.url()))
    };
    let set = ["services", "set", "shop", file.to_str().expect("text")];
    write("").expect("written");
    command(mesh.node(&leader), &set).await;

    mesh.kill9(&mesh.others_of_pop(&leader)[0]).await;
    write("esi = true").expect("written");
    command(mesh.node(&leader), &[&set[..], &["--stage", "lon", "--manual"]].concat()).await;
}
