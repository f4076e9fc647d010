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
async fn a_range_comes_whole_from_the_new_version() {
    for (node, end) in [(0, 500), (1, 500), (0, 300_000), (1, 300_000)] {
        let new = Some(content(end).slice(50..));
        assert!(bodies_after_a_change(node, end - 1).await == [new.clone(), new], "{end} at node {node}");
    }
}
