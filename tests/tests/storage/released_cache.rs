//! This release serves what an earlier one has cached. `tests/fixtures/README.md` tells how the archive is made.

use std::ops::Range;

use bytes::Bytes;
use serde_json::json;
use starling_tests::{Node, NodeBuilder, Reply, Request, TestOrigin, workspace};

use crate::first_release::tar;

const HOST: &str = "www.example.org";
const MIB: usize = 1 << 20;
const LONG: usize = 17 * MIB;
const WHOLE: [(&str, usize); 5] =
    [("/empty", 0), ("/short", 100), ("/medium", MIB), ("/long", LONG), ("/without-ranges", LONG)];
const PARTS: [Range<usize>; 2] = [2 * MIB..3 * MIB, 12 * MIB..13 * MIB];

fn archive() -> String {
    workspace().join("tests/fixtures/cache-412c7f4f.tar.gz").display().to_string()
}

/// Each slice differs from the others, and compresses well.
fn body(length: usize) -> Bytes {
    let pieces: Vec<_> = (0..=length >> 17).map(|number| vec![number as u8; 1 << 17]).collect();
    Bytes::from(pieces.concat()).slice(..length)
}

async fn origin() -> TestOrigin {
    TestOrigin::start(|request| {
        let length = WHOLE.iter().find(|(path, _)| *path == request.path()).map_or(LONG, |whole| whole.1);
        let reply = match request.path() {
            "/without-ranges" => Reply::cacheable(body(length)),
            _ => Reply::file(request, body(length), "\"1\""),
        };
        reply.header("cache-control", "s-maxage=2147483647")
    })
    .await
}

fn node(origin: &TestOrigin) -> NodeBuilder {
    Node::builder().toml(format!(
        "[store]\nobject_lifetime_max_ms = \"36500d\"\n\
         [[services]]\nname = \"site\"\nhosts = [\"{HOST}\"]\norigins = [\"{}\"]\n",
        origin.url()
    ))
}

async fn read_whole(node: &Node, path: &str, length: usize) {
    let response = node.send(Request::get(path).host(HOST)).await.expect_status(200);
    assert!(response.body == body(length), "{path} differs");
}

async fn read_part(node: &Node, path: &str, part: Range<usize>) {
    let range = format!("bytes={}-{}", part.start, part.end - 1);
    let response = node.send(Request::get(path).host(HOST).header("range", &range)).await.expect_status(206);
    assert!(response.body == body(LONG).slice(part), "{range} of {path} differs");
}

async fn read_all(node: &Node) {
    for (path, length) in WHOLE {
        read_whole(node, path, length).await;
    }
    for part in PARTS {
        read_part(node, "/partial", part).await;
    }
}

#[tokio::test]
async fn long_and_partial_objects_of_an_earlier_release_are_served_and_completed() {
    let dir = tempfile::Builder::new().prefix("starling-test-").tempdir().expect("a directory");
    tar(&["-xzf", &archive()], dir.path());
    let origin = origin().await;
    let mut node = node(&origin).start_in(dir).await;
    read_all(&node).await;
    assert_eq!(origin.total(), 0, "all of it was there");

    read_whole(&node, "/partial", LONG).await;
    assert!((1..=LONG - 2 * MIB).contains(&(origin.body_bytes() as usize)), "only the gaps are fetched");
    let fetches = origin.total();
    assert!(node.stop().await.success());
    node.restart().await;
    read_all(&node).await;
    assert_eq!(origin.total(), fetches, "the old parts outlast the change of their record");
    read_whole(&node, "/partial", LONG).await;

    read_part(&node, "/purged", 0..100).await;
    assert_eq!(origin.count("/purged"), 1);
}

/// Regenerates the archive with the binary in `STARLING_BINARY`.
#[tokio::test]
#[ignore = "it is for who makes the archive"]
async fn make() {
    let origin = origin().await;
    let mut node = node(&origin).start().await;
    read_part(&node, "/purged", 0..100).await;
    read_all(&node).await;
    node.purge(json!({"service": "site", "urls": [format!("http://{HOST}/purged")], "wait": "applied"}))
        .await;
    assert!(node.stop().await.success());
    tar(&["-czf", &archive(), "--exclude=LOG*", "--exclude=LOCK", "data"], node.dir());
}
