//! The nodes that agents should hold, and their addresses. All nodes choose alike: shields first, then durable nodes, with the
//! PoPs in turn.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use starling_agent::wire::{NODES_MAX, Node};
use starling_proto::{
    AddressClass, NodeId,
    members::View,
    purge::Catalog,
    roster::{Public, Roster},
};

const ADDRESSES_MAX: usize = 4;

#[derive(Default, PartialEq)]
pub(super) struct Directory {
    pub(super) nodes: Vec<Node>,
    /// Where other nodes reach each of those. Agents are not told of a private network between the nodes.
    pub(super) for_peers: BTreeMap<NodeId, Vec<SocketAddr>>,
}

impl Directory {
    pub(super) fn of(view: &View, catalog: &Catalog, own: &Public) -> Self {
        let roster = Roster::of(catalog);
        let shields: BTreeSet<_> =
            catalog.shields().flat_map(|(_, _, shields)| &shields.0).map(|shield| shield.node).collect();
        let mut counts = BTreeMap::<_, usize>::new();
        let mut ranked = BTreeMap::new();
        for (id, member) in view.expected().filter(|(id, _)| !roster.revoked.contains(*id)) {
            let public = if *id == view.me {
                Some(own)
            } else {
                roster.nodes.get(id).and_then(|node| node.public.as_ref())
            };
            let Some(public) = public.filter(|public| !public.https.is_empty()) else { continue };
            let claim = &member.profile.ticket.claim;
            let class = (!shields.contains(id), !member.is_durable());
            let turn = counts.entry((class, &claim.region, &claim.pop)).or_default();
            *turn += 1;
            ranked.insert((class, *turn, *id), (&member.profile, public));
        }

        let mut directory = Self::default();
        for ((.., id), (profile, public)) in ranked.into_iter().take(NODES_MAX) {
            let bound = bound_addresses(public, profile.addresses.mesh.ip());
            let announced = announced_addresses(public);
            // The address for visitors may be an anycast address, which leads to some other node.
            let global = bound.iter().filter(|at| AddressClass::of(at.ip()).is_global());
            let addresses = distinct(announced.iter().chain(global));
            directory.nodes.push(Node { id, name: profile.name().to_owned(), addresses });
            directory.for_peers.insert(id, distinct(bound.iter().chain(&announced)));
        }
        directory
    }
}

/// The HTTPS listeners, with the node's address in the mesh for those on all addresses.
fn bound_addresses(public: &Public, in_mesh: IpAddr) -> Vec<SocketAddr> {
    let specify =
        |at: &SocketAddr| if at.ip().is_unspecified() { SocketAddr::new(in_mesh, at.port()) } else { *at };
    public.https.iter().map(specify).filter(|at| !at.ip().is_unspecified()).collect()
}

fn announced_addresses(public: &Public) -> Vec<SocketAddr> {
    let at_port = |port| public.addresses.iter().map(move |ip| SocketAddr::new(*ip, port));
    public.https.iter().map(SocketAddr::port).flat_map(at_port).collect()
}

fn distinct<'a>(addresses: impl Iterator<Item = &'a SocketAddr>) -> Vec<SocketAddr> {
    let mut seen = BTreeSet::new();
    addresses.copied().filter(|address| seen.insert(*address)).take(ADDRESSES_MAX).collect()
}
