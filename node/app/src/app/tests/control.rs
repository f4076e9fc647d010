//! The control plane of a mesh whose threads for clients stand still.

use std::time::{Duration, Instant};

use starling_proto::members::Status;

use super::config;
use crate::{app::Running, process::control};

#[test]
fn gossip_and_leases_go_on_without_the_threads_for_clients() {
    let clients = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let deadline = Instant::now() + Duration::from_secs(100);
    let test = async {
        let mut nodes: Vec<Running> = Vec::new();
        for (name, pop) in [("lon-1", "lon"), ("lon-2", "lon"), ("ams-1", "ams")] {
            let peer = nodes.first().map(|first| first.addresses().mesh.unwrap().to_string());
            let mut flags = vec![("node.name", name), ("node.pop", pop), ("node.mesh", "127.0.0.1:0")];
            flags.extend(peer.as_deref().map(|peer| ("node.peers", peer)));
            nodes.push(Running::start(config(&dir.path().join(name), &flags)).await.unwrap());
        }
        while !nodes.iter().all(is_sound) {
            assert!(Instant::now() < deadline, "the mesh does not form");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        // This blocks the clients' only thread until all earlier leases have expired, and new ones hold.
        let (expired, since_ms) = (Instant::now() + Duration::from_secs(6), nodes[0].core.clock.now_ms());
        while Instant::now() < expired
            || !nodes.iter().all(|node| is_sound(node) && heard(node, since_ms + 3_000) == 2)
        {
            assert!(Instant::now() < deadline, "the control plane stands still");
            std::thread::sleep(Duration::from_millis(20));
        }
        futures_util::future::join_all(nodes.into_iter().map(Running::stop)).await;
    };
    control::block_on(&clients, Box::pin(test)).unwrap();
}

fn is_sound(node: &Running) -> bool {
    node.core.trust.is_fenced(node.core.clock.up_ms()) && heard(node, 0) == 2
}

/// The live peers whose heartbeats the node has received since then.
fn heard(node: &Running, since_ms: u64) -> usize {
    let view = node.core.mesh.as_ref().unwrap().gossip.view().borrow().clone();
    let peers = view.members.iter().filter(|(id, _)| **id != view.me);
    peers.filter(|(_, peer)| peer.status == Status::Alive && peer.heard_ms >= since_ms).count()
}
