//! Services, tokens, certificates and buckets outlive disks, groups and whole meshes (P9).

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use starling_tests::{Cluster, MeshBuilder, TestCa, send, until};

use super::{
    roster::{command, has_problem, try_command},
    *,
};

const PAGES: usize = 12;

/// Sets a service with a bucket at run time, pushes pages, and creates two tokens. Returns those.
async fn fill(node: &Node, copies: usize) -> [String; 2] {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join(".service");
    fs::write(&file, format!("hosts = ['site.test']\nbucket = {{ copies = {copies} }}")).unwrap();
    command(node, &["services", "set", "site", file.to_str().unwrap()]).await;
    (0..PAGES)
        .for_each(|page| fs::write(dir.path().join(format!("{page}.txt")), format!("page {page}")).unwrap());
    command(node, &["push", "--service", "site", dir.path().to_str().unwrap()]).await;
    let create = async |name| command(node, &["tokens", "create", name, "--scope", "admin"]).await;
    [create("kept").await, create("revoked").await]
}

/// Waits until each node is ready, and asserts that it then has all that [`fill`] made, except the revoked token.
async fn assert_filled<'a>(nodes: impl IntoIterator<Item = &'a Node>, tokens: &[String; 2]) {
    for node in nodes {
        until("the node is ready", async || {
            let response = node.admin_get("/readyz").await;
            (response.status == 200).then_some(()).ok_or_else(|| response.text())
        })
        .await;
        for (token, status) in tokens.iter().zip([200, 401]) {
            let request = Request::get("/v1/status").header("authorization", &format!("Bearer {token}"));
            assert_eq!(send(node.admin(), request).await.status, status, "{}", node.name());
        }
        for page in 0..PAGES {
            let response = node.admin_get(&format!("/v1/buckets/site/files/{page}.txt")).await;
            assert_eq!(response.text(), format!("page {page}"), "{}", node.name());
        }
        node.send(Request::get("/0.txt").host("site.test")).await.expect_status(200);
    }
}

/// Kills a node and empties its disk, except for its key.
async fn wipe(mesh: &mut Mesh, name: &str) {
    if mesh.node(name).is_running() {
        mesh.kill9(name).await;
    }
    let data = mesh.node(name).data();
    let key = mesh.node(name).dir().join("node.key");
    fs::rename(data.join("node.key"), &key).unwrap();
    fs::remove_dir_all(&data).unwrap();
    fs::create_dir(&data).unwrap();
    fs::rename(key, data.join("node.key")).unwrap();
}

fn forgetful() -> MeshBuilder {
    Mesh::builder().toml("[mesh]\ndead_after_ms = 4000\nforget_after_ms = 4000\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_node_returns_empty_and_overrules_nobody() {
    let mut mesh = forgetful().pop("eu", "lon", 3).peers_of("lon-1", &[]).start().await;
    mesh.led("eu", 3).await;
    mesh.converged().await;
    let (tokens, epoch) = (fill(mesh.node("lon-2"), 2).await, mesh.group_at("lon-2").await.epoch);
    command(mesh.node("lon-2"), &["tokens", "revoke", "revoked"]).await;
    wipe(&mut mesh, "lon-1").await;
    has_problem(mesh.node("lon-2"), "starling peers remove lon-1").await;

    mesh.restart("lon-1").await;
    assert_filled(mesh.running(), &tokens).await;
    let receipt =
        mesh.node("lon-1").purge(json!({ "all": true, "wait": "fenced", "timeout_ms": 30_000 })).await;
    assert!(receipt["id"].as_str().unwrap().contains(&epoch), "{receipt} is not of {epoch}");
    assert_eq!(applied(&receipt), mesh.names());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_node_that_founded_a_group_yields_to_the_older_one() {
    let mut mesh = Mesh::builder().pop("eu", "lon", 3).peers_of("lon-1", &[]).start().await;
    mesh.led("eu", 3).await;
    mesh.converged().await;
    let (tokens, epoch) = (fill(mesh.node("lon-2"), 2).await, mesh.group_at("lon-2").await.epoch);
    command(mesh.node("lon-2"), &["tokens", "revoke", "revoked"]).await;
    wipe(&mut mesh, "lon-1").await;
    mesh.stop("lon-2").await;
    mesh.stop("lon-3").await;
    mesh.restart("lon-1").await;
    mesh.led("eu", 1).await;
    assert_ne!(mesh.group_at("lon-1").await.epoch, epoch);

    mesh.restart("lon-2").await;
    mesh.restart("lon-3").await;
    stands_again(&mesh).await;
    assert_filled(mesh.running(), &tokens).await;
    for name in mesh.names() {
        assert_eq!(mesh.group_at(&name).await.epoch, epoch, "{name}");
    }
}

/// A node numbers its runs by its clock, and keeps the last number on its disk.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_ran_with_a_clock_ahead_is_recognised_after_it_loses_its_disk() {
    let mut mesh =
        Mesh::builder().origin("http://127.0.0.1:1").pop("eu", "lon", 3).pop("eu", "ams", 1).start().await;
    for (name, is_graceful) in [("lon-2", false), ("ams-1", true)] {
        mesh.stop(name).await;
        fs::write(mesh.node(name).data().join("incarnation"), "4000000000000").unwrap();
        mesh.restart(name).await;
        mesh.settled().await;
        if is_graceful {
            mesh.stop(name).await;
        }
        wipe(&mut mesh, name).await;
        mesh.restart(name).await;
        mesh.settled().await;
        let receipt = mesh.node("lon-1").purge(json!({ "all": true, "timeout_ms": 30_000 })).await;
        assert_eq!(applied(&receipt), mesh.names());
    }
    // Probes kept the killed node alive in any case, but only its own state shows a drain.
    command(mesh.node("lon-2"), &["drain"]).await;
    until("lon-1 knows of the drain", async || {
        let peers = mesh.peers_at("lon-1").await;
        let is_known = peers.get("lon-2").is_some_and(|peer| peer.status == "alive" && peer.passed_over);
        is_known.then_some(()).ok_or_else(|| peers.summary())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_reach_returning_and_new_nodes_after_their_log_is_lost() {
    let mut mesh = Mesh::builder().pop("eu", "lon", 1).pop("us", "nyc", 2).start().await;
    let voter = mesh.led("us", 1).await;
    let learner = mesh.others_of_pop(&voter).remove(0);
    mesh.converged().await;
    let (tokens, epoch) = (fill(mesh.node("lon-1"), 3).await, mesh.group_at("lon-1").await.epoch);
    mesh.stop(&learner).await;
    command(mesh.node("lon-1"), &["tokens", "revoke", "revoked"]).await;
    wipe(&mut mesh, "lon-1").await;
    mesh.restart("lon-1").await;
    mesh.led("eu", 1).await;
    mesh.converged().await;
    assert_ne!(mesh.group_at("lon-1").await.epoch, epoch);

    mesh.restart(&learner).await;
    mesh.join("nyc-3", "us", "nyc", &voter).await;
    assert_filled(mesh.running(), &tokens).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_node_brings_its_records_into_a_mesh_and_a_drain_leaves_them_there() {
    let mut lone = Node::builder().origin("http://127.0.0.1:1").start().await;
    let tokens = fill(&lone, 1).await;
    command(&lone, &["tokens", "revoke", "revoked"]).await;
    lone.stop().await;
    let mesh = Mesh::builder().pop("eu", "lon", 2).start().await;
    let dir = tempfile::tempdir().unwrap();
    fs::rename(lone.data(), dir.path().join("data")).unwrap();
    let peer = format!("--peer={}", mesh.mesh_address("lon-1"));
    let mut grown =
        Node::builder().args(&["--region=eu", "--pop=lon", "--mesh=127.0.0.1:0", &peer]).start_in(dir).await;
    until("all three vote", async || {
        let group = mesh.group_at("lon-1").await;
        (group.voters.len() == 3).then_some(()).ok_or_else(|| format!("{group:?}"))
    })
    .await;
    mesh.converged().await;
    let put = Request::new("PUT", "/v1/buckets/site/files/more").body("more");
    send(mesh.node("lon-1").admin(), put).await.expect_status(200);

    command(&grown, &["drain", "--wait"]).await;
    grown.kill9().await;
    assert_filled(mesh.running(), &tokens).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_voter_may_go_once_a_drain_has_handed_over() {
    let mut mesh = forgetful().args(&["--region-expect", "2"]).pop("eu", "lon", 2).start().await;
    let voter = mesh.led("eu", 1).await;
    mesh.converged().await;
    let refusal = async || {
        let refusal = mesh.node(&voter).admin_get("/v1/removable").await.expect_status(503).text();
        refusal.contains("only voter").then_some(()).ok_or(refusal)
    };
    until("the learner is in the group, and the voter is still needed", refusal).await;
    command(mesh.node(&voter), &["drain", "--wait"]).await;
    mesh.kill9(&voter).await;
    let other = mesh.led("eu", 1).await;
    has_problem(mesh.node(&other), "starling peers remove").await;
    command(mesh.node(&other), &["peers", "remove", &voter]).await;
    fill(mesh.node(&other), 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_forms_a_new_group_from_the_survivor() {
    let mut mesh = Mesh::builder().args(&["--region-expect", "3"]).pop("eu", "lon", 3).start().await;
    mesh.led("eu", 3).await;
    mesh.converged().await;
    let tokens = fill(mesh.node("lon-1"), 3).await;
    let refused = try_command(mesh.node("lon-1"), &["regions", "recover", "eu"]).await;
    assert!(refused.stderr.contains("has a quorum"), "{refused:?}");
    mesh.kill9("lon-2").await;
    mesh.kill9("lon-3").await;
    has_problem(mesh.node("lon-1"), "starling regions recover eu").await;
    mesh.node("lon-1").admin_get("/v1/removable").await.expect_status(503);

    let report = command(mesh.node("lon-1"), &["regions", "recover", "eu"]).await;
    assert!(report.contains("missing until one of them returns"), "{report}");
    command(mesh.node("lon-1"), &["tokens", "revoke", "revoked"]).await;
    mesh.restart_all().await;
    stands_again(&mesh).await;
    assert_filled(mesh.running(), &tokens).await;
}

async fn mesh_with_secret(cluster: &Cluster) -> Mesh {
    let secret = cluster.public_key().with_file_name("cluster.secret");
    let toml = format!("[node]\nhttps = '127.0.0.1:0'\n[mesh]\nsecret_file = {secret:?}\n");
    let mesh = Mesh::builder().args(&["--region-expect", "2"]).toml(&toml).pop("eu", "lon", 2).start().await;
    mesh.converged().await;
    mesh
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_restores_a_mesh_whose_disks_are_all_gone() {
    let (cluster, dir) = (Cluster::init().await, tempfile::tempdir().unwrap());
    let text = |path: &Path| path.to_str().unwrap().to_owned();
    let (file, certificate) =
        (text(&dir.path().join("backup")), TestCa::new().issue(dir.path(), "site", &["site.test"]));
    let mesh = mesh_with_secret(&cluster).await;
    let node = mesh.node("lon-1");
    let tokens = fill(node, 2).await;
    command(node, &["certificates", "set", "site", &text(&certificate.cert), &text(&certificate.key)]).await;
    command(node, &["backup", &file, "--buckets"]).await;
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    drop(mesh);

    let mesh = mesh_with_secret(&cluster).await;
    let (node, whole) = (mesh.node("lon-2"), fs::read(&file).unwrap());
    let (damaged, mut flipped) = (text(&dir.path().join("damaged")), whole.clone());
    flipped[200] ^= 1;
    for bytes in [&whole[..whole.len() - 1], &flipped] {
        fs::write(&damaged, bytes).unwrap();
        let refused = try_command(node, &["restore", &damaged]).await;
        assert!(refused.code == Some(1) && refused.stderr.contains("damaged"), "{refused:?}");
    }
    assert!(
        command(node, &["restore", &file]).await.contains("3 services and tokens, 1 certificates, 1 buckets")
    );
    command(node, &["tokens", "revoke", "revoked"]).await;
    assert!(
        command(node, &["restore", &file]).await.contains("0 services and tokens, 0 certificates, 0 buckets")
    );
    assert_filled(mesh.running(), &tokens).await;
    assert!(command(mesh.node("lon-1"), &["certificates"]).await.contains("site.test"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_the_first_format_restores() {
    let node = Node::builder().origin("http://127.0.0.1:1").start().await;
    let report =
        command(&node, &["restore", concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/backup-1")]).await;
    assert!(report.contains("2 services and tokens, 0 certificates, 1 buckets"), "{report}");
    assert_eq!(node.send(Request::get("/").host("site.test")).await.text(), "restored\n");
}
