//! A node comes back with an older copy of its disk.

use std::{fs, path::Path};

use super::*;

/// The copy has the leader's vote for this term but not its later entries. Regression: it kept leading and reused log
/// ids, so the next leader's purges were acknowledged without effect.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_comes_back_with_the_disk_of_yesterday_takes_no_purge_back() {
    let versioned = VersionedOrigin::start().await;
    let mut mesh = Mesh::builder()
        .args(&["--region-expect", "3"])
        // The node returns before an election starts.
        .toml("[region]\nelection_ms = \"5s\"\n")
        .pop("eu", "lon", 3)
        .origin(versioned.origin.url())
        .start()
        .await;
    let leader = mesh.led("eu", 3).await;
    mesh.converged().await;
    let epoch = mesh.group_at(&leader).await.epoch;
    let kept = tempfile::tempdir().expect("a directory");
    let data = mesh.node(&leader).dir().join("data");
    mesh.freeze(&leader).await;
    copy(&data, kept.path());
    mesh.thaw(&leader).await;
    for _ in 0..15 {
        purge_news(mesh.node(&leader), "committed").await;
    }
    mesh.kill9(&leader).await;
    fs::remove_dir_all(&data).expect("it is there");
    copy(kept.path(), &data);
    mesh.restart(&leader).await;

    stands_again(&mesh).await;
    assert_eq!(mesh.group_at(&leader).await.epoch, epoch, "the others have all that was ever committed");
    each_purge_is_applied(&versioned, &mesh, &epoch).await;
    // Check again under the next leader.
    let next = mesh.led("eu", 3).await;
    mesh.kill9(&next).await;
    mesh.led("eu", 3).await;
    each_purge_is_applied(&versioned, &mesh, &epoch).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receipt_of_a_former_epoch_misses_no_node_of_the_next() {
    let versioned = VersionedOrigin::start().await;
    let mut mesh =
        Mesh::builder().origin(versioned.origin.url()).pop("eu", "lon", 1).pop("us", "nyc", 1).start().await;
    mesh.converged().await;
    let (kept, log) = (tempfile::tempdir().expect("a directory"), mesh.node("lon-1").data().join("region"));
    mesh.freeze("lon-1").await;
    copy(&log, kept.path());
    mesh.thaw("lon-1").await;
    let mut receipt = Value::Null;
    for _ in 0..5 {
        receipt = purge_news(mesh.node("lon-1"), "applied").await;
    }
    let epoch = mesh.group_at("lon-1").await.epoch;
    mesh.kill9("lon-1").await;
    fs::remove_dir_all(&log).expect("it is there");
    copy(kept.path(), &log);
    mesh.restart("lon-1").await;
    mesh.converged().await;
    assert_ne!(mesh.group_at("lon-1").await.epoch, epoch);
    for node in mesh.running() {
        let receipt = receipt_at(node, receipt["id"].as_str().expect("an id"), "wait=applied").await;
        assert_eq!((&receipt["complete"], applied(&receipt)), (&json!(true), mesh.names()), "{receipt}");
    }
}

/// A purge at each running node, after which all of them have the new version.
async fn each_purge_is_applied(versioned: &VersionedOrigin, mesh: &Mesh, epoch: &str) {
    for node in mesh.running() {
        all_answer(mesh, "/a", versioned.version.load(SeqCst)).await;
        let version = versioned.next();
        let receipt = purge_news(node, "fenced").await;
        let id = receipt["id"].as_str().expect("an id");
        assert!(id.starts_with(&format!("eu/{epoch}/")), "{id} is of another life than {epoch}");
        assert_eq!(receipt["fenced"], json!(true), "{receipt}");
        all_answer(mesh, "/a", version).await;
    }
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("made");
    for entry in fs::read_dir(from).expect("read") {
        let entry = entry.expect("read");
        let to = to.join(entry.file_name());
        match entry.file_type().expect("known").is_dir() {
            true => copy(&entry.path(), &to),
            false => drop(fs::copy(entry.path(), to).expect("copied")),
        }
    }
}
