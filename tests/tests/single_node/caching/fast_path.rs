//! The fast path of hits: bodies that leave by `sendfile`.

use serde_json::json;
use starling_tests::{Node, Received, Reply, Request, TestOrigin, content};

#[tokio::test]
async fn a_popular_body_comes_from_a_file_until_it_is_purged() {
    for bytes in [64 << 10, (1 << 20) + 7] {
        let (old, new) = (content(1, bytes), content(2, bytes));
        let served = old.clone();
        let origin = TestOrigin::start(move |_: &Received| Reply::cacheable(served.clone())).await;
        let node = Node::before(&origin).await;
        let mut client = node.connect().await;
        // Requests that are sent together fill the socket, so bodies leave in parts.
        let request = Request::get("/a").host("a.test");
        client.write(request.encode("a.test").repeat(100)).await.expect("is taken");
        for _ in 0..100 {
            assert!(client.read_response("GET").await.expect("is answered").body == old);
        }
        let files = std::fs::read_dir(format!("/proc/{}/fd", node.pid())).expect("is listed");
        let files = files.filter_map(|file| std::fs::read_link(file.ok()?.path()).ok());
        assert_eq!(files.filter(|file| file.to_string_lossy().contains("starling-body")).count(), 1);
        let served = new.clone();
        origin.answer(move |_: &Received| Reply::cacheable(served.clone()));
        node.purge(json!({ "urls": ["http://a.test/a"] })).await;
        for _ in 0..2 {
            assert!(client.send(&request).await.expect("is answered").body == new);
        }
        assert_eq!(origin.total(), 2);
    }
}
