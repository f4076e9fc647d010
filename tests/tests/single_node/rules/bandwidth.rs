//! Limits on bytes. The rates themselves are tested in virtual time, in `edge`.

use starling_tests::{H2Client, H3Client, Latch, TestCa, content, until};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn rules_and_the_cap_delay_hits_and_misses_of_all_versions() {
    let origin = TestOrigin::start(|request| Reply::file(request, content(1, 100_000), "\"1\"")).await;
    let (ca, dir) = (TestCa::new(), tempfile::tempdir().unwrap());
    let files = ca.issue(dir.path(), "edge", &[HOST]);
    let try_keys = async |keys: &str| {
        let node = Node::builder().toml(file(&origin, keys)).certificate(&files).start().await;
        let h2 = H2Client::connect(node.http()).await;
        let h3 = H3Client::connect(&ca, node.https(), HOST).await.unwrap();
        let mut before = 0.0;
        for path in ["/1", "/1", "/2", "/2", "/3", "/3"] {
            let body = match path {
                "/1" => get(&node, path, &[]).await.body.to_vec(),
                "/2" => h2.send(&request("GET", path, &[])).await.unwrap().body.to_vec(),
                _ => h3.get(path).await.unwrap(),
            };
            let delayed = node.metrics().await.get("starling_bandwidth_delayed_bytes_total", &[]).unwrap();
            assert!(body == content(1, 100_000) && delayed > before, "{keys}: {path}");
            before = delayed;
        }
    };
    tokio::join!(
        try_keys("rules = [{ bandwidth.rate = 200000 }]"),
        try_keys("[limits]\noutput_rate_max = 200000")
    );
    assert_eq!(origin.total(), 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_network_has_its_parallel_downloads_until_they_end() {
    let (origin, node) =
        site("rules = [{ name = 'fair', bandwidth = { parallel = 1, by = ['ip/24'] } }]").await;
    let latch = Latch::new();
    let held = latch.clone();
    origin.answer(move |request| match request.path() {
        "/held" => Reply::cacheable(content(1, 300_000)).body_waits_at(100_000, &held),
        _ => Reply::cacheable(content(1, 300_000)),
    });
    for _ in 0..20 {
        assert!(get_from(&node, "/a", "192.0.2.1").await.body == content(1, 300_000));
    }
    let mut connection = node.connect().await;
    connection.begin(&request("GET", "/held", &[("x-forwarded-for", "192.0.2.1")])).await.unwrap();
    for target in ["/a", "/cold"] {
        assert_has(
            &get_from(&node, target, "192.0.2.2").await.expect_status(429).cache_status(),
            &["rate-limit"],
        );
    }
    get_from(&node, "/a", "198.51.100.1").await.expect_status(200);
    assert_eq!(origin.count("/cold"), 0);
    let explained =
        command(&node, &["rules", "explain", "http://www.example.org/a", "--ip", "192.0.2.1"]).await;
    assert_has(&explained, &["fair matches: bandwidth", "bandwidth of fair"]);
    node.metric_is("starling_bandwidth_refused_total", &[], 2.0).await;
    drop(connection);
    latch.open();
    until("the place of a client that has left is free", async || {
        match get_from(&node, "/a", "192.0.2.2").await.status {
            200 => Ok(()),
            status => Err(status.to_string()),
        }
    })
    .await;
}
