//! `[[logs]]`.

use std::{collections::BTreeSet, fs, sync::Arc};

use async_compression::tokio::bufread::GzipDecoder;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use starling_tests::{CertFiles, TestCa};
use tokio::{
    io::AsyncReadExt as _,
    net::{TcpListener, TcpStream},
};

use super::*;

fn sink(name: &str, url: &str, more: &str) -> String {
    format!("[[logs]]\nname = {name:?}\nurl = \"{url}/{name}\"\nflush_ms = 20\n{more}\n")
}

/// The lines that were posted to `/name`, without repeated batches.
async fn lines(receiver: &TestOrigin, name: &str) -> Vec<String> {
    let (mut ids, mut lines) = (BTreeSet::new(), Vec::new());
    for batch in receiver.requests().into_iter().filter(|batch| &batch.target[1..] == name) {
        let mut text = String::new();
        match batch.header("content-encoding") {
            Some("gzip") => GzipDecoder::new(&batch.body[..]).read_to_string(&mut text).await.unwrap(),
            _ => (&batch.body[..]).read_to_string(&mut text).await.unwrap(),
        };
        assert_eq!(batch.joined("starling-batch-lines"), text.lines().count().to_string());
        if ids.insert(batch.joined("starling-batch-id")) {
            lines.extend(text.lines().map(str::to_owned));
        }
    }
    lines
}

/// Terminates TLS in front of a receiver, and returns its URL.
async fn behind_tls(receiver: &TestOrigin, files: &CertFiles) -> String {
    let chain = vec![CertificateDer::from_pem_file(&files.cert).unwrap()];
    let config =
        rustls::ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, PrivateKeyDer::from_pem_file(&files.key).unwrap());
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config.unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, inner) = (format!("https://{}", listener.local_addr().unwrap()), receiver.address());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let handshake = acceptor.accept(stream);
            tokio::spawn(async move {
                tokio::io::copy_bidirectional(&mut handshake.await?, &mut TcpStream::connect(inner).await?)
                    .await
            });
        }
    });
    url
}

#[tokio::test]
async fn every_format_arrives_over_https_at_a_trusted_receiver() {
    let (origin, receiver, dir, ca) =
        (origin().await, receiver(204).await, tempfile::tempdir().unwrap(), TestCa::new());
    let url = behind_tls(&receiver, &ca.issue(dir.path(), "logs", &["127.0.0.1"])).await;
    let (ca_file, headers) = (dir.path().join("ca.pem"), dir.path().join("headers"));
    fs::write(&ca_file, ca.pem()).unwrap();
    fs::write(&headers, "\u{feff}# The key.\r\nAuthorization: Bearer key\r\n\r\n").unwrap();
    let sinks = [
        ("own", ""),
        ("cloudflare", "format = 'cloudflare'"),
        ("common", "format = 'common'\ngzip = false"),
        ("errors", "template = '${node} ${status} ${path}'\nwhere = 'status>=500'"),
    ];
    let sinks = sinks.map(|(name, more)| {
        sink(name, &url, &format!("{more}\nca_file = {ca_file:?}\nheaders_file = {headers:?}"))
    });
    let node = Node::builder()
        .origin(origin.url())
        .toml(sinks.concat() + &sink("untrusted", &url, ""))
        .start()
        .await;
    let mut connection = node.connect().await;
    for target in ["/a?b", "/a?b", "/broken"] {
        connection.send(&starling_tests::Request::get(target)).await.unwrap();
    }

    let own: Vec<_> = at_least(3, async || lines(&receiver, "own").await).await.iter().map(json).collect();
    assert_eq!([&own[0]["cache"], &own[1]["cache"], &own[1]["node"]], ["miss", "hit", "test-1"]);
    assert!(own[0]["origin_status"] == 200 && own[1]["origin"].is_null(), "{own:?}");
    let hit = json(&at_least(3, async || lines(&receiver, "cloudflare").await).await[1]);
    assert_eq!(
        [&hit["CacheCacheStatus"], &hit["ClientRequestURI"], &hit["ClientIP"]],
        ["hit", "/a?b", "127.0.0.1"]
    );
    assert_eq!(hit["RayID"].as_str().unwrap(), own[1]["request_id"].to_string());
    let common = at_least(3, async || lines(&receiver, "common").await).await;
    assert!(common[0].ends_with(" +0000] \"GET /a?b HTTP/1.1\" 200 4"), "{common:?}");
    assert_eq!(at_least(1, async || lines(&receiver, "errors").await).await, ["test-1 500 /broken"]);
    assert!(problem(&node, "[[logs]] untrusted").await.contains("certificate"));
    assert!(receiver.requests().iter().all(|batch| batch.header("authorization") == Some("Bearer key")));
    node.metric_is("starling_log_sink_lines_total", &[("sink", "own")], 3.0).await;
}

#[tokio::test]
async fn a_batch_outlasts_an_outage_and_a_crash_with_its_id() {
    let (origin, receiver) = (origin().await, receiver(503).await);
    let toml = sink("main", &receiver.url(), "template = '${path}'");
    let mut node = Node::builder().origin(origin.url()).toml(toml).start().await;
    node.get("/before-the-crash").await;
    receiver.asked("/main", 2).await;
    problem(&node, "answers 503").await;
    node.kill9().await;
    node.restart().await;
    node.get("/before-the-stop").await;
    assert!(node.stop().await.success());

    receiver.answer(|_| Reply::new(200));
    node.restart().await;
    node.metric_is("starling_log_sink_lines_total", &[], 2.0).await;
    assert_eq!(lines(&receiver, "main").await, ["/before-the-crash", "/before-the-stop"]);
    assert_eq!(fs::read_dir(node.data().join("log-spool/main")).unwrap().count(), 0);
}

#[tokio::test]
async fn a_rejected_batch_is_counted_and_holds_up_no_other() {
    let origin = origin().await;
    let receiver =
        TestOrigin::start(|batch| Reply::new(if batch.body == "/bad\n" { 400 } else { 200 })).await;
    let toml = sink("main", &receiver.url(), "template = '${path}'\ngzip = false");
    let node = Node::builder().origin(origin.url()).toml(toml).start().await;
    node.get("/bad").await;
    receiver.asked("/main", 1).await;
    node.get("/good").await;
    node.metric_is("starling_log_sink_lines_total", &[], 1.0).await;
    node.metric_is("starling_log_sink_dropped_lines_total", &[("reason", "rejected")], 1.0).await;
}

#[tokio::test]
async fn reloads_under_load_lose_and_repeat_no_line() {
    let (origin, wrong, right) = (origin().await, receiver(401).await, receiver(200).await);
    let node = Node::builder().origin(origin.url()).toml("").start().await;
    let toml = |receiver: &TestOrigin| sink("main", &receiver.url(), "template = '${request_id}'");
    reload(&node, &toml(&wrong)).await;
    let (is_done, mut sent) = (std::cell::Cell::new(false), 0);
    let load = async {
        let mut connection = node.connect().await;
        while !is_done.get() && sent < 900 {
            connection.send(&starling_tests::Request::get("/")).await.unwrap();
            sent += 1;
        }
    };
    let reloads = async {
        wrong.asked("/main", 1).await;
        for _ in 0..3 {
            reload(&node, &toml(&right)).await;
        }
        is_done.set(true);
    };
    tokio::join!(load, reloads);
    node.metric_is("starling_log_sink_lines_total", &[], sent as f64).await;
    assert_eq!(BTreeSet::from_iter(lines(&right, "main").await).len(), sent);
    reload(&node, "").await;
    assert_eq!(node.metrics().await.get("starling_log_sink_lines_total", &[]), None);
}
