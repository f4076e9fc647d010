//! A node that gets too little CPU.

use std::time::Duration;

use serde_json::json;
use starling_tests::{Mesh, Reply, TestOrigin, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_starved_node_says_so_and_takes_part_again_afterwards() {
    let origin = TestOrigin::start(|_| Reply::cacheable("page")).await;
    let mesh = Mesh::builder().pop("eu", "lon", 2).pop("eu", "fra", 1).origin(origin.url()).start().await;
    mesh.converged().await;

    let starved = mesh.node("fra-1");
    until("the node has noticed", async || {
        // An exhausted CPU quota stops a process in the same way.
        starved.signal("STOP").await;
        tokio::time::sleep(Duration::from_millis(600)).await;
        starved.signal("CONT").await;
        if starved.stderr().contains("short of CPU") { Ok(()) } else { Err("its log is silent".to_owned()) }
    })
    .await;

    mesh.settled().await;
    mesh.converged().await;
    let receipt = starved.purge(json!({ "all": true, "timeout_ms": 60_000 })).await;
    assert_eq!(receipt["applied"].as_array().map(Vec::len), Some(3), "{receipt}");
}
