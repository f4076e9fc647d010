//! Draining: new connections are refused, and requests that can finish in time do.

use std::time::Duration;

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::{Running, limits, read_until, run, run_outlived};
use crate::{Drained, settings::Limits};

/// A connection that had an answer, and one whose request is being answered.
async fn idle_and_busy(front: &Running) -> (TcpStream, TcpStream) {
    let mut idle = front.connect().await;
    idle.write_all(b"GET /1 HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    read_until(&mut idle, "/1\n").await;
    let mut busy = front.connect().await;
    busy.write_all(b"GET /wait HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    front.seen.waiting.notified().await;
    (idle, busy)
}

/// Expects a last response with this body that announces the close.
async fn ends_with(stream: &mut TcpStream, body: &str) {
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.contains("\r\nconnection: close\r\n") && answer.ends_with(body), "{answer:?}");
}

#[tokio::test]
async fn a_drain_closes_idle_connections_and_finishes_requests() {
    let front = run(limits()).await;
    let mut fresh = front.connect().await;
    let (mut idle, mut busy) = idle_and_busy(&front).await;

    front.stop.cancel();
    assert_eq!(fresh.read(&mut [0; 1]).await.unwrap(), 0);
    assert_eq!(idle.read(&mut [0; 1]).await.unwrap(), 0);
    front.seen.answer.notify_one();
    ends_with(&mut busy, "waited").await;
    drop((fresh, idle, busy));
    let drained = front.ended.await.unwrap();
    assert_eq!(drained.aborted, 0);
    assert!(TcpStream::connect(front.address).await.is_err());
}

#[tokio::test]
async fn a_graceful_close_ends_open_connections_after_their_responses_and_serves_new_ones() {
    let front = run(limits()).await;
    let (mut idle, mut busy) = idle_and_busy(&front).await;

    front.graceful_close.begin();
    front.seen.answer.notify_one();
    ends_with(&mut busy, "waited").await;
    idle.write_all(b"GET /2 HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    ends_with(&mut idle, "/2\n").await;
    let mut after = front.connect().await;
    for path in ["/3", "/4"] {
        after.write_all(format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes()).await.unwrap();
        read_until(&mut after, &format!("{path}\n")).await;
    }
}

#[tokio::test]
async fn a_drain_does_not_wait_for_ever() {
    let front = run(Limits { drain_timeout: Duration::from_millis(50), ..limits() }).await;
    let mut busy = front.connect().await;
    busy.write_all(b"GET /wait HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    front.seen.waiting.notified().await;
    front.stop.cancel();
    assert_eq!(front.ended.await.unwrap(), Drained { finished: 0, aborted: 1 });
    assert_eq!(front.counters.connections_open.get(), 0);
}

/// Where the listeners stay open for the next node, clients of a long drain would wait for that one.
#[tokio::test]
async fn a_client_that_connects_during_the_drain_of_an_outlived_front_is_served() {
    let front = run_outlived(limits()).await;
    let (mut idle, mut busy) = idle_and_busy(&front).await;
    front.stop.cancel();
    assert_eq!(idle.read(&mut [0; 1]).await.unwrap(), 0);

    let mut late = front.connect().await;
    late.write_all(b"GET /late HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    read_until(&mut late, "/late\n").await;
    front.seen.answer.notify_one();
    ends_with(&mut busy, "waited").await;
    assert_eq!(late.read(&mut [0; 1]).await.unwrap(), 0, "it ends with the earlier ones");
    assert_eq!(front.ended.await.unwrap().aborted, 0);
    assert!(TcpStream::connect(front.address).await.is_err(), "nobody keeps the listener of this test");
}
