//! Races and restarts that must not bring purged content back.

use std::{fs, path::Path};

use starling_tests::Latch;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_fill_that_began_before_the_purge_brings_nothing_back() {
    let versioned = VersionedOrigin::start().await;
    let mesh = region_of_three(&versioned).await;
    let latch = Latch::new();
    let (held, version) = (latch.clone(), Arc::clone(&versioned.version));
    versioned.origin.answer(move |request| {
        let reply = print(request, version.load(SeqCst));
        if version.load(SeqCst) == 1 { reply.body_waits_at(3, &held) } else { reply }
    });
    // Use all nodes, to cover the shield's fill, the owner's fill and their followers.
    let nodes: Vec<&Node> = mesh.running().collect();
    let asked = nodes.iter().map(|node| node.send(Request::get("/slow").host(HOST)));
    let old = futures_util::future::join_all(asked);
    let purge = async {
        latch.reached(1).await;
        let version = versioned.next();
        let receipt = purge_news(mesh.node("lon-1"), "applied").await;
        assert_eq!(receipt["complete"], json!(true), "{receipt}");
        all_answer(&mesh, "/slow", version).await;
        latch.open();
        version
    };
    let (responses, version) = tokio::join!(old, purge);
    for response in responses {
        assert_eq!(response.status, 200, "who asked before the purge gets an answer");
    }
    all_answer(&mesh, "/slow", version).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_down_during_the_purge_does_not_serve_what_its_disk_has() {
    let versioned = VersionedOrigin::start().await;
    let mut mesh = region_of_three(&versioned).await;
    for name in mesh.names() {
        all_answer(&mesh, "/a", 1).await;
        all_answer(&mesh, "/later", 1).await;
        // A clean shutdown flushes the cache to disk.
        mesh.stop(&name).await;
        let version = versioned.next();
        let other = mesh.names()[0].clone();
        until_purged(&mesh, &other).await;
        mesh.restart(&name).await;
        assert_eq!(version_at(mesh.node(&name), "/a").await, version, "at once, at {name}");
        mesh.settled().await;
        mesh.converged().await;
        all_answer(&mesh, "/a", version).await;
        // This object was not requested before the node caught up.
        all_answer(&mesh, "/later", version).await;
        versioned.version.store(1, SeqCst);
        until_purged(&mesh, &other).await;
        mesh.converged().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_of_yesterday_brings_nothing_back_and_loses_nothing() {
    let versioned = VersionedOrigin::start().await;
    let mut mesh = region_of_three(&versioned).await;
    all_answer(&mesh, "/a", 1).await;
    all_answer(&mesh, "/later", 1).await;
    let kept = tempfile::tempdir().expect("a directory");
    let leader = mesh.led("eu", 3).await;
    for restored in [mesh.others_of_pop(&leader)[0].clone(), leader] {
        mesh.stop(&restored).await;
        let data = mesh.node(&restored).data();
        let copy = kept.path().join(&restored);
        copy_dir(&data, &copy);
        mesh.restart(&restored).await;
        mesh.settled().await;
        mesh.led("eu", 3).await;
        let version = versioned.next();
        let receipt = purge_news(mesh.node(&restored), "applied").await;
        assert_eq!(receipt["complete"], json!(true), "{receipt}");
        mesh.kill9(&restored).await;
        fs::remove_dir_all(&data).expect("it can be removed");
        copy_dir(&copy, &data);
        mesh.restart(&restored).await;
        assert_eq!(version_at(mesh.node(&restored), "/a").await, version, "at once, at {restored}");
        stands_again(&mesh).await;
        all_answer(&mesh, "/a", version).await;
        all_answer(&mesh, "/later", version).await;
        // Every node knows the acknowledged purge, whichever is the leader now.
        all_know(&mesh, &receipt).await;
    }
}

/// Retries a purge until the group has a leader and accepts it.
async fn until_purged(mesh: &Mesh, name: &str) {
    let (code, receipt) =
        purge_at(mesh.node(name), &["--tag", "news", "--wait", "committed", "--timeout", "30s"]).await;
    assert_eq!(code, Some(0), "{receipt}");
}

fn copy_dir(from: &Path, to: &Path) {
    let status = std::process::Command::new("cp").arg("-a").arg(from).arg(to).status();
    assert!(status.is_ok_and(|status| status.success()), "cp -a {} {}", from.display(), to.display());
}
