//! Gossip messages.

use serde::{Deserialize, Serialize};

use super::{bounded, codec::message};
use crate::members::{NodeState, PopSummary};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Gossip {
    /// A heartbeat, sent within a PoP.
    State(Box<NodeState>),
    /// A PoP's summary, sent to the whole mesh.
    Summary(Box<PopSummary>),
}

message!(Gossip, 256 << 10, |gossip| match gossip {
    Gossip::State(state) => bounded::check_state(state),
    // Only the message size limits the roster. A PoP has tens of nodes.
    Gossip::Summary(summary) => bounded::check_summary(summary),
});
