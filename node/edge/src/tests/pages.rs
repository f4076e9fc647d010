//! Pages with includes in a mesh.

use starling_proto::wire::Refusal;

use super::{
    fixture::{Setup, TestMesh, fetch, refusal},
    origin::Page,
};

#[tokio::test]
async fn each_node_assembles_the_page_and_a_purge_replaces_only_its_part() {
    let places = [("eu", "lon"), ("eu", "lon"), ("eu", "fra")];
    let service = |service: &mut crate::ServiceSettings| service.esi = Some(true);
    let world = TestMesh::of(Setup { shields: vec![("eu", vec![2])], service, ..Setup::at(places) }).await;
    let put = |path, text: &str| {
        world.origin.put(path, Page::new(text.to_owned()).with("content-type", "text/html"));
    };
    let everywhere = async |expected: &str, origin_requests| {
        for node in [0, 1, 2, 0, 1, 2] {
            let page = world.ask(node, http::Method::GET, "/", &[("if-none-match", "*")]).await;
            assert_eq!((page.whole(), page.field("starling-esi")), (&expected.to_owned().into(), ""));
        }
        assert_eq!((world.origin.count("/"), world.origin.count("/menu")), origin_requests);
    };
    put("/", "a<esi:include src='/menu'/>");
    put("/menu", "1");
    everywhere("a1", (1, 1)).await;

    put("/", "b<esi:include src='/menu'/>");
    put("/menu", "2");
    for (path, expected, origin_requests) in [("/menu", "a2", (1, 2)), ("/", "b2", (2, 2))] {
        world.purge(0, path).await;
        world.replicate(0, [1, 2]).await;
        everywhere(expected, origin_requests).await;
    }

    // These fetches name no service, as those of a release without ESI.
    assert_eq!(refusal(world.serve_peer(2, fetch("/", true)).await), Refusal::NotServed);
    assert!(world.serve_peer(2, fetch("/menu", true)).await.is_ok());
    world.close().await;
}
