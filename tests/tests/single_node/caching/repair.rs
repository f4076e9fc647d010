//! Incomplete objects: encoded siblings that lost their bytes, and clients that left.

use std::time::Duration;

use starling_tests::{Latch, Node, RawConn, Reply, TestOrigin, content};
use tokio::net::TcpSocket;

use super::{HOST, encoding::decoded, get, get_with, request, site, under_way};

/// Text of twice `bytes` letters that no coding makes smaller than `bytes`.
fn hexadecimal(seed: u64, bytes: usize) -> String {
    content(seed, bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_encoded_body_that_lost_its_bytes_is_made_again() {
    let text = hexadecimal(1, 300_000);
    let page = text.clone();
    let (_origin, mut node) = site(move |request| {
        Reply::file(request, page.clone().into(), "\"1\"").header("content-type", "text/plain")
    })
    .await;
    for coding in ["gzip", "br", "zstd"] {
        let first = get_with(&node, "/page", &[("accept-encoding", coding)]).await.expect_status(200);
        assert!(first.body.len() > 256 << 10, "{} bytes of {coding} are one slice", first.body.len());
    }
    node.stop().await;
    for segment in std::fs::read_dir(node.data().join("segments")).expect("bodies are on disk") {
        let path = segment.expect("an entry").path();
        let length = std::fs::metadata(&path).expect("a segment").len();
        std::fs::write(&path, vec![0; length as usize]).expect("a segment can be written");
    }
    node.restart().await;
    for coding in ["gzip", "br", "zstd"] {
        let again = get_with(&node, "/page", &[("accept-encoding", coding)]).await.expect_status(200);
        assert_eq!(again.header("content-encoding"), Some(coding));
        assert!(decoded(&again).await == text, "{coding}: {} bytes", again.body.len());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fill_that_nobody_waits_for_does_not_keep_the_node_from_ending() {
    let origin = TestOrigin::start(|_| {
        // The body trickles for hours without timing out.
        Reply::cacheable(content(3, 10_000_000)).drip(100, Duration::from_millis(20))
    })
    .await;
    let mut node =
        Node::builder().origin(origin.url()).args(&["--set", "node.drain_timeout_ms=500ms"]).start().await;
    let mut client = resetting(&node).await;
    client.begin(&request("/trickle", &[])).await.expect("the head comes at once");
    drop(client);
    under_way(&node, 0).await;
    let status = node.stop().await;
    assert_eq!(status.code(), Some(0), "{status}");
}

/// A connection that is reset when it is dropped: one that is only closed may still wait for its answer.
async fn resetting(node: &Node) -> RawConn {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.set_zero_linger().expect("a new socket can be told");
    let stream = socket.connect(node.http()).await.expect("the node listens");
    RawConn::over(stream, HOST)
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_left_are_not_counted_as_under_way() {
    let latch = Latch::new();
    let closed = latch.clone();
    let (_origin, node) = site(move |request| {
        let reply = Reply::cacheable(content(8, 100_000));
        if request.target == "/head" {
            reply.head_waits_at(&closed)
        } else {
            reply.body_waits_at(50_000, &closed)
        }
    })
    .await;
    // Followers and leaders, before the head and in mid body.
    let mut clients = Vec::new();
    for target in ["/head", "/head", "/body", "/body"] {
        let mut client = resetting(&node).await;
        client.write(request(target, &[]).encode(HOST)).await.expect("the node reads");
        clients.push(client);
    }
    under_way(&node, 4).await;
    drop(clients);
    under_way(&node, 0).await;
    latch.open();
    assert_eq!(get(&node, "/head").await.expect_status(200).body.len(), 100_000);
    under_way(&node, 0).await;
}
