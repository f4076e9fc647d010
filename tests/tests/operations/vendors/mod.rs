//! Other CDNs' official clients against a node, and an invalidation in a mesh.

mod clients;
mod forward;
mod mocks;
mod plugins;
mod refusals;

use starling_tests::{Mesh, Node, Reply, Request, TestOrigin, send, until};

const HOST: &str = "www.example.org";
const ROOT: &str = "the-token-of-the-operator";
const PAGES: [&str; 4] = ["/url", "/tagged", "/img/1", "/other"];

/// A site whose pages carry tags in the fields of each vendor, and the node before it.
async fn site() -> (TestOrigin, Node) {
    let origin = TestOrigin::start(|request| {
        let tag = match request.path() {
            "/tagged" => "News",
            path if path.starts_with("/img/") => "images",
            _ => "page",
        };
        Reply::cacheable(request.target.clone()).header("cache-tag", tag).header("surrogate-key", tag)
    })
    .await;
    let toml = format!(
        "[[services]]\nname = \"shop\"\nhosts = [\"{HOST}\"]\npurge_ids = [\"OLD-ID\"]\norigins = [\"{0}\"]\n\
         [[services]]\nname = \"blog\"\nhosts = [\"blog.example.org\"]\norigins = [\"{0}\"]\n\
         [[admin.tokens]]\nname = \"root\"\ntoken = \"{ROOT}\"\nscopes = [\"admin\"]\n",
        origin.url()
    );
    let node = Node::builder().toml(toml).token(ROOT).start().await;
    (origin, node)
}

async fn is_hit(node: &Node, page: &str) -> bool {
    node.get_with(page, &[("host", HOST)]).await.expect_status(200).is_hit()
}

/// A load balancer may send the status request for an invalidation to another node.
#[tokio::test(flavor = "multi_thread")]
async fn an_invalidation_is_the_same_at_every_node() {
    let mesh = Mesh::builder().args(&["--region-expect", "3"]).pop("eu", "lon", 3);
    let mesh = mesh.origin("http://127.0.0.1:1").start().await;
    mesh.led("eu", 3).await;
    let path = "/2020-05-31/distribution/default/invalidation";
    let id_of = async |name: &str, reference: &str| {
        let batch = format!(
            "<InvalidationBatch><CallerReference>{reference}</CallerReference><Paths><Quantity>1</Quantity>\
             <Items><Path>/*</Path></Items></Paths></InvalidationBatch>"
        );
        let answer = send(mesh.node(name).admin(), Request::new("POST", path).body(batch)).await;
        let answer = answer.expect_status(201).text();
        let id = answer.split_once("<Id>").and_then(|(_, rest)| rest.split_once("</Id>"));
        id.unwrap_or_else(|| panic!("no id: {answer}")).0.to_owned()
    };
    let id = id_of("lon-1", "r1").await;
    assert_eq!(id_of("lon-2", "r1").await, id);
    assert_ne!(id_of("lon-2", "r2").await, id);
    until("a node that did not take it says that it is complete", async || {
        let answer = send(mesh.node("lon-3").admin(), Request::get(&format!("{path}/{id}"))).await;
        let answer = answer.expect_status(200).text();
        if answer.contains("<Status>Completed</Status>") { Ok(()) } else { Err(answer) }
    })
    .await;
}
