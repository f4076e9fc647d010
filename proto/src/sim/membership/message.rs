//! The real membership messages and their encoded sizes.

use std::sync::Arc;

use crate::{
    NodeId,
    members::{NodeState, PopSummary},
    wire::{self, Call, Gossip, Hello, Reply},
};

/// A message of [`super::Peer`].
#[derive(Debug)]
pub enum PeerMessage {
    /// A heartbeat, in the PoP's topic.
    State(Box<NodeState>),
    /// A PoP's summary and its speaker, on the global topic.
    Summary(NodeId, Arc<PopSummary>),
    Hello(Box<Hello>, Greeting),
    /// A request and its id, which the reply repeats.
    Call(u32, Call),
    Reply(u32, Reply),
    /// A watcher's report to its PoP.
    Silent(Vec<NodeId>),
}

/// What a greeting is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Greeting {
    /// A newcomer asks who is there.
    Joining,
    /// The sender already knows the mesh, and knows the receiver second-hand.
    Meeting,
    /// The answer to either.
    Answer,
}

/// The encoded length of a message. What cannot be encoded cannot be sent, so it weighs nothing.
pub(super) fn bytes_of<M: wire::Message>(message: &M) -> u32 {
    wire::encode(message).map_or(0, |bytes| bytes.len() as u32)
}

/// The encoded length of a heartbeat.
pub(super) fn state_bytes(state: &NodeState) -> u32 {
    bytes_of(&Gossip::State(Box::new(state.clone())))
}

/// The encoded length of a summary.
pub(super) fn summary_bytes(summary: &PopSummary) -> u32 {
    bytes_of(&Gossip::Summary(Box::new(summary.clone())))
}
