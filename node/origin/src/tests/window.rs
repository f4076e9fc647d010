//! HTTP/2 flow control toward origins.

use super::{
    script::{get, text},
    secure::{Secure, TlsStream},
};
use bytes::Bytes;
use std::{
    future::poll_fn,
    sync::{Arc, atomic::AtomicUsize},
};
use tokio::task::JoinSet;

/// More than any window.
const ALL: usize = 1 << 30;
const CHUNK: usize = 16 << 10;

/// Answers `/big` with as many bytes as it may send, without an end, and everything else with the number of bytes
/// that it could send at once.
async fn serve(stream: TlsStream, _: Arc<AtomicUsize>) {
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
}

#[tokio::test]
async fn windows_are_large_unless_much_is_unread() {
    let origin = Secure::start(b"h2", serve).await;
    let pool = origin.trusted();
    let window = async || {
        let told = text(pool.fetch(get("/window")).await.expect("answered")).await.expect("whole");
        told.parse::<usize>().expect("a number")
    };
    // 8 MiB in a round trip of 100 ms are 80 MB/s.
    assert!(window().await >= 8 << 20);
    let mut unread = Vec::new();
    for _ in 0..8 {
        unread.push(pool.fetch(get("/big")).await.expect("answered"));
    }
    while window().await > 128 << 10 {}
    drop(unread);
    while window().await < 8 << 20 {}
    assert_eq!(pool.counters()[0].connects.get(), 1);
}
