//! Origins behind TLS, and HTTP/2.

use super::{
    super::{
        Request,
        error::FetchErrorKind,
        settings::{HttpVersion, Sni},
    },
    script::{get, pool_of, post, text},
    secure::{Secure, Shown, http1, http2, name},
};
use rcgen::{BasicConstraints, CertificateParams, IsCa};
use std::sync::atomic::Ordering::SeqCst;
use tokio::{sync::mpsc, task::JoinSet};

#[tokio::test]
async fn a_certificate_that_nobody_vouches_for_is_an_error_that_names_its_cause() {
    let origin = Secure::start(b"http/1.1", http1).await;
    let unknown = pool_of(&[&origin.url], |_| ());
    let other_name = origin.pool(|s| s.host_header = Some("other.example".to_owned()));
    for (pool, cause) in [
        (unknown, "TLS failed: neither the system nor `ca_file` trusts"),
        (other_name, "TLS failed: the origin's certificate is not for other.example but for [localhost]"),
    ] {
        let error = pool.fetch(get("/")).await.expect_err("not trusted");
        assert_eq!(error.kind, FetchErrorKind::Tls);
        let told = pool.health().remove(0).problem.expect("a problem");
        assert!(told.starts_with(cause), "{told}");
    }
    assert_eq!(origin.requests.load(SeqCst), 0);
}

/// `openssl req -x509` makes certificates that may sign others, and have no name but in the subject.
#[tokio::test]
async fn a_certificate_in_the_file_is_trusted_as_it_is() {
    for names in [vec!["localhost".to_owned()], vec![]] {
        let mut certificate = CertificateParams::new(names).expect("names");
        certificate.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let shown = Shown { alpn: b"http/1.1", certificate, is_choosy: false };
        let origin = Secure::show(shown, http1).await;
        let trusted = origin.trusted().fetch(get("/")).await.expect("answered");
        assert_eq!(text(trusted).await.expect("whole"), "secure");
        let other = Secure::start(b"http/1.1", http1).await;
        let stranger = pool_of(&[&origin.url], |s| s.ca_file = Some(other.ca_file.path().to_owned()));
        assert_eq!(stranger.fetch(get("/")).await.expect_err("not listed").kind, FetchErrorKind::Tls);
    }
}

/// Apache answers 421 to a request for another site than the connection was made for.
#[tokio::test]
async fn the_name_that_is_asked_for_is_the_one_that_is_sent_as_host() {
    let origin = Secure::start(b"http/1.1", name).await;
    let pool = origin.trusted();
    for host in ["a.example", "b.example:8443", "a.example", "192.0.2.1"] {
        let asked = Request { host: host.to_owned(), ..get("/") };
        let expected = if host.starts_with("192") { "localhost" } else { &host[..9] };
        assert_eq!(text(pool.fetch(asked).await.expect("answered")).await.expect("whole"), expected);
    }
    assert_eq!(pool.counters()[0].connects.get(), 3, "one for each name");
    for (sni, host_header, expected) in [
        (Sni::Origin, None, "localhost"),
        (Sni::Origin, Some("c.example"), "localhost"),
        (Sni::Name("localhost".to_owned()), None, "localhost"),
        (Sni::Host, Some("localhost:1"), "localhost"),
    ] {
        let pool = origin.pool(|s| {
            s.sni = sni;
            s.host_header = host_header.map(str::to_owned);
        });
        assert_eq!(text(pool.fetch(get("/")).await.expect("answered")).await.expect("whole"), expected);
    }
}

#[tokio::test]
async fn an_origin_that_speaks_for_its_own_name_alone_is_asked_for_that() {
    let certificate = CertificateParams::new(["localhost".to_owned()]).expect("a name");
    let origin = Secure::show(Shown { alpn: b"http/1.1", certificate, is_choosy: true }, name).await;
    let pool = origin.trusted();
    assert_eq!(text(pool.fetch(get("/")).await.expect("answered")).await.expect("whole"), "localhost");
}

#[tokio::test]
async fn a_certificate_is_trusted_by_file_or_by_not_asking() {
    let origin = Secure::start(b"http/1.1", http1).await;
    let unverified = pool_of(&[&origin.url], |s| s.tls_verify = false);
    for pool in [origin.trusted(), unverified] {
        assert_eq!(text(pool.fetch(get("/")).await.expect("answered")).await.expect("whole"), "secure");
    }
}

#[tokio::test]
async fn the_origin_gets_the_client_certificate() {
    let (seen, mut has_certificate) = mpsc::channel(2);
    let origin = Secure::start(b"http/1.1", move |stream, count| {
        seen.try_send(stream.get_ref().1.peer_certificates().is_some()).expect("there is room");
        http1(stream, count)
    })
    .await;
    let identified = origin.pool(|s| {
        s.client_cert_file = Some(origin.ca_file.path().to_owned());
        s.client_key_file = Some(origin.key_file.path().to_owned());
    });
    for (pool, expected) in [(origin.trusted(), false), (identified, true)] {
        pool.fetch(get("/")).await.expect("answered");
        assert_eq!(has_certificate.recv().await, Some(expected));
    }
}

#[tokio::test]
async fn a_renewed_file_of_the_ca_is_taken_up() {
    let origin = Secure::start(b"http/1.1", http1).await;
    let stranger = Secure::start(b"http/1.1", http1).await;
    let pool = origin.pool(|s| s.ca_file = Some(stranger.ca_file.path().to_owned()));
    pool.fetch(get("/")).await.expect_err("another CA has signed it");
    let renewed = std::fs::read_to_string(origin.ca_file.path()).expect("a file");
    std::fs::write(stranger.ca_file.path(), renewed).expect("a file");
    pool.fetch(get("/")).await.expect("answered");
}

#[tokio::test]
async fn requests_share_a_connection_over_http2_while_responses_are_small() {
    let origin = Secure::start(b"h2", |s, c| http2(s, c, 0)).await;
    let pool = origin.trusted();
    super::window::begin_sharing(&pool).await;
    let mut tasks = JoinSet::new();
    for _ in 0..8 {
        let pool = pool.clone();
        tasks.spawn(async move { text(pool.fetch(get("/a//b?x=%2f")).await.expect("answered")).await });
    }
    while let Some(body) = tasks.join_next().await {
        let body = body.expect("joined").expect("whole");
        assert_eq!(body, "GET https://client.example/a//b?x=%2f host=false");
    }
    let stats = pool.counters()[0];
    assert_eq!((stats.requests.get(), stats.connects.get()), (crate::sharing::SMALL_RESPONSES_MIN + 8, 1));
    assert_eq!(pool.health()[0].in_flight, 0);
}

#[tokio::test]
async fn early_hints_arrive_over_http2() {
    let origin = Secure::start(b"h2", |stream, _| async {
        let mut connection = h2::server::handshake(stream).await.expect("HTTP/2");
        while let Some(Ok((_, mut respond))) = connection.accept().await {
            let hints = http::Response::builder().status(103).header("link", "</a>").body(());
            respond.send_informational(hints.expect("a head")).expect("sent");
            respond.send_response(http::Response::new(()), true).expect("sent");
        }
    })
    .await;
    let (interim, mut interims) = mpsc::channel(4);
    let asked = Request { interim: Some(interim), ..get("/") };
    assert_eq!(origin.trusted().fetch(asked).await.expect("answered").status, 200);
    let hints = interims.recv().await.expect("103");
    assert_eq!((hints.status.as_u16(), hints.headers["link"].as_bytes()), (103, &b"</a>"[..]));
}

#[tokio::test]
async fn a_refused_stream_is_sent_again_once() {
    for asked in [get("/"), post("abc", Some(3))] {
        let origin = Secure::start(b"h2", |stream, count| http2(stream, count, 1)).await;
        text(origin.trusted().fetch(asked).await.expect("answered")).await.expect("whole");
        assert_eq!(origin.requests.load(SeqCst), 2);
    }
    let origin = Secure::start(b"h2", |stream, count| http2(stream, count, 9)).await;
    origin.trusted().fetch(get("/")).await.expect_err("refused again");
    assert_eq!(origin.requests.load(SeqCst), 2);
}

#[tokio::test]
async fn a_login_shares_no_http2_connection_and_ntlm_uses_http1() {
    let origin = Secure::start(b"h2,http/1.1", |stream, count| async move {
        match stream.get_ref().1.alpn_protocol() == Some(b"h2") {
            true => http2(stream, count, 0).await,
            false => http1(stream, count).await,
        }
    })
    .await;
    let pool = origin.trusted();
    for (client, credentials, is_http1, connects) in [
        ("", "", false, 1),
        ("ann", "NTLM 1", true, 2),
        ("ann", "", true, 2),
        ("bob", "Other 1", false, 3),
        ("eve", "Other 1", false, 4),
        ("bob", "Other 2", false, 4),
        ("", "Bearer 1", false, 4),
    ] {
        let mut request = get("/");
        for (name, value) in [(starling_base::handler::login::FIELD, client), ("authorization", credentials)]
        {
            if !value.is_empty() {
                request.headers.insert(name, http::HeaderValue::from_static(value));
            }
        }
        let body = text(pool.fetch(request).await.expect("answered")).await.expect("whole");
        assert_eq!(
            (body == "secure", pool.counters()[0].connects.get()),
            (is_http1, connects),
            "{client} {credentials}"
        );
    }
}

#[tokio::test]
async fn an_origin_that_offers_http2_gets_the_chosen_version() {
    let origin = Secure::start(b"h2,http/1.1", |stream, count| async move {
        if stream.get_ref().1.alpn_protocol() == Some(b"h2") {
            http2(stream, count, 0).await;
        } else {
            http1(stream, count).await;
        }
    })
    .await;

    for (version, http1_connections) in [(HttpVersion::Auto, 0), (HttpVersion::Http1, 1)] {
        let pool = origin.pool(|settings| settings.http_version = version);
        for _ in 0..2 {
            text(pool.fetch(get("/")).await.expect("answered")).await.expect("whole");
        }
        assert_eq!(pool.health()[0].idle_connections, http1_connections, "{version:?}");
    }
}
