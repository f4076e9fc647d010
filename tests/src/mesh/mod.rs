//! Several nodes that form one mesh.
//!
//! Addresses, flags, tickets and API types come from the testbed's library. The nodes are children of the test, so they
//! end with it.

mod builder;
mod cluster;
mod region;

pub use builder::MeshBuilder;
pub use cluster::Cluster;

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    process::ExitStatus,
    time::{Duration, Instant},
};

use serde::de::DeserializeOwned;

use crate::{Node, Peers, Ring, until};

/// Nodes that form one mesh. When dropped, all are killed.
pub struct Mesh {
    nodes: BTreeMap<String, Node>,
    builder: MeshBuilder,
}

impl Mesh {
    pub fn builder() -> MeshBuilder {
        MeshBuilder::default()
    }

    #[track_caller]
    pub fn node(&self, name: &str) -> &Node {
        self.nodes.get(name).unwrap_or_else(|| panic!("{name} was not started"))
    }

    /// The names of the running nodes, sorted.
    pub fn names(&self) -> Vec<String> {
        self.running().map(|node| node.name().to_owned()).collect()
    }

    /// The running nodes, by name.
    pub fn running(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().filter(|node| node.is_running())
    }

    /// The other running nodes of this node's PoP.
    pub fn others_of_pop(&self, name: &str) -> Vec<String> {
        let mut names = self.names_of_pop(name);
        names.retain(|other| other != name);
        names
    }

    /// Where this node listens for other nodes, running or not.
    pub fn mesh_address(&self, name: &str) -> SocketAddr {
        self.builder.member_of(name).node.mesh
    }

    /// Where this node listens for clients, running or not.
    pub fn http_address(&self, name: &str) -> SocketAddr {
        self.builder.member_of(name).node.http
    }

    /// Starts a node that was named to the builder, for the first time.
    pub async fn launch(&mut self, name: &str) {
        let node = self.builder.launch(self.builder.member_of(name)).await;
        self.nodes.insert(name.to_owned(), node);
    }

    /// Starts one more node, with `peer` as its only seed.
    pub async fn join(&mut self, name: &str, region: &str, pop: &str, peer: &str) {
        self.builder.member(name, region, pop, Some(peer));
        self.launch(name).await;
    }

    /// `kill -9`; returns when the process is gone.
    pub async fn kill9(&mut self, name: &str) {
        self.node_mut(name).kill9().await;
    }

    /// `SIGTERM`; returns when the process has drained and is gone.
    pub async fn stop(&mut self, name: &str) -> ExitStatus {
        self.node_mut(name).stop().await
    }

    /// Waits until this node is gone by itself.
    pub async fn exited(&mut self, name: &str) -> ExitStatus {
        self.node_mut(name).exited().await
    }

    /// Sends `SIGSTOP`.
    pub async fn freeze(&self, name: &str) {
        self.node(name).signal("STOP").await;
    }

    /// Sends `SIGCONT`.
    pub async fn thaw(&self, name: &str) {
        self.node(name).signal("CONT").await;
    }

    /// Starts a node again on the same data and addresses; it is stopped first if it runs.
    pub async fn restart(&mut self, name: &str) {
        self.node_mut(name).restart().await;
    }

    /// Waits until each running node sees just the running nodes alive, and just those of its PoP in its ring.
    /// Answers how long that took.
    pub async fn settled(&self) -> Duration {
        let begun = Instant::now();
        let names = self.names();
        for node in self.running() {
            let pop = self.names_of_pop(node.name());
            until("a node sees the mesh as it is", async || {
                let peers = self.peers_at(node.name()).await;
                if peers.alive() == names && peers.in_ring() == pop { Ok(()) } else { Err(peers.summary()) }
            })
            .await;
        }
        begun.elapsed()
    }

    /// Waits until this node sees that one in this status.
    pub async fn sees(&self, watcher: &str, watched: &str, status: &[&str]) {
        until(&format!("{watcher} sees {watched} {status:?}"), async || {
            let peers = self.peers_at(watcher).await;
            let held = peers.get(watched).map(|peer| peer.status.clone());
            match held {
                Some(held) if status.contains(&held.as_str()) => Ok(()),
                _ => Err(peers.summary()),
            }
        })
        .await;
    }

    /// The output of `starling peers` on this node.
    pub async fn peers_at(&self, name: &str) -> Peers {
        self.ask(name, "/v1/peers").await
    }

    /// This node's view of the ring, with the owner of the URL.
    pub async fn ring_at(&self, name: &str, url: &str) -> Ring {
        self.ask(name, &Ring::query(url)).await
    }

    /// This node's view of the ring, with the owner of the key.
    pub async fn ring_of_key(&self, name: &str, key: &str) -> Ring {
        self.ask(name, &format!("/v1/ring?key={key}")).await
    }

    /// The owner of a URL in this node's PoP.
    pub async fn owner_of(&self, name: &str, url: &str) -> String {
        self.ring_at(name, url).await.owner.unwrap_or_else(|| panic!("{name} names no owner of {url}"))
    }

    /// Finds a target `PATH0`, `PATH1` and so on that this node owns in its PoP.
    pub async fn target_owned_by(&self, name: &str, host: &str, path: &str) -> String {
        for number in 0..10_000 {
            let target = format!("{path}{number}");
            if self.owner_of(name, &format!("http://{host}{target}")).await == name {
                return target;
            }
        }
        panic!("{name} owns none of ten thousand URLs");
    }

    async fn ask<T: DeserializeOwned>(&self, name: &str, target: &str) -> T {
        let response = self.node(name).admin_get(target).await.expect_status(200);
        serde_json::from_slice(&response.body)
            .unwrap_or_else(|error| panic!("{target} of {name}: {error}: {}", response.text()))
    }

    fn names_of_pop(&self, name: &str) -> Vec<String> {
        let own = &self.builder.member_of(name).node;
        let same = |other: &&Node| {
            let other = &self.builder.member_of(other.name()).node;
            other.region == own.region && other.pop == own.pop
        };
        self.running().filter(same).map(|node| node.name().to_owned()).collect()
    }

    #[track_caller]
    fn node_mut(&mut self, name: &str) -> &mut Node {
        self.nodes.get_mut(name).unwrap_or_else(|| panic!("{name} was not started"))
    }
}
