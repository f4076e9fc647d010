//! Graceful closes by the origin (request limit, reload, idle timeout) cause no errors and do not count against it.

use super::{
    super::{error::FetchErrorKind, pool::Pool, settings::PoolSettings},
    script::{Scripted, get, last, ok, pool_of, post, read_head, request, send_raw, text},
    secure::{
        END, END_HEADERS, GOAWAY, HEADERS, STATUS_200, Secure, TlsStream, greet, read_frame, write_frame,
    },
};
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};
use tokio::{io::AsyncWriteExt, net::TcpListener, task::JoinSet};

/// One counted failure opens the circuit, and there is no retry budget.
fn strict(settings: &mut PoolSettings) {
    settings.breaker_failures = 1;
    settings.retry_percent = 0;
}

/// Answers the first `looked_at` of `all` requests once all are there, and says with GOAWAY that it did not look at
/// the others, as nginx does after `keepalive_requests`, and Apache with an `error`. Later connections answer everything.
async fn goes_away(
    mut stream: TlsStream,
    count: Arc<AtomicUsize>,
    (looked_at, all): (usize, usize),
    error: u8,
) {
    greet(&mut stream).await;
    let is_first = count.load(SeqCst) == 0;
    let mut came = Vec::new();
    while let Some(frame) = read_frame(&mut stream).await {
        if frame.kind != HEADERS {
            continue;
        }
        came.push(frame.stream);
        if is_first && came.len() < all {
            continue;
        }
        if is_first {
            came.truncate(looked_at);
        }
        count.fetch_add(came.len(), SeqCst);
        if is_first {
            let last_and_error = [came[looked_at - 1].to_be_bytes(), [0, 0, 0, error]].concat();
            write_frame(&mut stream, GOAWAY, 0, 0, &last_and_error).await;
        }
        for id in came.drain(..) {
            write_frame(&mut stream, HEADERS, END | END_HEADERS, id, STATUS_200).await;
        }
    }
}

async fn ask_all(pool: &Pool, all: usize) {
    let mut tasks = JoinSet::new();
    for nth in 0..all {
        let pool = pool.clone();
        let request = if nth % 2 == 0 { request(http::Method::HEAD, "/") } else { post("form", Some(4)) };
        tasks.spawn(async move { pool.fetch(request).await.map(|response| response.status) });
    }
    while let Some(answered) = tasks.join_next().await {
        assert_eq!(answered.expect("joined").expect("answered"), 200);
    }
}

#[tokio::test]
async fn requests_above_the_last_that_goaway_names_are_sent_again_whatever_their_method() {
    const INTERNAL_ERROR: u8 = 2;
    for error in [0, INTERNAL_ERROR] {
        let origin =
            Secure::start(b"h2", move |stream, count| goes_away(stream, count, (3, 30), error)).await;
        let pool = origin.pool(strict);
        ask_all(&pool, 30).await;
        assert_eq!(origin.requests.load(SeqCst), 30, "each was looked at once");
        assert_eq!(pool.health()[0].circuit, "closed");
    }
}

#[tokio::test]
async fn a_request_that_meets_the_end_of_a_used_connection_is_sent_once_more() {
    // The second request reuses the connection, and the origin closes it without responding.
    for promise in ["", "Keep-Alive: timeout=5\r\n"] {
        let kept = format!("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n{promise}\r\n");
        let origin = Scripted::start(vec![send_raw(kept), last(""), ok("again")]).await;
        let pool = pool_of(&[&origin.url], strict);
        text(pool.fetch(get("/")).await.expect("answered")).await.expect("whole");
        assert_eq!(text(pool.fetch(get("/")).await.expect("answered")).await.expect("whole"), "again");
        assert_eq!((origin.count(), pool.health()[0].circuit), (3, "closed"));
    }
}

#[tokio::test]
async fn a_possibly_processed_request_is_not_retried_or_counted_against_the_origin() {
    let origin = Scripted::start(vec![ok(""), last(""), ok("")]).await;
    let pool = pool_of(&[&origin.url], strict);
    text(pool.fetch(get("/")).await.expect("answered")).await.expect("whole");
    let error = pool.fetch(post("abc", Some(3))).await.expect_err("not sent twice");
    assert_eq!((error.kind, origin.count()), (FetchErrorKind::Reset, 2));
    assert_eq!(pool.health()[0].circuit, "closed");
}

/// As behind a firewall that has forgotten the connection, its packets vanish.
#[tokio::test]
async fn a_kept_connection_that_acknowledges_nothing_is_replaced_before_the_head_timeout() {
    const RETURN_NOTHING: socket2::SockFilter = socket2::SockFilter::new(0x06, 0, 0, 0);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let pool = pool_of(&[&format!("http://{}", listener.local_addr().expect("an address"))], |_| ());
    let mut forgotten = Vec::new();
    for _ in 0..2 {
        let answer = async {
            let (mut stream, _) = listener.accept().await.expect("a connection");
            read_head(&mut stream).await;
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await.expect("written");
            Ok(stream)
        };
        let ask = async { text(pool.fetch(get("/")).await?).await };
        let (stream, body) = tokio::try_join!(answer, ask).expect("answered");
        assert_eq!(body, "ok");
        socket2::SockRef::from(&stream).attach_filter(&[RETURN_NOTHING]).expect("a filter");
        forgotten.push(stream);
    }
}
