//! The keys of the control plane.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use starling_proto::{
    Authority,
    members::{self, Addresses},
    settings::Format,
};

const UNBOUND: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

starling_proto::settings! {
    /// The keys of `[mesh]` that concern gossip.
    #[derive(Clone, Debug)]
    pub struct Settings {
        /// The node joins the mesh through these nodes, given by their mesh addresses. One reachable node is enough.
        peers as "/node.peers": Vec<String> =
            Format::new("a host with a port, such as \"10.0.0.7:7000\"", peer).list().flag("peer", "HOST:PORT"),
        /// The node owns a share of its PoP's objects in proportion to this weight.
        weight as "/node.weight": u16 = number(1..=1000).default(100).flag("weight", "N"),
        members: members::Settings = flatten(),
        /// The node keeps gossip connections to this many nodes of other PoPs. If the other PoPs together
        /// have more nodes, only two [delegates](large-meshes.md) of each PoP keep such connections.
        connections_target: usize = number(1..=100_000).default(24),
        /// The node accepts this many gossip messages per second from each other node, and ignores further
        /// ones.
        messages_per_s_max: u32 = number(1..=1_000_000).default(50),
        /// The swarm has the same limit as the link.
        connections_max: usize = internal(|| 0),
        /// The swarm's UDP listener has the address of the link's TCP listener.
        listen: SocketAddr = internal(|| UNBOUND),
        /// This number is greater at each start of the node.
        incarnation: u64 = internal(|| 0),
        /// Others reach the node here. A mesh port of 0 stands for that of the listener.
        addresses: Addresses = internal(|| Addresses { mesh: UNBOUND, link_quic: UNBOUND }),
    }
}

fn peer(text: &str) -> Option<String> {
    Authority::parse(text)?.port().map(|_| text.to_owned())
}
