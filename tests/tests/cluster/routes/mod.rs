//! Routing as operators, routers and resolvers see it: announcements, drains, sidecars, DNS and shutdown.
//!
//! Routers and BIRD's control socket are mocked. Some tests also run a real BIRD, ExaBGP or `dig`.

mod bgp;
mod dns;
mod drain;
mod flows;
mod here;
mod learning;
mod nearest;
mod peering;
mod pop;
mod real;
mod reasons;
mod released;
mod reload;
mod resolver;
mod sidecars;

use std::path::Path;

use serde_json::Value;
use starling_tests::{
    Incoming, Latch, Mesh, Node, NodeBuilder, Output, Request, Response, Router, Sidecar, TestOrigin,
    starling, try_send, until,
};
use tokio::{process::Command, task::JoinHandle};

const DONE: Option<i32> = Some(0);
const FAILED: Option<i32> = Some(1);
const USAGE: Option<i32> = Some(2);
const TIMED_OUT: Option<i32> = Some(3);

const PREFIX: &str = "192.0.2.0/24";
const PREFIX_V6: &str = "2001:db8:100::/48";

/// `[anycast]` with two prefixes and these keys. Drains and recovery are fast, and queueing on a busy test machine does
/// not count as load.
fn anycast(more: &str) -> String {
    format!(
        "[anycast]\nprefixes = [\"{PREFIX}\", \"{PREFIX_V6}\"]\ncommunities = [\"64512:1\"]\n\
         large_communities = [\"64512:1:2\"]\nhealthy_after_ms = 10\nqueue_ms = \"10s\"\n{more}\n\
         [anycast.drain]\ncommunity = \"64512:900\"\nstep_ms = 10\n"
    )
}

/// `[anycast.bgp]` of AS 64512 with this router.
fn bgp(router: &Router) -> String {
    format!("[anycast.bgp]\nasn = 64512\nrouter_id = \"10.0.0.2\"\n{}", router.toml())
}

/// `[anycast.bird]` with a file and a control socket in this directory.
fn bird(dir: &Path) -> String {
    let (file, control) = (dir.join("routes.conf"), dir.join("bird.ctl"));
    let (file, control) = (file.display(), control.display());
    format!("[anycast.bird]\nasn = 64512\nfile = \"{file}\"\ncontrol = \"{control}\"\n")
}

/// A node whose whole configuration is in its file, so that a sidecar can read it. One slow response on a busy machine
/// does not count as silence.
fn guarded(origin: &TestOrigin, toml: &[&str]) -> NodeBuilder {
    let url = origin.url();
    let service = format!("[[services]]\nname = \"site\"\nhosts = [\"*\"]\norigins = [\"{url}\"]\n");
    Node::builder().toml(toml.concat() + "[anycast.ask]\nsilence_ms = 1000\n" + &service)
}

/// The command-line arguments of a node's sidecar.
fn guard_of(node: &Node, which: &str) -> [String; 6] {
    let config = node.dir().join("starling.toml").display().to_string();
    ["routes", which, "--config", &config, "--admin", &node.admin_url()].map(str::to_owned)
}

/// Starts the sidecar of a running node.
fn guard(node: &Node, which: &str) -> Sidecar {
    Sidecar::start(&guard_of(node, which).each_ref().map(String::as_str))
}

/// A request for `/slow`, which waits at the latch.
type Slow = JoinHandle<std::io::Result<Response>>;

/// Sends a request for `/slow` and waits until it reaches the latch.
async fn begun(node: &Node, latch: &Latch) -> Slow {
    let address = node.http();
    let slow = tokio::spawn(async move { try_send(address, Request::get("/slow")).await });
    latch.reached(1).await;
    slow
}

/// Waits for the response and asserts that it is complete.
async fn finished(slow: Slow) {
    let response = slow.await.expect("the client task ends").expect("what was begun is finished");
    assert_eq!((response.status, response.text().as_str()), (200, "whole"));
}

/// Runs a command against the admin API of this node.
async fn ask(node: &Node, arguments: &[&str]) -> Output {
    starling(&[arguments, &["--admin", &node.admin_url()]].concat()).await
}

/// Polls the node's routes until the condition holds.
async fn routes(node: &Node, what: &str, is_so: impl Fn(&Value) -> bool) -> Value {
    until(&format!("{} says {what}", node.name()), async || {
        let response = node.admin_get("/v1/routes").await;
        let routes: Value = serde_json::from_slice(&response.body).map_err(|error| error.to_string())?;
        if response.status == 200 && is_so(&routes) { Ok(routes) } else { Err(format!("{routes:#}")) }
    })
    .await
}

/// Waits until this node announces and sees both PoPs healthy and announcing, which failover requires.
async fn settled(mesh: &Mesh, name: &str) {
    routes(mesh.node(name), "that it and both PoPs are well and announce", |routes| {
        let all = |key: &str| routes[key].as_array().cloned().unwrap_or_default();
        let is_on = |pop: &Value| pop["is_announced"] == true && pop["fitness"] == "well";
        all("pops").len() == 2
            && all("pops").iter().all(is_on)
            && all("adverts").iter().all(|advert| !advert["attributes"].is_null())
            && all("notes").is_empty()
    })
    .await;
}

/// The reason for what the node does with a prefix.
fn reason(routes: &Value, prefix: &str) -> String {
    let adverts = routes["adverts"].as_array().expect("adverts");
    let advert = adverts.iter().find(|advert| advert["prefix"] == prefix);
    advert.and_then(|advert| advert["reason"].as_str()).unwrap_or_else(|| panic!("{prefix}")).to_owned()
}

/// The position of a matching message among those a router received.
fn place(heard: &[Incoming], what: &str, is_it: impl Fn(&Incoming) -> bool) -> usize {
    heard.iter().position(is_it).unwrap_or_else(|| panic!("{what} is not in {heard:#?}"))
}

fn is_cease(heard: &Incoming) -> bool {
    matches!(heard, Incoming::Notification(..))
}
