//! Pages with includes, and rewritten HTML.

mod esi;
mod html;
mod varnish;

use starling_tests::{
    Latch, Node, NodeBuilder, Received, Reply, Request, Response, TestCa, TestOrigin, gzip,
};

use crate::caching::encoding;

const HOST: &str = "shop.example.org";
const BROWSER: (&str, &str) = ("accept-encoding", "gzip, deflate, br, zstd");

/// A node whose service has these further keys, beside a second service.
fn shop(origin: &TestOrigin, keys: &str) -> NodeBuilder {
    let service = |name, host| {
        format!("[[services]]\nname = \"{name}\"\nhosts = [\"{host}\"]\norigins = [{:?}]\n", origin.url())
    };
    Node::builder().toml(format!(
        "{}{}{keys}\n",
        service("other", "other.example.org"),
        service("shop", HOST)
    ))
}

fn page(text: impl Into<String>) -> Reply {
    Reply::cacheable(text.into()).header("content-type", "text/html; charset=utf-8")
}

fn request(method: &str, target: &str, fields: &[(&str, &str)]) -> Request {
    let request = Request::new(method, target).host(HOST);
    fields.iter().fold(request, |request, (name, value)| request.header(name, value))
}

async fn get(node: &Node, target: &str, fields: &[(&str, &str)]) -> Response {
    node.send(request("GET", target, fields)).await
}

async fn decoded(response: &Response) -> String {
    match response.header("content-encoding") {
        Some(_) => encoding::decoded(response).await,
        None => response.text(),
    }
}
