//! A node without peers forms a group.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_node_alone_is_a_region() {
    let versioned = VersionedOrigin::start().await;
    let mesh = Mesh::builder().pop("eu", "lon", 1).origin(versioned.origin.url()).start().await;
    assert_eq!(mesh.led("eu", 1).await, "lon-1");
    all_answer(&mesh, "/a", 1).await;
    let version = versioned.next();
    let receipt = purge_news(mesh.node("lon-1"), "fenced").await;
    assert_eq!((applied(&receipt), &receipt["complete"]), (vec!["lon-1".to_owned()], &json!(true)));
    all_answer(&mesh, "/a", version).await;
}
