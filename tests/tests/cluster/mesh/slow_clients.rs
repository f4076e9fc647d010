//! Slow readers in a PoP other than the shield's.

use std::time::Duration;

use serde_json::json;
use starling_tests::{Mesh, Reply, Site, TestOrigin, content, until};

use super::{MB, get, hops};

/// Regression: four such downloads filled the window shared with calls and other fetches. The shield seemed dead,
/// misses bypassed it, and purges failed.
#[tokio::test(flavor = "multi_thread")]
async fn slow_private_downloads_leave_the_way_to_the_shield_free() {
    let long = content(8, 20 * MB);
    let origin = TestOrigin::start(move |request| match request.target.starts_with("/private/") {
        true => Reply::new(200).header("cache-control", "private, no-store").body(long.clone()),
        false => Reply::cacheable(request.target.clone()),
    })
    .await;
    let mesh = Mesh::builder().node("lon-1", "eu", "lon").node("par-1", "eu", "par");
    // The slow ones are not cut before the end.
    let mesh = mesh.patient().args(&["--set", "limits.write_idle_timeout_ms=5m"]);
    let mesh = mesh.origin(origin.url()).start().await;
    mesh.converged().await;
    // The only voter of a region of two.
    let shield = mesh.led("eu", 1).await;
    let edge = if shield == "lon-1" { "par-1" } else { "lon-1" };

    let mut unread = Vec::new();
    for number in 0..8 {
        let mut conn = mesh.node(edge).connect().await;
        let head = conn.begin(&Site::get(&format!("/private/{number}"))).await.expect("the head comes");
        assert_eq!(head.status, 200, "{:?}", head.headers);
        unread.push(conn);
    }
    until("all buffers on the way are full", async || {
        let before = origin.body_bytes();
        tokio::time::sleep(Duration::from_millis(500)).await;
        let more = origin.body_bytes() - before;
        if more == 0 { Ok(()) } else { Err(format!("{more} bytes more")) }
    })
    .await;

    for number in 0..10 {
        let miss = get(&mesh, edge, &format!("/shared/{number}")).await.expect_status(200);
        assert_eq!(hops(&miss), [shield.as_str(), edge], "{}", miss.joined("cache-status"));
    }
    let receipt = mesh.node(edge).purge(json!({"all": true, "wait": "applied"})).await;
    assert_eq!(receipt["complete"], true, "{receipt}");
    let peers = mesh.peers_at(edge).await;
    assert!(peers.get(&shield).is_some_and(|peer| !peer.passed_over), "{}", peers.summary());
    drop(unread);
}
