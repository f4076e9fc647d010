//! A node or region with a hung or slow disk serves nothing outdated, and holds up no other.

use std::fs;

use starling_tests::{Cluster, fault_library, send, until};

use super::{
    roster::{all_enrolled, command, has_problem, problems_are, try_command},
    *,
};

fn set_fault(node: &Node, fault: &str) {
    fs::write(node.dir().join("fault"), fault).expect("it can be written");
}

/// Creates a token, which all live nodes must apply. Returns the region that has committed it.
async fn region_of_change(node: &Node, name: &str) -> String {
    let output = command(node, &["tokens", "create", name, "--scope", "read", "--json"]).await;
    let change: Value = serde_json::from_str(&output).unwrap();
    assert_eq!(change["complete"], true, "{change}");
    change["id"].as_str().unwrap().split('/').next().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operator_sees_and_chooses_the_region_that_orders_changes() {
    let mesh = Mesh::builder().patient().pop("ap", "sin", 1).pop("eu", "lon", 1).start().await;
    all_enrolled(&mesh).await;
    let [sin, lon] = ["sin-1", "lon-1"].map(|name| mesh.node(name));
    assert!(command(lon, &["status"]).await.contains("order   region ap orders changes"));
    assert_eq!(region_of_change(lon, "first").await, "ap");

    assert_eq!(command(lon, &["regions", "order", "eu"]).await, "region eu orders changes, as chosen");
    assert!(command(sin, &["regions"]).await.ends_with("\nregion eu orders changes, as chosen"));
    assert_eq!(region_of_change(sin, "second").await, "eu");
    assert!(sin.admin_json("/v1/audit").await.to_string().contains(r#""detail":"region eu""#));

    let unknown = try_command(lon, &["regions", "order", "mars"]).await;
    assert!(unknown.code == Some(1) && unknown.stderr.contains("ap, eu"), "{unknown:?}");
    assert_eq!(try_command(lon, &["regions", "order"]).await.code, Some(2));
    assert_eq!(command(sin, &["regions", "order", "--default"]).await, "region ap orders changes");
    assert_eq!(region_of_change(lon, "third").await, "ap");
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_cache_with_a_hung_disk_applies_purges_and_is_a_problem_at_the_others() {
        hang_disk_of(|_| "cache".to_owned()).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_leader_with_a_hung_disk_applies_purges_and_is_a_problem_at_the_others() {
        hang_disk_of(|leader| leader).await;
    }

    async fn hang_disk_of(choose: fn(String) -> String) {
        let versioned = VersionedOrigin::start().await;
        let nodes = Mesh::builder().cluster(&Arc::new(Cluster::init().await)).faulty(&fault_library());
        let nodes = nodes.args(&["--region-expect", "3"]).pop("eu", "lon", 3).cache("cache", "eu", "lon");
        let mut mesh = nodes.origin(versioned.origin.url()).build();
        for voter in ["lon-1", "lon-2", "lon-3"] {
            mesh.launch(voter).await;
        }
        let name = choose(mesh.led("eu", 3).await);
        mesh.launch("cache").await;
        mesh.settled().await;
        all_enrolled(&mesh).await;
        let sick = mesh.node(&name);
        let sound = mesh.node(if name == "lon-1" { "lon-2" } else { "lon-1" });
        let target = mesh.target_owned_by(&name, HOST, "/").await;
        all_answer(&mesh, &target, 1).await;
        let token = command(sound, &["tokens", "create", "leaked", "--scope", "read"]).await;

        set_fault(sick, "disk hanging");
        has_problem(sick, "has not answered").await;
        let version = versioned.next();
        assert_eq!(applied(&purge_news(sound, "applied").await), mesh.names());
        all_answer(&mesh, &target, version).await;
        has_problem(sound, &format!("the disk of the node {name} lags")).await;

        command(sound, &["tokens", "revoke", "leaked"]).await;
        let request = Request::get("/v1/status").header("authorization", &format!("Bearer {token}"));
        send(sick.admin(), request).await.expect_status(401);
        command(sound, &["purge", "--tag", "other"]).await;
        command(sound, &["lists", "add", "blocked", "192.0.2.1"]).await;
        assert_eq!(region_of_change(sound, "new").await, "eu");
        let status = command(sick, &["status"]).await;
        assert!(status.contains("fence valid") && !status.contains("regions recover"), "{status}");

        set_fault(sick, "");
        for node in mesh.running() {
            problems_are(node, |problems| problems == "[]").await;
        }
        let versions = sick.admin_json("/v1/status").await["versions"].take();
        mesh.kill9_all().await;
        mesh.restart(&name).await;
        assert_eq!(mesh.node(&name).admin_json("/v1/status").await["versions"], versions, "its disk has all");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_slow_region_orders_no_changes_until_it_is_quick_again() {
        let mesh =
            Mesh::builder().faulty(&fault_library()).pop("ap", "sin", 1).pop("eu", "lon", 3).start().await;
        mesh.led("eu", 3).await;
        all_enrolled(&mesh).await;
        let [sin, lon] = ["sin-1", "lon-1"].map(|name| mesh.node(name));

        set_fault(sin, "disk slow");
        let mut number = 0;
        until("changes show that the region is slow", async || {
            number += 1;
            try_command(lon, &["lists", "add", "blocked", &format!("AS{number}")]).await;
            let status = command(lon, &["status"]).await;
            if status.contains("region eu orders changes; slow: ap") { Ok(()) } else { Err(status) }
        })
        .await;
        has_problem(lon, "region ap commits slowly").await;
        assert_eq!(region_of_change(lon, "meanwhile").await, "eu");

        set_fault(sin, "");
        problems_are(lon, |problems| problems == "[]").await;
        assert_eq!(region_of_change(lon, "afterwards").await, "ap");
    }
}
