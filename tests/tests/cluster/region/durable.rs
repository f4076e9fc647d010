//! An acknowledged purge survives the death of all nodes; a disk that fails acknowledges nothing.

use std::{fs, path::Path, time::Duration};

use starling_tests::fault_library;

use super::*;

/// Longer than the fault injection library's polling interval.
const LOOKED: Duration = Duration::from_millis(200);

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_survives_the_death_of_all_nodes_right_after_its_acknowledgement() {
    let versioned = VersionedOrigin::start().await;
    let mut mesh = region_of_three(&versioned).await;
    for _ in 0..3 {
        let old = versioned.version.load(SeqCst);
        all_answer(&mesh, "/a", old).await;
        all_answer(&mesh, "/later", old).await;
        // A clean shutdown flushes the caches to disk.
        for name in mesh.names() {
            mesh.stop(&name).await;
        }
        mesh.restart_all().await;
        stands_again(&mesh).await;
        let asked = versioned.origin.count("/a");
        all_answer(&mesh, "/a", old).await;
        assert_eq!(versioned.origin.count("/a"), asked, "it is on their disks");

        let version = versioned.next();
        let receipt = purge_news(mesh.node("lon-2"), "committed").await;
        mesh.kill9_all().await;
        mesh.restart_all().await;
        for node in mesh.running() {
            assert_eq!(version_at(node, "/a").await, version, "at once, at {}", node.name());
        }
        stands_again(&mesh).await;
        all_answer(&mesh, "/a", version).await;
        // This object was not requested while the nodes distrusted their caches.
        all_answer(&mesh, "/later", version).await;
        all_know(&mesh, &receipt).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_fails_acknowledges_nothing_and_serving_goes_on() {
    let shim = fault_library();
    let versioned = VersionedOrigin::start().await;
    let mesh = faulty_region(1, &versioned, &shim).await;
    mesh.led("eu", 1).await;
    let node = mesh.node("lon-1");
    assert_eq!(version_at(node, "/a").await, 1);
    for fault in ["disk full", "disk failing"] {
        let old = versioned.version.load(SeqCst);
        let version = versioned.next();
        fs::write(node.dir().join("fault"), fault).expect("it can be written");
        tokio::time::sleep(LOOKED).await;
        let (code, answer) =
            purge_at(node, &["--tag", "news", "--wait", "committed", "--timeout", "3s"]).await;
        assert!(matches!(code, Some(1 | 3)), "{fault}: not acknowledged: {answer}");
        assert_eq!(version_at(node, "/a").await, old, "{fault}: serving goes on with what is not purged");
        fs::remove_file(node.dir().join("fault")).expect("it is there");
        // The group recovers by itself once the disk does.
        starling_tests::until("purges are taken again", async || {
            let arguments = ["--tag", "news", "--wait", "applied", "--timeout", "3s"];
            match purge_at(node, &arguments).await {
                (Some(0), _) => Ok(()),
                (_, answer) => Err(answer.to_string()),
            }
        })
        .await;
        assert_eq!(version_at(node, "/a").await, version, "{fault}");
    }
}

/// Regression: the index kept its first disk error until a restart. The node accepted no purges but reported no
/// problem.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_reports_its_failed_disk_and_catches_up_when_it_recovers() {
    let shim = fault_library();
    let versioned = VersionedOrigin::start().await;
    let mesh = faulty_region(3, &versioned, &shim).await;
    let leader = mesh.led("eu", 3).await;
    mesh.converged().await;
    all_answer(&mesh, "/a", 1).await;
    let names = mesh.names();
    let node = mesh.node(names.iter().find(|name| **name != leader).expect("one follows"));
    let (leader, pid) = (mesh.node(&leader), node.pid());
    fs::write(node.dir().join("fault"), "disk failing").expect("it can be written");
    let index = node.data().join("index").display().to_string();
    starling_tests::until("the node says that its disk fails", async || {
        purge_news(leader, "committed").await;
        let status = status(node).await;
        let problems = status["problems"].to_string();
        let says = [index.as_str(), "Input/output error", "applies them in memory"];
        if says.iter().all(|part| problems.contains(part)) { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
    let version = versioned.next();
    purge_news(leader, "applied").await;
    all_answer(&mesh, "/a", version).await;
    assert_eq!(node.metrics().await.get("starling_index_failing", &[]), Some(1.0));
    node.admin_get("/readyz").await.expect_status(200);
    version_at(node, "/a").await;

    fs::remove_file(node.dir().join("fault")).expect("it is there");
    starling_tests::until("the node has no problem any more", async || {
        let problems = &status(node).await["problems"];
        if *problems == json!([]) { Ok(()) } else { Err(problems.to_string()) }
    })
    .await;
    stands_again(&mesh).await;
    all_answer(&mesh, "/a", version).await;
    assert_eq!(node.metrics().await.get("starling_index_failing", &[]), Some(0.0));
    let version = versioned.next();
    let receipt = purge_news(node, "applied").await;
    assert_eq!((&receipt["complete"], applied(&receipt)), (&json!(true), names));
    all_answer(&mesh, "/a", version).await;
    assert_eq!(node.pid(), pid, "it is the same process");
}

async fn faulty_region(nodes: usize, versioned: &VersionedOrigin, shim: &Path) -> Mesh {
    let mesh = Mesh::builder().args(&["--region-expect", &nodes.to_string()]).pop("eu", "lon", nodes);
    mesh.origin(versioned.origin.url()).faulty(shim).start().await
}

async fn status(node: &Node) -> Value {
    let text = node.admin_get("/v1/status").await.expect_status(200).text();
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
}
