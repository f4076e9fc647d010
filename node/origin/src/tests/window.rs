//! HTTP/2 flow control toward origins, and large bodies.

use super::{
    script::{get, text},
    secure::{Secure, TlsStream},
};
use crate::{Pool, Response, sharing::SMALL_RESPONSES_MIN};
use bytes::Bytes;
use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::task::JoinSet;

/// More than any window.
const ALL: usize = 1 << 30;
const CHUNK: usize = 16 << 10;

/// Answers `/big` with as many bytes as it may send, without an end, and everything else with the number of bytes
/// that it could send at once. `ended` counts the connections that have closed.
async fn serve(stream: TlsStream, ended: Arc<AtomicUsize>) {
    stream.get_ref().0.set_nodelay(true).expect("open");
    let handshake = h2::server::Builder::new().max_send_buffer_size(ALL).handshake(stream);
    let mut connection = handshake.await.expect("HTTP/2");
    let mut streams = JoinSet::new();
    while let Some(Ok((request, mut respond))) = connection.accept().await {
        streams.spawn(async move {
            let mut body = respond.send_response(http::Response::new(()), false).expect("a head");
            if request.uri().path() == "/big" {
                body.reserve_capacity(CHUNK);
                while let Some(Ok(_)) = poll_fn(|cx| body.poll_capacity(cx)).await {
                    if body.send_data(Bytes::from(vec![0; body.capacity()]), false).is_err() {
                        return;
                    }
                    body.reserve_capacity(CHUNK);
                }
            } else {
                body.reserve_capacity(ALL);
                poll_fn(|cx| body.poll_capacity(cx)).await.expect("open").expect("a window");
                let told = body.capacity().to_string();
                body.send_data(Bytes::from(told), true).expect("told");
            }
        });
    }
    ended.fetch_add(1, SeqCst);
}

pub(super) async fn begin_sharing(pool: &Pool) {
    for _ in 0..SMALL_RESPONSES_MIN {
        text(pool.fetch(get("/")).await.expect("answered")).await.expect("whole");
    }
}

async fn window(pool: &Pool) -> usize {
    let told = text(pool.fetch(get("/window")).await.expect("answered")).await.expect("whole");
    told.parse().expect("a number")
}

async fn read(response: &mut Response, mut bytes: usize) {
    while bytes > 0 {
        bytes = bytes.saturating_sub(response.body.next().await.expect("more").expect("sound").len());
    }
}

async fn paused_download(pool: &Pool) -> Response {
    // As in a node, a task takes the head. The test's own future would wait for 61 turns of the connection.
    let pool = pool.clone();
    let fetched = tokio_util::task::TaskTracker::new().spawn(async move { pool.fetch(get("/big")).await });
    let mut response = fetched.await.expect("it ends").expect("answered");
    read(&mut response, 300_000).await;
    response
}

#[tokio::test]
async fn ranges_get_a_connection_each_and_reuse_it() {
    let origin = Secure::start(b"h2", serve).await;
    let pool = origin.trusted();
    begin_sharing(&pool).await;
    for _ in 0..2 {
        let mut blocks = Vec::new();
        for _ in 0..64 {
            let mut request = get("/");
            request.headers.insert("range", "bytes=0-1048575".parse().expect("a value"));
            blocks.push(pool.fetch(request).await.expect("answered"));
        }
        for block in blocks {
            text(block).await.expect("whole");
        }
        assert_eq!(pool.counters()[0].connects.get(), 64);
    }
}

/// Regression: paused downloads shrank the windows of all others, and kept their slots.
#[tokio::test]
async fn a_paused_download_costs_only_its_own_connection_which_closes_when_it_is_dropped() {
    let origin = Secure::start(b"h2", serve).await;
    let pool = origin.pool(|settings| settings.concurrency_max = 3);
    pool.spawn_health_checks(&Default::default(), Default::default());
    begin_sharing(&pool).await;
    let mut paused = Vec::new();
    for _ in 0..3 {
        paused.push(paused_download(&pool).await);
    }
    assert!(window(&pool).await >= 8 << 20);
    assert_eq!(pool.counters()[0].connects.get(), 4);
    for download in &paused {
        assert!(download.body.unread() < 256 << 10, "the rest waits in TCP");
    }
    read(&mut paused[0], 20 << 20).await;
    drop(paused);
    while origin.requests.load(SeqCst) < 3 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn the_windows_of_a_shared_connection_are_large_unless_much_is_unread() {
    let origin = Secure::start(b"h2", serve).await;
    let pool = origin.trusted();
    begin_sharing(&pool).await;
    // 8 MiB in a round trip of 100 ms are 80 MB/s.
    assert!(window(&pool).await >= 8 << 20);
    let mut unread = Vec::new();
    for _ in 0..8 {
        unread.push(pool.fetch(get("/big")).await.expect("answered"));
    }
    while window(&pool).await > 128 << 10 {}
    drop(unread);
    while window(&pool).await < 8 << 20 {}
    assert_eq!(pool.counters()[0].connects.get(), 1);
}
