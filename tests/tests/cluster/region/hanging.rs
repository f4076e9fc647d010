//! A node with a stalled disk keeps serving and reports the stall. Its peers are unaffected.

use std::fs;

use futures_util::future::join_all;
use starling_tests::{content, fault_library};

use super::*;

/// Together they exceed the disk write queue.
const OBJECTS: usize = 24;
const OBJECT_BYTES: usize = 1_000_000;

/// Regression: a hung write blocked all fills and purges. It was not reported, and the node could not shut down.
#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_does_not_answer_holds_up_nobody() {
    let shim = fault_library();
    let origin = TestOrigin::start(|request| Reply::file(request, object(request.path()), "\"1\"")).await;
    let mut mesh = Mesh::builder()
        .args(&["--region-expect", "3"])
        .toml("[store]\nwrite_queue_bytes_max = \"1MiB\"\n")
        .pop("eu", "lon", 3)
        .origin(origin.url())
        .faulty(&shim)
        .start()
        .await;
    mesh.led("eu", 3).await;
    mesh.converged().await;
    let node = mesh.node("lon-2");
    let stored = get(node, "/before").await;
    let fault = node.dir().join("fault");
    fs::write(&fault, "disk hanging").expect("it can be written");
    for number in 0..OBJECTS {
        let target = format!("/{number}");
        join_all(mesh.running().map(|node| get(node, &target))).await;
    }
    assert_eq!(get(node, "/before").await, stored);

    let data = node.data().display().to_string();
    let told = starling_tests::until("the node says that its disk does not answer", async || {
        let problems = node.admin_json("/v1/status").await["problems"].to_string();
        if problems.contains("has not answered") { Ok(problems) } else { Err(problems) }
    })
    .await;
    assert!(told.contains(&data), "{told}");
    assert_eq!(node.metrics().await.get("starling_disk_stalled", &[]), Some(1.0));
    node.admin_get("/readyz").await.expect_status(200);

    let others = mesh.running().filter(|other| other.name() != node.name());
    for other in others {
        let receipt = purge_news(other, "committed").await;
        assert!(receipt["id"].is_string(), "{receipt}");
    }
    for other in mesh.running() {
        get(other, "/after").await;
    }
    assert!(mesh.stop("lon-2").await.success(), "it ends, and does not wait for its disk");

    fs::remove_file(&fault).expect("it is there");
    mesh.restart("lon-2").await;
    stands_again(&mesh).await;
    get(mesh.node("lon-2"), "/after").await;
}

/// Every object has its own bytes.
fn object(path: &str) -> bytes::Bytes {
    content(path.bytes().fold(0, |seed, byte| 31 * seed + u64::from(byte)), OBJECT_BYTES)
}

/// Fetches an object, and panics if it is incomplete.
async fn get(node: &Node, target: &str) -> bytes::Bytes {
    let response = node.send(Request::get(target).host(HOST)).await.expect_status(200);
    assert!(response.body == object(target), "{target} at {}: {} bytes", node.name(), response.body.len());
    response.body
}
