//! Ranges that are stored in part when the origin changes.

use bytes::Bytes;
use http::Method;

use super::{
    fixture::{TestMesh, content},
    origin::Page,
};

/// Stores the start of an object, replaces it at the origin, and asks twice for a range that begins in the stored part.
async fn bodies_after_a_change(node: usize, last: usize) -> [Option<Bytes>; 2] {
    let world = TestMesh::new(2).await;
    let path = world.path_of("a", 0);
    world.origin.put(&path, Page::new(vec![0; 400_000]));
    world.ask(0, Method::GET, &path, &[("range", "bytes=0-99")]).await;
    world.origin.put(&path, Page::new(content(400_000)).with("etag", "\"v2\""));
    let range = format!("bytes=50-{last}");
    let get = async || world.ask(node, Method::GET, &path, &[("range", &range)]).await.body;
    let bodies = [get().await, get().await];
    world.close().await;
    bodies
}

#[tokio::test]
async fn a_short_range_comes_whole_from_the_new_version() {
    for node in [0, 1] {
        let [first, _] = bodies_after_a_change(node, 499).await;
        assert_eq!(first, Some(content(500).slice(50..)), "at node {node}");
    }
}

#[tokio::test]
async fn a_long_range_breaks_only_once() {
    assert!(bodies_after_a_change(0, 299_999).await == [None, Some(content(300_000).slice(50..))]);
}
