//! Leads a QUIC datagram to the node that its connection id names.

mod envelope;
mod ids;

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
};

use bytes::Bytes;
use starling_base::listen;

pub(crate) use self::envelope::Envelopes;
pub use self::{
    envelope::Opened,
    ids::{ConnectionIds, ID_BYTES, NAMING_BYTES, RESET_TOKEN_BYTES},
};
use crate::{Flows, message::Message};

/// What has become of a client's datagram.
#[derive(Debug, PartialEq, Eq)]
pub enum Routed {
    /// It is for this node's endpoint, or for no node.
    Here,
    Passed,
    /// Its node is gone. The client is to get this packet.
    Reset(Vec<u8>),
}

impl Flows {
    pub fn connection_ids(&self) -> ConnectionIds {
        self.0.ids.clone()
    }

    /// Reads a datagram that this node has sent to its own port, for another node.
    pub fn open_envelope(&self, datagram: &[u8]) -> Option<Opened> {
        self.0.envelopes.open(datagram)
    }

    /// Passes a client's datagram on, if its connection belongs to another node.
    pub fn route(&self, datagram: &[u8], client: SocketAddr, service: SocketAddr) -> Routed {
        let (ids, counters) = (&self.0.ids, &self.0.counters);
        let node = ids::destination_id(datagram).and_then(|id| ids.node_of(id));
        let Some(node) = node.filter(|node| *node != ids.me) else { return Routed::Here };
        let message = || Message::Quic { client, service, datagram: Bytes::copy_from_slice(datagram) };
        if self.0.handed_over.is_cancelled() {
            // The kernel still steers some datagrams to this process, but only its successor knows the mesh.
            self.send_to_successor(&message());
            return Routed::Passed;
        }

        let peers = self.0.peers.load();
        let Some(peer) = peers.0.get(&node) else { return Routed::Here };
        peer.note_packet();
        if peer.is_gone() {
            counters.quic_unclaimed.increment();
            return ids.reset(datagram).map_or(Routed::Here, Routed::Reset);
        }
        match self.send(node, peer.address, &message()) {
            Ok(()) => counters.quic_passed.increment(),
            Err(_) => counters.quic_dropped.increment(),
        }
        Routed::Passed
    }
}

/// An HTTP/3 port of this node, and a socket that sends to it.
pub(crate) struct OwnPort {
    listener: SocketAddr,
    socket: UdpSocket,
}

impl OwnPort {
    pub fn new(listener: SocketAddr) -> io::Result<Self> {
        Ok(Self { listener, socket: listen::udp(listener)?.into() })
    }

    pub fn serves(&self, service: SocketAddr) -> bool {
        let is_wildcard = self.listener.ip().is_unspecified() && self.listener.is_ipv4() == service.is_ipv4();
        self.listener == service || (is_wildcard && self.listener.port() == service.port())
    }

    pub fn send(&self, envelope: &[u8]) -> io::Result<usize> {
        let address = match self.listener.ip() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
            bound => bound,
        };
        self.socket.send_to(envelope, (address, self.listener.port()))
    }
}
