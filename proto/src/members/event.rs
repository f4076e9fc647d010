//! The inputs and outputs of the membership state machine.

use core::net::SocketAddr;
use std::sync::Arc;

use super::{NewsRequest, NodeState, PopNews, PopSummary, RosterEntry, Status};
use crate::{NodeId, roster::Roster};

/// Something that happened. Tickets in it have been checked, and authors are who they claim to be.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// A node's heartbeat arrived by gossip.
    Heard(Box<NodeState>),
    /// A node's state arrived over a direct connection. That proves it alive even if the state is not new.
    Greeted(Box<NodeState>),
    /// A PoP's summary arrived from one of its speakers.
    Summary {
        /// The author.
        from: NodeId,
        summary: Arc<PopSummary>,
    },
    /// How an [`Output::AskForNews`] ended; `None` if there was no answer.
    News(Option<Vec<PopNews>>),
    /// A second-hand list of nodes. It is used only for nodes and PoPs that are not yet known.
    Roster(Vec<RosterEntry>),
    /// A node accepted a request.
    LinkOk {
        node: NodeId,
        /// The round-trip time, in microseconds.
        took_us: u32,
    },
    /// A node could not be reached, or gave no answer in time.
    LinkFailed {
        node: NodeId,
        /// The connection was refused, which marks the path bad without a second failure.
        refused: bool,
    },
    /// How an [`Output::Probe`] ended.
    Probed {
        target: NodeId,
        /// The intermediary; `None` for a direct probe.
        via: Option<NodeId>,
        /// The round-trip time in microseconds; `None` if there was no answer.
        took_us: Option<u32>,
    },
    /// A caller is waiting for this node. Repeat this input while it waits.
    Missed(NodeId),
    /// An expelled node is admitted again.
    Admitted(NodeId),
    /// Treat this node as dead, and ignore it until it is admitted again.
    Expelled(NodeId),
    /// Time went by. At least once in every heartbeat.
    Tick,
    /// This node has been short of CPU for this long, since the last tick.
    Starved { for_ms: u64 },
    /// A neighbour reports that these nodes do not answer it.
    Silent(Vec<NodeId>),
    /// The roster of the catalog has changed.
    Expected(Arc<Roster>),
}

/// Something to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Ask this node whether it is there, and report by [`Input::Probed`].
    Probe {
        target: NodeId,
        /// The intermediary; `None` for a direct probe.
        via: Option<NodeId>,
    },
    /// Ask this node for news of other PoPs, and always report by [`Input::News`].
    AskForNews { node: NodeId, request: NewsRequest },
    /// The view changed and should be published. Emitted at most once per input.
    Changed,
    /// Greet a node that is known second-hand or may have returned.
    Greet {
        /// The node expected at that address.
        node: NodeId,
        address: SocketAddr,
    },
    /// A node's status changed. Used for logs, metrics and the allow list.
    Turned {
        node: NodeId,
        /// `None` if the node was unknown.
        from: Option<Status>,
        to: Status,
    },
    /// Nothing is known of this node any more.
    Forgotten(NodeId),
    /// Something an operator should read.
    Notice(Notice),
    /// Report to the PoP that these watched nodes do not answer.
    Silent(Vec<NodeId>),
}

/// A non-fatal problem in the mesh.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Notice {
    /// Two nodes of a region have one name. Both are kept.
    #[error("{first} and {second} are both called {name}")]
    SharedName { name: String, first: NodeId, second: NodeId },
    /// Another process has this node's key.
    #[error("another node runs with the key of this one, {node}, started as {incarnation}")]
    Twin {
        /// This node's id.
        node: NodeId,
        /// The other's incarnation.
        incarnation: u64,
    },
    /// The member limit is reached.
    #[error("the member limit of {members_max} nodes is reached")]
    Full { members_max: usize },
}
