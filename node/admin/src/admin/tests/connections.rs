//! Tests admission control.

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use super::*;
use crate::admin::connections::{CONNECTIONS_MAX, REQUESTS_MAX};

const TEST_TIMEOUT: Duration = Duration::from_secs(60);
const SLOW: &str = r#"{"urls": ["shop.example/slow"]}"#;

/// Sends a request that stays in flight until the test ends.
async fn wait(node: &Node) -> TcpStream {
    let mut stream = TcpStream::connect(node.address).await.unwrap();
    let head = format!(
        "POST /v1/warm HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n",
        SLOW.len()
    );
    stream.write_all((head + SLOW).as_bytes()).await.unwrap();
    stream
}

#[test]
fn a_temporary_refusal_has_retry_after() {
    use axum::response::IntoResponse;
    let refused = |status| ApiError::new(status, "unavailable", "busy").into_response();
    assert_eq!(refused(StatusCode::SERVICE_UNAVAILABLE).headers()[http::header::RETRY_AFTER], "1");
    assert!(refused(StatusCode::BAD_REQUEST).headers().get(http::header::RETRY_AFTER).is_none());
}

/// All connections once shared a limit of 256. A CMS that purged while one node was frozen blocked the health checks of
/// all other nodes.
#[tokio::test]
async fn health_and_metrics_respond_however_many_requests_wait() {
    let node = Node::start(vec![]).await;
    let mut waiting = Vec::new();
    for _ in 0..REQUESTS_MAX {
        waiting.push(wait(&node).await);
    }
    let all_wait = async {
        while node.waits.lock().len() < REQUESTS_MAX {
            tokio::task::yield_now().await
        }
    };
    timeout(TEST_TIMEOUT, all_wait).await.expect("all are taken");
    // New connections evict idle ones.
    let mut idle = Vec::new();
    for _ in REQUESTS_MAX..CONNECTIONS_MAX + 10 {
        idle.push(TcpStream::connect(node.address).await.unwrap());
    }
    let told = async {
        for path in ["/healthz", "/readyz", "/metrics", "/v1/status"] {
            assert_eq!(node.get(path, &[]).await, StatusCode::OK, "{path}");
        }
        // A request above the limit is queued and then refused.
        assert_eq!(node.get("/v1/peers", &[]).await, StatusCode::SERVICE_UNAVAILABLE);
    };
    timeout(TEST_TIMEOUT, told).await.expect("nobody waits for those that wait");
    // No busy connection was evicted.
    let mut byte = [0];
    for stream in &mut waiting {
        assert!(stream.try_read(&mut byte).is_err(), "it goes on waiting");
    }
    let (mut gone, mut first) = (waiting.pop().unwrap(), idle.swap_remove(0));
    assert_eq!(first.read(&mut byte).await.unwrap_or(0), 0, "the one that was idle for longest is closed");
    gone.shutdown().await.unwrap();
    drop(gone);
    timeout(TEST_TIMEOUT, async { while node.get("/v1/peers", &[]).await != StatusCode::OK {} })
        .await
        .expect("a place that is given back is taken again");
    // A graceful stop would wait for the slow requests.
    drop(node);
}
