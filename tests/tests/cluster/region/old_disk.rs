//! A node comes back with an older copy of its disk.

use std::{fs, path::Path};

use super::*;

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
