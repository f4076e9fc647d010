//! The cache of a whole node: its sockets, origins, disks, commands and admin API.
//!
//! What needs none of these is tested in `node/edge/src/tests/standalone/`.

pub(crate) mod encoding;
mod fast_path;
mod growth;
mod origins;
mod popular_text;
mod purge;
mod repair;
mod reuse;
mod routes;
mod services;
mod streaming;

use starling_tests::{Node, Received, Reply, Request, Response, TestOrigin};

/// The host that all requests of these tests name, so that purges can name it too.
const HOST: &str = "www.example.org";

/// A scripted origin with a node in front of it.
async fn site(handler: impl Fn(&Received) -> Reply + Send + Sync + 'static) -> (TestOrigin, Node) {
    let origin = TestOrigin::start(handler).await;
    let node = Node::before(&origin).await;
    (origin, node)
}

/// The same with these further keys of its service.
async fn site_with(
    keys: &str,
    handler: impl Fn(&Received) -> Reply + Send + Sync + 'static,
) -> (TestOrigin, Node) {
    let origin = TestOrigin::start(handler).await;
    let node = service(&format!("origins = [{:?}]\n{keys}", origin.url())).await;
    (origin, node)
}

/// A node whose one service has these keys.
async fn service(keys: &str) -> Node {
    Node::builder().toml(format!("[[services]]\nname = \"site\"\nhosts = [\"*\"]\n{keys}\n")).start().await
}

/// `GET target` of [`HOST`].
async fn get(node: &Node, target: &str) -> Response {
    get_with(node, target, &[]).await
}

/// `GET target` of [`HOST`] with more fields.
async fn get_with(node: &Node, target: &str, headers: &[(&str, &str)]) -> Response {
    node.send(request(target, headers)).await
}

fn request(target: &str, headers: &[(&str, &str)]) -> Request {
    headers.iter().fold(Request::get(target).host(HOST), |request, (name, value)| request.header(name, value))
}

/// Waits until the node has exactly this many requests in flight.
async fn under_way(node: &Node, requests: u32) {
    node.metric_is("starling_requests_in_flight", &[], requests.into()).await;
}
