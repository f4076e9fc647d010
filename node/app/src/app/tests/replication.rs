//! Tests of an in-process mesh. They write the logs directly, without a Raft leader.

use std::{sync::Arc, time::Duration};

use starling_base::channels::seen;
use starling_cluster::purges::Replicator;
use starling_proto::{
    NodeId,
    members::View,
    purge::{Change, Mode, Purge, Region, Selector, Stamp, Version},
    wire::Reach,
};
use tempfile::TempDir;
use tokio::time::timeout;

use super::config;
use crate::{app::Running, mesh::Mesh};

/// A timeout that should never expire.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

struct Node {
    running: Running,
    _dir: TempDir,
}

impl Node {
    async fn start(name: &str, region: &str, pop: &str, peers: &[&Node]) -> Self {
        let peers =
            peers.iter().map(|peer| peer.running.addresses().mesh.expect("it is in a mesh").to_string());
        Self::start_with(name, region, pop, peers.collect::<Vec<_>>().first().map(String::as_str)).await
    }

    async fn start_with(name: &str, region: &str, pop: &str, peer: Option<&str>) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let mut flags = vec![
            ("node.name", name),
            ("node.region", region),
            ("node.pop", pop),
            ("node.mesh", "127.0.0.1:0"),
        ];
        flags.extend(peer.map(|peer| ("node.peers", peer)));
        let running = Running::start(config(dir.path(), &flags)).await.expect("it starts");
        Self { running, _dir: dir }
    }

    fn mesh(&self) -> &Mesh {
        self.running.core.mesh.as_ref().expect("it is in a mesh")
    }

    fn replicator(&self) -> &Replicator {
        &self.mesh().replication.replicator
    }

    fn id(&self) -> NodeId {
        self.running.core.identity.id
    }

    async fn write(&self) -> Version {
        let selectors = vec![Selector::Tag("a".to_owned())];
        let purge = Purge { service: "default".to_owned(), selectors, mode: Mode::Hard };
        self.running.core.store.write(Change::Purge(purge), 1, 1).await.expect("it is written").version
    }

    async fn sees(&self, other: &Node) {
        let mut view = self.mesh().gossip.view();
        let is_there = |view: &Arc<View>| view.reachable().any(|(id, _)| *id == other.id());
        timeout(TEST_TIMEOUT, seen(&mut view, is_there)).await.expect("it comes").expect("the mesh is there");
    }

    async fn applies(&self, region: &str, entry: Version) {
        let region = Region::new(region);
        let mut stamps = self.running.core.store.stamps();
        let has_it = |stamp: &Stamp| stamp.get(&region).is_some_and(|at| at >= entry);
        timeout(TEST_TIMEOUT, seen(&mut stamps, has_it))
            .await
            .expect("it comes")
            .expect("the store is there");
    }
}

async fn end(nodes: impl IntoIterator<Item = Node>) {
    futures_util::future::join_all(nodes.into_iter().map(|node| node.running.stop())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_entry_that_was_not_pushed_is_found_by_comparing_positions() {
    let eu = Node::start("lon-1", "eu", "lon", &[]).await;
    let mut stamps = eu.running.core.store.stamps();
    let has_founded = seen(&mut stamps, |stamp: &Stamp| !stamp.is_empty());
    timeout(TEST_TIMEOUT, has_founded).await.expect("it comes").expect("the store is there");
    let early = eu.write().await;
    let us = Node::start("nyc-1", "us", "nyc", &[&eu]).await;
    us.applies("eu", early).await;
    let late = eu.write().await;
    us.applies("eu", late).await;
    eu.applies("us", us.write().await).await;
    end([eu, us]).await;
}

/// It waited for a round without new entries, so a replacement in a busy mesh never became ready.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_catches_up_with_a_peer_that_writes_without_pause() {
    let eu = Node::start("lon-1", "eu", "lon", &[]).await;
    let mut stamps = eu.running.core.store.stamps();
    let has_founded = seen(&mut stamps, |stamp: &Stamp| !stamp.is_empty());
    timeout(TEST_TIMEOUT, has_founded).await.expect("it comes").expect("the store is there");
    let us = Node::start("nyc-1", "us", "nyc", &[&eu]).await;
    us.applies("eu", eu.write().await).await;
    let (before, is_done) = (eu.write().await, std::cell::Cell::new(false));
    let write = async {
        while !is_done.get() {
            eu.write().await;
        }
    };
    let compare = async {
        let comparison = us.replicator().anti_entropy(eu.id()).await;
        is_done.set(true);
        comparison
    };
    assert!(tokio::join!(write, compare).1.is_some());
    assert!(us.replicator().applied(&Region::new("eu")) >= Some(before));
    end([eu, us]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_reaches_a_relay_and_its_targets_and_is_acknowledged() {
    let eu = Node::start("lon-1", "eu", "lon", &[]).await;
    let relay = Node::start("nyc-1", "us", "nyc", &[&eu]).await;
    let told = Node::start("nyc-2", "us", "nyc", &[&eu]).await;
    let elsewhere = Node::start("bos-1", "us", "bos", &[&eu]).await;
    for (one, other) in [(&eu, &relay), (&eu, &told), (&relay, &told), (&relay, &elsewhere)] {
        one.sees(other).await;
    }
    let region = Region::new("eu");
    // All nodes have the first entry, so any of them can apply the next.
    let first = eu.write().await;
    for node in [&relay, &told, &elsewhere] {
        node.applies("eu", first).await;
    }
    // A slow machine may exceed the relay timeout, so the test retries with another entry.
    let mut before = first;
    let entry = loop {
        let entry = eu.write().await;
        let named = vec![told.id(), elsewhere.id()];
        let reached =
            eu.replicator().push(relay.id(), &region, Some(before), named).await.expect("it answers");
        assert!(
            reached.iter().all(|reach| reach.node != elsewhere.id()),
            "it is passed on inside the PoP only"
        );
        let has_it = |id| reached.contains(&Reach { node: id, at: Some(entry) });
        assert!(has_it(relay.id()), "{reached:?}");
        if has_it(told.id()) {
            break entry;
        }
        before = entry;
    };
    let asked = eu.replicator().push(relay.id(), &region, None, Vec::new()).await.expect("it answers");
    assert_eq!(asked.first().map(|reach| reach.at), Some(Some(entry)), "who knows nothing of it asks first");
    end([eu, relay, told, elsewhere]).await;
}

/// The node's disk may be old, so it revalidates until it has reached a peer (P4).
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_reaches_none_of_its_known_peers_has_not_caught_up() {
    let nobody = std::net::TcpListener::bind("127.0.0.1:0").expect("binds");
    let address = nobody.local_addr().expect("bound").to_string();
    let node = Node::start_with("lon-1", "eu", "lon", Some(&address)).await;
    assert!(!node.replicator().is_caught_up() && !node.running.core.trust.is_caught_up());
    end([node]).await;
}
