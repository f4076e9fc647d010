//! The keys that make a node part of a mesh.
//!
//! The ticket is checked as far as possible without the node's own key, so a node with a wrong one does not start.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
};

use starling_admin::admin::Cluster;
use starling_base::{identity::NodeSettings, text};
use starling_cluster::{gossip, region};
use starling_edge as edge;
use starling_link as link;
use starling_proto::{
    members::Addresses,
    settings::Section,
    ticket::{Admission, Claim, Ticket, cluster_key_from_text},
};

use crate::join::ClusterKey;

const QUIC_PORT_OFFSET: u16 = 100;

starling_proto::settings! {
    /// These keys control how nodes monitor each other and exchange requests. All nodes of a mesh should agree on them,
    /// above all on `shard_bytes`.
    #[derive(Clone, Debug)]
    pub struct MeshSettings {
        /// Other nodes reach this node at this address. Set it if it differs from that of the listener.
        advertise: Option<IpAddr> = ip()
            .rule("other nodes cannot reach this address", |address| !address.is_unspecified())
            .optional()
            .shown("the address of `node.mesh`"),
        link: link::Settings = flatten(),
        gossip: gossip::Settings = flatten(),
        edge: edge::MeshSettings = flatten(),
        /// This file holds the cluster's public key, from `starling cluster init`. Without it the mesh admits
        /// any node, and is limited to loopback.
        admission as "/node.cluster_key_pub": Admission =
            file().try_map(cluster_key).computed("", || Admission::Open).flag("cluster-key-pub", "FILE"),
        /// This file holds the node's ticket, from `starling cluster admit`. The ticket must state the same `name`,
        /// `region` and `pop`. The log and the status warn 30 days before it expires, and
        /// `starling_ticket_end_time_seconds` has the time. A reload reads a new ticket.
        ticket as "/node.ticket": Option<PathBuf> = file().optional().flag("ticket", "FILE"),
        /// This file holds the cluster's secret key. A node that has the key signs its own ticket, and needs
        /// neither `ticket` nor `cluster_key_pub`. That node also [admits machines](joining.md#invites) and
        /// renews their tickets.
        cluster_key as "/node.cluster_key": Option<ClusterKey> = file()
            .try_map(|file| ClusterKey::read(&file).map_err(|error| error.to_string()))
            .optional()
            .flag("cluster-key", "FILE"),
        /// The ticket of a machine that joins with an invite is valid for this long. The node renews it after half of that.
        ticket_lifetime_ms: u64 = millis(1_000..).default("365d"),
        region as "/region": region::Settings = table(),
    }
}

impl MeshSettings {
    /// Whether the node admits whoever reaches its listener.
    pub fn is_open(&self) -> bool {
        matches!(self.admission, Admission::Open)
    }

    pub(crate) fn cluster(&self) -> Option<Cluster> {
        let Admission::Cluster(id) = self.admission else { return None };
        Some(Cluster { id, is_signer: self.cluster_key.is_some() })
    }

    /// The link's settings, with a QUIC port that a firewall can know unless the operator has chosen one. Nodes that share
    /// loopback would take each other's ports.
    pub(super) fn with_usual_quic_port(&self) -> link::Settings {
        let mut link = self.link.clone();
        if link.listen_quic.port() == 0 && link.listen.port() != 0 && !link.listen.ip().is_loopback() {
            link.listen_quic.set_port(link.listen.port().checked_add(QUIC_PORT_OFFSET).unwrap_or(0));
        }
        link
    }

    /// The addresses that the node advertises for these listeners.
    pub fn addresses(&self, mesh: SocketAddr, link_quic: SocketAddr) -> Addresses {
        let advertised = |listener: SocketAddr| {
            let own = if listener.ip().is_unspecified() { mesh.ip() } else { listener.ip() };
            SocketAddr::new(self.advertise.unwrap_or(own), listener.port())
        };
        Addresses { mesh: advertised(mesh), link_quic: advertised(link_quic) }
    }

    /// Checks the keys against each other. A node without `node.mesh` runs alone and has no such settings.
    pub fn if_enabled(mut self, section: &Section<'_>) -> Option<Self> {
        let fits = self.gossip.connections_target <= self.link.connections_max;
        section.ensure(fits, "connections_target", "the number is larger than `connections_max`");
        let node = section.at("/node");
        if !node.is_set("mesh") {
            let message = "the key means nothing without a mesh: set `mesh` (--mesh IP:PORT) too";
            node.ensure(self.gossip.peers.is_empty(), "peers", message);
            for key in ["cluster_key", "cluster_key_pub", "ticket", "region_expect"] {
                node.needs(key, "mesh", message);
            }
            return None;
        }
        if !section.is_set("link_quic") {
            self.link.listen_quic.set_ip(self.link.listen.ip());
        }
        self.gossip.connections_max = self.link.connections_max;
        self.gossip.members.fence_ms = u64::try_from(self.region.fence.as_millis()).unwrap_or(u64::MAX);
        self.check_credentials(&node);
        self.check_addresses(section);
        let message = "[acme] in a mesh needs it: nodes encrypt the certificates that they share with this secret; \
                       `starling cluster init` makes one";
        section.ensure(section.is_set("secret_file") || !section.is_set("/acme"), "secret_file", message);
        Some(self)
    }

    /// Checks that the ticket is for this cluster and this node. It may have expired.
    pub fn check_ticket(&self, root: &Section<'_>, node: &NodeSettings) {
        let file = self.ticket.as_ref().filter(|_| !self.is_open());
        let Some(claim) = file.and_then(|file| root.ok("node.ticket", self.claim(file))) else { return };
        let pairs = [
            ("name", claim.name, &node.name),
            ("region", claim.region, &node.region),
            ("pop", claim.pop, &node.pop),
        ];
        for (key, claimed, set) in pairs {
            let message = format!("the ticket is for the {key} {claimed:?}, but `node.{key}` is {set:?}");
            root.ensure(claimed == *set, "node.ticket", message);
        }
    }

    fn claim(&self, file: &Path) -> Result<Claim, String> {
        let ticket = text::read_configured(file)?.parse::<Ticket>();
        let ticket = ticket.map_err(|error| format!("{error}; `starling cluster admit` writes it"))?;
        self.admission
            .check(&ticket, ticket.claim.node, Ipv4Addr::LOCALHOST.into(), 0)
            .map_err(|error| error.to_string())?;
        Ok(ticket.claim)
    }

    fn check_credentials(&mut self, node: &Section<'_>) {
        if let Some(key) = &self.cluster_key {
            let own = Admission::Cluster(key.id());
            node.ensure(
                self.is_open() || self.admission == own,
                "cluster_key",
                "this is the key of another cluster than `cluster_key_pub`",
            );
            self.admission = own;
        } else if !node.is_set("cluster_key") {
            let message = "a node of a cluster shows a ticket: add `ticket` (--ticket FILE), made by `starling cluster admit`";
            node.needs("cluster_key_pub", "ticket", message);
            let message = "a ticket is checked with the cluster's public key: add `cluster_key_pub` (--cluster-key-pub FILE)";
            node.needs("ticket", "cluster_key_pub", message);
        }
    }

    fn check_addresses(&self, section: &Section<'_>) {
        let (listen, quic) = (self.link.listen.ip(), self.link.listen_quic.ip());
        let message =
            format!("other nodes cannot reach {listen}: listen on one address, or set `mesh.advertise`");
        section.ensure(!listen.is_unspecified() || section.is_set("advertise"), "/node.mesh", message);
        if section.is_set("/node.cluster_key") {
            return;
        }
        for (key, address) in
            [("/node.mesh", Some(listen)), ("link_quic", Some(quic)), ("advertise", self.advertise)]
        {
            let Some(address) = address.filter(|address| !address.is_loopback()) else { continue };
            let message = format!(
                "{address} can be reached from other machines, so the mesh needs a cluster key: use `starling cluster \
                 create` or `starling join`, or make one with `starling cluster init` and add `cluster_key_pub` and \
                 `ticket`; without it only loopback addresses are allowed"
            );
            section.needs(key, "/node.cluster_key_pub", &message);
        }
    }
}

fn cluster_key(file: PathBuf) -> Result<Admission, String> {
    let key = cluster_key_from_text(&text::read_configured(&file)?);
    key.map(Admission::Cluster).map_err(|error| format!("{error}; `starling cluster init` writes it"))
}
