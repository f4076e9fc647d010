//! The mesh knows which nodes and regions it expects, and says where it differs from that.

use std::fs;

use starling_tests::{Output, fault_library, until};

use super::*;

pub(super) async fn try_command(node: &Node, arguments: &[&str]) -> Output {
    let token = node.token().map_or_else(Vec::new, |token| vec!["--token", token]);
    starling(&[arguments, &["--admin", &node.admin_url()], &token].concat()).await
}

/// Runs a command that must succeed, and returns its output.
pub(super) async fn command(node: &Node, arguments: &[&str]) -> String {
    let output = try_command(node, arguments).await;
    assert_eq!(output.code, Some(0), "{arguments:?}: {output:?}");
    output.stdout.trim().to_owned()
}

pub(super) async fn has_problem(node: &Node, text: &str) {
    problems_are(node, |problems| problems.contains(text)).await;
}

pub(super) async fn problems_are(node: &Node, is_right: impl Fn(&str) -> bool) {
    until("the problems are as expected", async || {
        let problems = node.admin_json("/v1/status").await["problems"].to_string();
        if is_right(&problems) { Ok(()) } else { Err(problems) }
    })
    .await;
}

pub(super) async fn all_enrolled(mesh: &Mesh) {
    for node in mesh.running() {
        until("the node has enrolled itself", async || {
            let count = node.metrics().await.sum_where("starling_proposals_total");
            if count > 0.0 { Ok(()) } else { Err(node.name().to_owned()) }
        })
        .await;
    }
    mesh.converged().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn absent_nodes_and_regions_stay_listed_until_a_command_removes_them() {
    let versioned = VersionedOrigin::start().await;
    let mesh = Mesh::builder()
        .toml("[mesh]\ndead_after_ms = 4000\nforget_after_ms = 4000\n")
        .origin(versioned.origin.url());
    let mut mesh = mesh.pop("eu", "lon", 3).pop("us", "nyc", 1).peers_of("lon-3", &["nyc-1"]).start().await;
    mesh.led("eu", 3).await;
    all_enrolled(&mesh).await;

    mesh.stop("nyc-1").await;
    assert_eq!(
        mesh.peers_at("lon-1").await.get("nyc-1").unwrap().status,
        "left",
        "other PoPs learn of it at once"
    );
    assert_eq!(purge_at(mesh.node("lon-1"), &["--all"]).await.0, Some(0));
    has_problem(mesh.node("lon-1"), "starling regions retire us").await;
    assert!(command(mesh.node("lon-1"), &["regions"]).await.contains("unavailable"));
    assert_eq!(try_command(mesh.node("lon-1"), &["regions", "retire", "eu"]).await.code, Some(1));
    command(mesh.node("lon-1"), &["regions", "retire", "us"]).await;
    mesh.converged().await;

    mesh.kill9("lon-3").await;
    has_problem(mesh.node("lon-1"), "the node lon-3").await;
    assert_eq!(purge_news(mesh.node("lon-1"), "applied").await["dead"], json!(["lon-3"]));
    let receipts = command(mesh.node("lon-2"), &["receipts"]).await;
    let latest = receipts.lines().nth(1).unwrap_or_default();
    assert!(latest.contains("lon-3") && latest.ends_with("default: tag news"), "{receipts}");
    // Its only seed is gone, and gossip has forgotten it.
    mesh.restart("lon-3").await;
    stands_again(&mesh).await;
    problems_are(mesh.node("lon-1"), |problems| problems == "[]").await;

    mesh.stop("lon-3").await;
    mesh.sees("lon-2", "lon-3", &["left", "dead"]).await;
    let removed = try_command(mesh.node("lon-2"), &["peers", "remove", "lon-3"]).await;
    assert!(
        removed.code == Some(0) && removed.stderr.contains("region eu has one voter left"),
        "{removed:?}"
    );
    mesh.restart("nyc-1").await;
    mesh.settled().await;
    mesh.converged().await;
    assert!(mesh.peers_at("nyc-1").await.get("lon-3").is_none());
    assert!(!command(mesh.node("lon-1"), &["regions"]).await.contains("retired"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_node_is_shut_out_and_an_absent_one_expires() {
    let mesh = Mesh::builder().toml("[region]\nabsent_max_ms = 3000\n").args(&["--region-expect", "5"]);
    let mut mesh = mesh.pop("eu", "lon", 5).start().await;
    let leader = mesh.led("eu", 5).await;
    all_enrolled(&mesh).await;
    let others = mesh.others_of_pop(&leader);
    mesh.stop(&others[0]).await;
    command(mesh.node(&leader), &["peers", "revoke", &others[1]]).await;
    mesh.restart(&others[1]).await;
    until("both are gone", async || {
        let (peers, group) = (mesh.peers_at(&others[2]).await, mesh.group_at(&others[2]).await);
        (peers.peers.len() == 3 && group.voters.len() == 3).then_some(()).ok_or_else(|| peers.summary())
    })
    .await;
    assert_eq!(mesh.peers_at(&others[1]).await.alive(), [others[1].clone()]);
    mesh.node(&others[1]).admin_get("/readyz").await.expect_status(503);
}

#[tokio::test(flavor = "multi_thread")]
async fn while_files_differ_no_host_gets_the_content_of_another_service() {
    let (site, blog) = (VersionedOrigin::start().await, VersionedOrigin::start().await);
    blog.next();
    let service = |name: &str, host: &str, origin: &VersionedOrigin| {
        format!("[[services]]\nname = '{name}'\nhosts = ['{host}']\norigins = ['{}']\n", origin.origin.url())
    };
    let mesh = Mesh::builder()
        .args(&["--region-expect", "3"])
        .toml(&service("site", "*", &site))
        .pop("eu", "lon", 3);
    let mesh = mesh.toml_of("lon-1", &service("blog", HOST, &blog)).start().await;
    mesh.converged().await;
    for number in 0..20 {
        assert_eq!(version_at(mesh.node("lon-2"), &format!("/{number}")).await, 1);
        assert_eq!(version_at(mesh.node("lon-1"), &format!("/{number}")).await, 2);
    }
    assert!(site.origin.requests().iter().all(|request| request.header("starling-service").is_none()));
    has_problem(mesh.node("lon-2"), "differ from those of lon-1").await;

    let node = mesh.node("lon-1");
    command(node, &["services", "delete", "blog"]).await;
    has_problem(node, "starling services reset blog").await;
    command(node, &["services", "reset", "blog"]).await;
    assert_eq!(version_at(node, "/new").await, 2);
}

/// The purge carries a time at which every node has long forgotten purges (P10).
#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_clock_brings_no_purged_content_back_and_is_reported() {
    let versioned = VersionedOrigin::start().await;
    let mesh = Mesh::builder().faulty(&fault_library()).origin(versioned.origin.url());
    let mut mesh = mesh.pop("eu", "lon", 1).pop("us", "nyc", 1).start().await;
    let fault = mesh.node("nyc-1").dir().join("fault");
    fs::write(&fault, format!("clock -{}", 40 * 86_400_000_u64)).unwrap();
    mesh.restart("nyc-1").await;
    mesh.settled().await;
    mesh.converged().await;
    has_problem(mesh.node("lon-1"), "from that of nyc-1").await;
    let (code, clocks, _) = doctor::diagnosis(mesh.node("lon-1"), "clocks").await;
    assert!(
        code == Some(1) && clocks[0]["problem"].to_string().contains("ahead of that of nyc-1"),
        "{clocks:?}"
    );
    for target in ["/a", "/b"] {
        all_answer(&mesh, target, 1).await;
    }

    let version = versioned.next();
    purge_news(mesh.node("nyc-1"), "fenced").await;
    until("the purge has expired", async || {
        let selectors = &mesh.node("lon-1").admin_json("/v1/status").await["store"]["purge_selectors"];
        (*selectors == 0).then_some(()).ok_or_else(String::new)
    })
    .await;
    all_answer(&mesh, "/a", version).await;
    fs::remove_file(fault).unwrap();
    problems_are(mesh.node("lon-1"), |problems| problems == "[]").await;
    mesh.restart("lon-1").await;
    mesh.converged().await;
    all_answer(&mesh, "/b", version).await;
}
