//! HTTP/3 through a whole node.

use starling_tests::{H3Client, Node, Reply, Request, TestCa, TestOrigin};

const HOST: &str = "www.example.org";

#[tokio::test(flavor = "multi_thread")]
async fn cached_responses_are_served_over_http3_which_is_advertised() {
    let origin = TestOrigin::start(|_| Reply::cacheable("content")).await;
    let (ca, dir) = (TestCa::new(), tempfile::tempdir().expect("a temporary directory can be made"));
    let files = ca.issue(dir.path(), "edge", &[HOST]);
    let service = format!(
        r#"[[services]]
        name = "site"
        hosts = ["*"]
        origins = [{:?}]
        rules = [{{ when = 'http.request.uri.path eq "/old" and ip.src eq 127.0.0.1 and ssl', rewrite = "/b" }}]"#,
        origin.url()
    );
    let node = Node::builder().toml(service).certificate(&files).start().await;
    let address = node.https();

    let (mut tcp, _, _) = ca.connect(address, HOST, &["http/1.1"]).await.expect("the node speaks TLS");
    let told = tcp.send(&Request::get("/a").host(&format!("{HOST}:{}", address.port()))).await;
    let told = told.expect("an answer");
    let alternative = format!("h3=\":{}\"; ma=86400", address.port());
    assert_eq!(told.header("alt-svc"), Some(alternative.as_str()));

    let client =
        H3Client::connect(&ca, address, HOST).await.expect("the UDP port of the same number answers");
    for _ in 0..2 {
        assert_eq!(client.get("/old").await.expect("an answer"), b"content");
    }
    assert_eq!((origin.count("/old"), origin.count("/b")), (0, 1), "a rule has rewritten the request");
    let received = node.metrics().await.get("starling_requests_received_total", &[("version", "3")]);
    assert_eq!(received, Some(2.0));
}
