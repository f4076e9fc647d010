//! Gossip messages.

use serde::{Deserialize, Serialize};

use super::{bounded, codec::message};
use crate::{
    NodeId,
    members::{NodeState, PopSummary, ROSTER_MAX},
};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Gossip {
    /// A heartbeat, sent within a PoP.
    State(Box<NodeState>),
    /// A PoP's summary, sent to the whole mesh.
    Summary(Box<PopSummary>),
    /// Nodes of a large PoP that do not answer their watcher. It has a topic that earlier releases do not subscribe to.
    Silent(Vec<NodeId>),
}

message!(Gossip, 256 << 10, |gossip| match gossip {
    Gossip::State(state) => bounded::check_state(state),
    Gossip::Silent(nodes) => bounded::check("nodes", nodes.len(), ROSTER_MAX),
    // Only the message size limits the roster.
    Gossip::Summary(summary) => bounded::check_report(&summary.report),
});
