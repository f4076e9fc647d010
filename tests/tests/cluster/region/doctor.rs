//! One node diagnoses the whole mesh.

use std::net::UdpSocket;

use super::{roster::try_command, *};

/// Returns the exit code, the findings of one check, and the names of the nodes that were examined.
pub(super) async fn diagnosis(node: &Node, check: &str) -> (Option<i32>, Vec<Value>, Vec<Value>) {
    let output = try_command(node, &["doctor", "--json"]).await;
    let all: Value = serde_json::from_str(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    let list = |key: &str| all[key].as_array().expect("a list").iter();
    let findings = list("findings").filter(|finding| finding["check"] == check).cloned().collect();
    let examined = list("nodes").filter(|node| node["examined"] == true).map(|node| node["node"].clone());
    (output.code, findings, examined.collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_port_and_a_dead_node_are_named_through_any_node() {
    // The node advertises this socket, which drops packets like a firewall, and listens on another address.
    let silent = UdpSocket::bind("127.0.0.1:0").expect("a port");
    let advertised = silent.local_addr().expect("it is bound");
    let toml = format!("[mesh]\nadvertise = '127.0.0.1'\nlink_quic = '127.0.71.1:{}'\n", advertised.port());
    let origin = VersionedOrigin::start().await;
    let mesh = Mesh::builder().origin(origin.origin.url()).pop("eu", "lon", 3).toml_of("lon-3", &toml);
    let mut mesh = mesh.start().await;
    mesh.converged().await;

    let (code, ports, examined) = diagnosis(mesh.node("lon-3"), "ports").await;
    assert_eq!((code, examined.len()), (Some(0), 3), "one PoP does not need that port");
    let [finding] = &ports[..] else { panic!("{ports:?}") };
    let problem = finding["problem"].as_str().expect("a text");
    assert!(problem.starts_with(&format!("lon-3 does not answer at UDP {advertised}")), "{problem}");
    assert_eq!(finding["nodes"], json!(["lon-1", "lon-2"]));

    mesh.kill9("lon-3").await;
    let (code, nodes, examined) = diagnosis(mesh.node("lon-1"), "nodes").await;
    assert_eq!((code, examined), (Some(1), vec![json!("lon-1"), json!("lon-2")]));
    assert!(nodes.iter().any(|finding| finding["problem"].to_string().starts_with("\"lon-3 ")), "{nodes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_does_not_warn_of_its_own_address_among_its_peers() {
    let mesh = Mesh::builder().pop("eu", "lon", 2).peers_of("lon-1", &["lon-1", "lon-2"]).start().await;
    let log = mesh.node("lon-1").stderr();
    assert!(!log.contains("this node itself"), "{log}");
}
