//! Request encoding and retries.

use super::{
    super::{Request, error::FetchErrorKind},
    script::{Action, Scripted, get, last, ok, pool_of, post, request, send_raw, text},
    secure::{Secure, http2},
};
use http::{HeaderValue, Method};
use std::time::Duration;
use tokio::sync::mpsc;

#[tokio::test]
async fn the_request_goes_out_as_it_came() {
    let mut origin = Scripted::start(vec![ok("hi")]).await;
    let pool = pool_of(&[&origin.url], |_| ());
    let mut asked = get("/a//b/../c?x=%2f&y");
    asked.headers.insert("x-one", HeaderValue::from_static("1"));
    asked.headers.insert("transfer-encoding", HeaderValue::from_static("chunked"));
    assert_eq!(text(pool.fetch(asked).await.expect("answered")).await.expect("whole"), "hi");
    let head = origin.heads.recv().await.expect("asked");
    assert_eq!(
        head,
        "GET /a//b/../c?x=%2f&y HTTP/1.1\r\nhost: client.example\r\nx-one: 1\r\ncdn-loop: starling\r\n\r\n"
    );
}

#[tokio::test]
async fn a_request_body_is_framed_by_length_or_chunks_and_an_empty_post_has_length_zero() {
    for (asked, expected) in [
        (post("abc", Some(3)), "content-length: 3"),
        (post("abc", None), "transfer-encoding: chunked"),
        (post("", Some(0)), "content-length: 0"),
        (Request { body_bytes: None, ..get("/") }, "transfer-encoding: chunked"),
    ] {
        let mut origin = Scripted::start(vec![ok("")]).await;
        let pool = pool_of(&[&origin.url], |s| s.host_header = Some("site.example".to_owned()));
        drop(pool.fetch(asked).await.expect("answered"));
        let head = origin.heads.recv().await.expect("asked");
        assert!(head.contains(expected), "{head}");
        assert!(head.contains("host: site.example"), "{head}");
    }
}

#[tokio::test]
async fn a_request_that_cannot_be_sent_unchanged_is_not_sent() {
    let origin = Scripted::start(vec![ok("")]).await;
    let pool = pool_of(&[&origin.url], |_| ());
    for (path, host) in [("/a b", "h"), ("/a#b", "h"), ("a", "h"), ("/", "a b"), ("/", "u@h"), ("/", "")] {
        let asked = Request { host: host.to_owned(), ..get(path) };
        let error = pool.fetch(asked).await.expect_err("refused");
        assert_eq!(error.kind, FetchErrorKind::BadRequest, "{path} {host}");
    }
    assert_eq!(origin.count(), 0);
}

#[tokio::test]
async fn a_connection_is_used_again() {
    let origin = Scripted::start(vec![ok("one"), ok("two")]).await;
    let pool = pool_of(&[&origin.url], |_| ());
    for expected in ["one", "two"] {
        assert_eq!(text(pool.fetch(get("/")).await.expect("answered")).await.expect("whole"), expected);
    }
    let stats = pool.counters()[0];
    assert_eq!((stats.requests.get(), stats.connects.get(), stats.reuses.get()), (2, 1, 1));
}

#[tokio::test]
async fn a_connection_that_the_origin_closed_is_not_used_again() {
    let end = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
    let origin = Scripted::start(vec![last(end)]).await;
    let pool = pool_of(&[&origin.url], |_| ());
    for _ in 0..3 {
        text(pool.fetch(post("x", Some(1))).await.expect("answered")).await.expect("whole");
    }
    assert_eq!(origin.count(), 3);
}

#[tokio::test]
async fn an_origin_that_closes_on_a_request_is_asked_once_on_a_new_connection() {
    // A safe request on a connection that was used before may have met its end, and is sent once more.
    for (script, method, asked) in [
        (vec![last("")], Method::GET, 1),
        (vec![last("")], Method::POST, 1),
        (vec![ok(""), last("")], Method::GET, 3),
        (vec![ok(""), last("")], Method::POST, 2),
    ] {
        let is_new = script.len() == 1;
        let origin = Scripted::start(script).await;
        let pool = pool_of(&[&origin.url], |_| ());
        if !is_new {
            text(pool.fetch(get("/")).await.expect("answered")).await.expect("whole");
        }
        let error = pool.fetch(request(method, "/")).await.expect_err("closed");
        assert_eq!(error.kind, FetchErrorKind::Reset);
        assert_eq!(origin.count(), asked);
    }
}

#[tokio::test]
async fn a_connection_past_its_keep_alive_timeout_is_not_reused() {
    let granted = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nKeep-Alive: timeout=0\r\n\r\n";
    let origin = Scripted::start(vec![send_raw(granted)]).await;
    let pool = pool_of(&[&origin.url], |_| ());
    for _ in 0..2 {
        text(pool.fetch(get("/")).await.expect("answered")).await.expect("whole");
    }
    assert_eq!(pool.counters()[0].connects.get(), 2);
}

#[tokio::test]
async fn an_idle_connection_to_apache_is_closed_unless_the_operator_wants_it() {
    for (server, warm_connections, kept) in [
        ("Apache/2.4.62 (Debian)", None, 0),
        ("Apache", None, 0),
        ("Apache", Some(1), 1),
        ("Apache-Coyote/1.1", None, 1),
    ] {
        let head = format!("HTTP/1.1 200 OK\r\nContent-Length: 0\r\nServer: {server}\r\n\r\n");
        let origin = Scripted::start(vec![send_raw(head)]).await;
        let pool = pool_of(&[&origin.url], |settings| settings.warm_connections = warm_connections);
        text(pool.fetch(get("/")).await.expect("answered")).await.expect("whole");
        tokio::time::pause();
        tokio::time::sleep(Duration::from_millis(100)).await;
        tokio::time::resume();
        assert_eq!(pool.health()[0].idle_connections, kept, "{server}");
    }
}

#[tokio::test]
async fn a_connection_that_is_old_takes_no_more_requests() {
    let http1_origin = Scripted::start(vec![ok("")]).await;
    let http2_origin = Secure::start(b"h2", |stream, count| http2(stream, count, 0)).await;
    for url in [&http1_origin.url, &http2_origin.url] {
        let pool = pool_of(&[url], |s| {
            s.connection_age_max = Duration::ZERO;
            s.tls_verify = false;
        });
        for _ in 0..3 {
            text(pool.fetch(get("/")).await.expect("answered")).await.expect("whole");
        }
        assert_eq!(pool.counters()[0].connects.get(), 3, "{url}");
    }
}

#[tokio::test]
async fn interim_responses_are_handed_on_except_100() {
    let answer = "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n\
                  HTTP/1.1 102 Processing\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
    let origin = Scripted::start(vec![send_raw(answer)]).await;
    let pool = pool_of(&[&origin.url], |_| ());
    let (interim, mut interims) = mpsc::channel(4);
    let asked = Request { interim: Some(interim), ..get("/") };
    assert_eq!(pool.fetch(asked).await.expect("answered").status, 200);
    let hints = interims.recv().await.expect("103");
    assert_eq!((hints.status.as_u16(), &hints.headers["link"]), (103, &HeaderValue::from_static("</a>")));
    assert_eq!(interims.recv().await.expect("102").status.as_u16(), 102);
    assert!(interims.recv().await.is_none());
}

#[tokio::test]
async fn a_body_that_breaks_its_word_is_the_clients_fault() {
    let origin = Scripted::start(vec![Action::Silence]).await;
    let pool = pool_of(&[&origin.url], |_| ());
    for bytes in [2, 9] {
        let error = pool.fetch(post("abc", Some(bytes))).await.expect_err("wrong length");
        assert_eq!(error.kind, FetchErrorKind::RequestBody);
    }
    assert_eq!(pool.health()[0].in_flight, 0);
}

#[tokio::test]
async fn a_silent_origin_is_left_after_the_head_timeout_and_not_asked_again() {
    let mut origin = Scripted::start(vec![Action::Silence]).await;
    let pool = pool_of(&[&origin.url], |s| s.head_timeout = Duration::from_millis(20));
    let error = pool.fetch(get("/")).await.expect_err("silent");
    assert_eq!(error.kind, FetchErrorKind::HeadTimeout);
    assert!(error.is_timeout());
    origin.ended.recv().await.expect("the connection is closed");
    assert_eq!((origin.count(), pool.health()[0].in_flight), (1, 0));
}

#[tokio::test]
async fn a_request_cancelled_before_the_head_frees_its_permit_and_connection() {
    let mut origin = Scripted::start(vec![Action::Silence]).await;
    let pool = pool_of(&[&origin.url], |s| s.concurrency_max = 1);
    let mut tasks = tokio::task::JoinSet::new();
    let asking = pool.clone();
    tasks.spawn(async move { asking.fetch(get("/")).await.map(drop) });
    origin.heads.recv().await.expect("asked");
    assert_eq!(pool.health()[0].in_flight, 1);
    tasks.shutdown().await;
    assert_eq!(pool.health()[0].in_flight, 0);
    origin.ended.recv().await.expect("the connection is closed");
}

#[tokio::test]
async fn an_origin_may_have_a_path_that_nobody_sees() {
    let mut origin = Scripted::start(vec![send_raw(
        "HTTP/1.1 302 Found\r\nLocation: /bucket/a/\r\nContent-Length: 0\r\n\r\n",
    )])
    .await;
    let pool = pool_of(&[&format!("{}/bucket/", origin.url)], |_| ());
    let response = pool.fetch(get("/a?b")).await.expect("answered");
    assert_eq!(response.headers["location"], "/a/");
    assert!(origin.heads.recv().await.expect("asked").starts_with("GET /bucket/a?b HTTP/1.1\r\n"));
}

#[tokio::test]
async fn a_value_with_a_line_end_adds_no_field() {
    let mut origin = Scripted::start(vec![ok("hi")]).await;
    let mut asked: Box<crate::parsed::Request> = get("/").into();
    asked.headers.extend([("a", "1\r\nb: 2"), ("via", "1.1 n")]);
    pool_of(&[&origin.url], |_| ()).send(asked).await.expect("answered");
    let head = origin.heads.recv().await.expect("asked");
    assert_eq!(head, "GET / HTTP/1.1\r\nhost: client.example\r\nvia: 1.1 n\r\n\r\n");
}
