//! What gossip needs of its connections. A node has libp2p behind it, and a simulated node has the simulated network.

use std::{
    net::SocketAddr,
    task::{Context, Poll},
};

use bytes::Bytes;
pub use libp2p::gossipsub::MessageAcceptance;
use starling_proto::NodeId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// Heartbeats of the own PoP.
    Pop,
    /// Summaries of all PoPs.
    World,
    /// Reports of silent nodes in the own PoP.
    Watch,
    /// Graceful stops in all PoPs.
    Departures,
}

/// A message that this node sees for the first time. Its author's signature is verified.
#[derive(Clone)]
pub struct Message {
    /// The neighbour that passed it on.
    pub from: NodeId,
    /// It is absent if the author's key is not that of a node.
    pub author: Option<NodeId>,
    /// It is absent if this node does not subscribe to it.
    pub topic: Option<Topic>,
    pub data: Bytes,
}

pub enum Event {
    Connected(NodeId),
    /// The last connection to this node has ended.
    Closed(NodeId),
    DialFailed {
        node: NodeId,
        why: String,
    },
    /// An incoming connection has failed or was refused.
    Refused,
    Message(Message),
    /// The text follows the words "a peer".
    Misbehaved {
        node: NodeId,
        how: String,
    },
}

pub trait Overlay: Send + Unpin {
    fn listening(&self) -> SocketAddr;
    /// Only allowed nodes get a connection.
    fn allow(&mut self, node: NodeId);
    /// This also ends its connections.
    fn disallow(&mut self, node: NodeId);
    fn dial(&mut self, node: NodeId, address: SocketAddr) -> Result<(), String>;
    fn disconnect(&mut self, node: NodeId);
    fn connected(&self) -> Vec<NodeId>;
    /// The number of connections, of which a node may have several.
    fn connections(&self) -> u64;
    /// Whether a neighbour runs a release that needs every heartbeat.
    fn has_earlier_neighbour(&self) -> bool;
    /// Subscribes to [`Topic::World`], as at the start, or stops hearing and relaying it.
    fn hear_summaries(&mut self, hears: bool);
    /// Returns whether any connected node subscribes to the topic.
    fn publish(&mut self, topic: Topic, data: Vec<u8>) -> Result<bool, String>;
    /// Judges the latest [`Event::Message`]. Only an accepted one is passed on.
    fn judge(&mut self, acceptance: MessageAcceptance);
    fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<Event>;
}

impl dyn Overlay {
    pub(super) async fn next(&mut self) -> Event {
        std::future::poll_fn(|context| self.poll_event(context)).await
    }
}
