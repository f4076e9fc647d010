//! A response that precedes the end of its request.

use starling_tests::{
    Node, NodeBuilder, Received, Reply, Request, TestCa, TestOrigin,
    frames::{Incoming, Peer, code, data, flag, kind, post},
    require,
};
use tokio::process::Command;

async fn refusing_posts() -> (TestOrigin, NodeBuilder) {
    let origin = TestOrigin::start(|_: &Received| Reply::new(200)).await;
    let service = format!(
        "[[services]]\nname = 'site'\nhosts = ['*']\norigins = [{:?}]\nrules = [{{ respond = 403 }}]\n",
        origin.url()
    );
    (origin, Node::builder().toml(service))
}

#[tokio::test]
async fn curl_gets_the_refusal_of_an_upload_of_any_size() {
    require("curl");
    let dir = tempfile::tempdir().unwrap();
    let (_origin, builder) = refusing_posts().await;
    let node = builder.certificate(&TestCa::new().issue(dir.path(), "edge", &["localhost"])).start().await;
    for bytes in [6, 30_000, 3_000_000] {
        std::fs::write(dir.path().join("body"), vec![b'x'; bytes]).unwrap();
        let output = Command::new("curl")
            .current_dir(dir.path())
            .args([
                "--silent",
                "--show-error",
                "--insecure",
                "--http2",
                "--noproxy",
                "*",
                "--data-binary",
                "@body",
            ])
            .args(["--output", "response", "--write-out", "%{http_version} %{http_code}\n"])
            .arg(format!("https://{}/[1-20]", node.https()))
            .output()
            .await
            .unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(String::from_utf8_lossy(&output.stdout), "2 403\n".repeat(20), "{bytes} bytes: {errors}");
    }
}

#[tokio::test]
async fn an_upload_that_nobody_reads_does_not_block_its_connection() {
    let node =
        Node::builder().toml("[[services]]\nname = 'site'\nhosts = ['*']\nrules = [{ respond = 200 }]\n");
    let node = node.start().await;
    let mut connection = node.connect().await;
    for _ in 0..2 {
        connection.send(&Request::new("POST", "/").body(vec![0; 30_000])).await.unwrap().expect_status(200);
    }
    node.send(Request::new("POST", "/").body(vec![0; 12 << 20])).await.expect_status(200);
}

#[tokio::test]
async fn only_a_request_that_does_not_end_is_reset() {
    let (_origin, builder) = refusing_posts().await;
    let node = builder.start().await;
    let mut client = Peer::greeted(node.http(), &[]).await.unwrap();
    client.send(&post(1, "/")).await;
    assert_eq!(client.response(1).await.unwrap().0, 403);
    client.send(&[data(1, flag::END_STREAM, "late"), post(3, "/")].concat()).await;
    let reset = loop {
        match client.next().await {
            Incoming::Frame(frame) if frame.kind == kind::RST_STREAM => break frame,
            Incoming::Frame(_) => {}
            other => panic!("{other:?}"),
        }
    };
    assert_eq!((reset.stream, reset.error_code()), (3, Some(code::NO_ERROR)));
}
