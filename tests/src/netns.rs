//! The testbed's network of namespaces, for tests that partition nodes. It needs root.

use std::{
    net::IpAddr,
    process::Command,
    sync::atomic::{AtomicUsize, Ordering},
};

use starling_testbed::{
    net::{self, NetGuard, Place},
    topology::{Quality, Topology},
};
use tempfile::TempDir;

/// All namespaces are behind one router, so no packet is delayed.
const TOPOLOGY: &str = "title = 'test'\npops = [{ name = 'test', region = 'any', nodes = 6 }]";

/// A network that is removed when it is dropped.
pub struct Net {
    guard: NetGuard,
    used: AtomicUsize,
    _dir: TempDir,
}

impl Net {
    pub fn create() -> Self {
        Self::of(TOPOLOGY)
    }

    /// Each site has a /24 with one namespace. They are handed out in the order of their names.
    pub fn of_sites(sites: &[&str]) -> Self {
        let pops: Vec<_> =
            sites.iter().map(|site| format!("{{ name = '{site}', region = 'any', nodes = 1 }}")).collect();
        Self::of(&format!("title = 'test'\npops = [{}]", pops.join(", ")))
    }

    pub fn site(&self, site: &str) -> &Place {
        &self.guard.net().places[&format!("{site}-1")]
    }

    /// Delays the packets from one site to another.
    pub async fn delay(&self, from: &str, to: &str, delay_ms: f64) {
        self.degrade(from, to, Quality { delay_ms, ..Quality::default() }).await;
    }

    pub async fn degrade(&self, from: &str, to: &str, quality: Quality) {
        self.guard.net().state.degrade(from, to, Some(quality)).await.expect("the link can be changed");
    }

    fn of(topology: &str) -> Self {
        crate::require("namespaces");
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let topology = Topology::parse(topology).expect("the topology is valid");
        let guard = net::create(&topology, dir.path()).expect("the network can be created");
        Self { guard, used: AtomicUsize::new(0), _dir: dir }
    }

    /// The address at which nodes reach the test's own process.
    pub fn host(&self) -> IpAddr {
        self.guard.net().host
    }

    /// Hands out the next unused namespace.
    pub fn place(&self, name: &str) -> Place {
        let place = self.guard.net().places.values().nth(self.used.fetch_add(1, Ordering::Relaxed));
        place.unwrap_or_else(|| panic!("the network has no namespace left for {name}")).clone()
    }

    /// The namespace that has this address.
    pub fn place_at(&self, address: IpAddr) -> &Place {
        self.guard.net().places.values().find(|place| place.address == address).expect("a namespace has it")
    }

    /// Makes the first router send the packets for an anycast address to one of its nodes.
    pub fn route(&self, address: IpAddr, node: IpAddr) {
        let (router, node) = (&self.guard.net().state.routers[0].namespace, node.to_string());
        let found =
            Command::new("ip").args(["-n", router, "route", "show", &node]).output().expect("ip runs");
        let route = String::from_utf8_lossy(&found.stdout);
        let interface = route.split(' ').nth(2).expect("the node is behind this router");
        let line = format!("-n {router} route replace {address} via {node} dev {interface}");
        assert!(
            Command::new("ip").args(line.split(' ')).status().is_ok_and(|status| status.success()),
            "ip {line}"
        );
    }

    /// Silently drops all packets from `from` to `to`. The other direction keeps working.
    pub fn cut(&self, from: IpAddr, to: IpAddr) {
        let (IpAddr::V4(from), IpAddr::V4(to)) = (from, to) else { panic!("the network is IPv4 only") };
        self.guard.net().state.cut_now(&[from], &[to]).expect("the path can be cut");
    }

    /// Drops what arrives at this TCP port of a node. Its own connections keep working.
    pub fn close_port(&self, node: IpAddr, tcp: u16) {
        crate::require("nftables");
        let place = self.place_at(node);
        let rules = format!(
            "add table ip test; add chain ip test in {{ type filter hook input priority 0; }}; add rule ip test in tcp dport {tcp} drop"
        );
        let status = Command::new("ip").args(["netns", "exec", &place.namespace, "nft", &rules]).status();
        assert!(status.is_ok_and(|status| status.success()), "nft {rules}");
    }

    pub fn heal(&self) {
        self.guard.net().state.heal_now().expect("the cuts can be removed");
    }
}
