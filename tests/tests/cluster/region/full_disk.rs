//! A node whose disk is full still applies what the mesh commits.

use std::{fs, io};

use starling_tests::{fault_library, require, until};

use super::{
    roster::{has_problem, problems_are, try_command},
    tokens::{ROOT, assert_purges, tokens},
    *,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_cannot_write_applies_purges_and_revocations_and_keeps_them_afterwards() {
    let versioned = VersionedOrigin::start().await;
    let file = format!("[[admin.tokens]]\nname = 'root'\ntoken = '{ROOT}'\nscopes = ['admin']\n");
    let mesh = Mesh::builder().args(&["--region-expect", "3"]).pop("eu", "lon", 3).faulty(&fault_library());
    let mut mesh = mesh.toml(&file).token(ROOT).origin(versioned.origin.url()).start().await;
    let full = mesh.led("eu", 3).await;
    mesh.converged().await;
    let (other, fault) = (mesh.node(&mesh.others_of_pop(&full)[0]), mesh.node(&full).dir().join("fault"));
    let token = tokens(other, &["create", "ci", "--scope", "purge"]).await;
    fs::write(&fault, "disk full").unwrap();
    until("a write has failed", async || {
        purge_news(other, "committed").await;
        let is_failing = mesh.node(&full).metrics().await.get("starling_index_failing", &[]);
        (is_failing == Some(1.0)).then_some(()).ok_or_else(String::new)
    })
    .await;

    all_answer(&mesh, "/a", 1).await;
    let version = versioned.next();
    all_purge(&mesh).await;
    all_answer(&mesh, "/a", version).await;
    tokens(other, &["revoke", "ci"]).await;
    assert_purges(&mesh, &token, 401).await;
    mesh.converged().await;

    fs::remove_file(fault).unwrap();
    mesh.node(&full).metric_is("starling_index_failing", &[], 0.0).await;
    mesh.kill9_all().await;
    mesh.restart(&full).await;
    assert_purges(&mesh, &token, 401).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_another_program_fills_is_reported_and_the_reserve_takes_the_purges() {
    require("namespaces");
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data").display().to_string();
    let mount = format!("mkdir -p {data} && mount -t tmpfs -o size=256m none {data} && exec \"$@\"");
    let node = Node::builder().under(&["unshare", "--mount", "sh", "-c", &mount, "sh"]);
    let origin = VersionedOrigin::start().await;
    let node = node.origin(origin.origin.url()).args(&["--mesh", "127.0.0.1:0"]).start_in(dir).await;
    purge_news(&node, "applied").await;

    let filler = format!("/proc/{}/root{data}/filler", node.pid());
    let filled =
        io::copy(&mut io::Read::take(io::repeat(0), 256 << 20), &mut fs::File::create(&filler).unwrap());
    assert_eq!(filled.unwrap_err().kind(), io::ErrorKind::StorageFull);
    has_problem(&node, "is full").await;
    assert!(try_command(&node, &["doctor"]).await.stdout.contains("is full"));
    for round in 0..12 {
        let tags: Vec<String> = (0..250).map(|tag| format!("{round}-{tag:0240}")).collect();
        assert_eq!(node.purge(json!({ "tags": tags, "timeout_ms": 30_000 })).await["complete"], true);
    }
    fs::remove_file(filler).unwrap();
    problems_are(&node, |problems| !problems.contains("is full")).await;
}
