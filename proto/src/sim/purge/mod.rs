//! Purges in the simulated mesh: the real [`Replica`](crate::purge::Replica) and
//! [`PurgeTable`](crate::purge::PurgeTable) at every node, with clients that read, an origin that changes, and every
//! fault that a mesh suffers.
//!
//! | file | what lives there |
//! | --- | --- |
//! | `oracle` | ground truth: the committed logs, the origin, and the promises |
//! | `disk` | what a node keeps over a restart, and how batches change it |
//! | `peer` | the driver of a node's replica |
//! | `fills` | a node: its cache, its fills, and what it answers |
//! | `cluster` | a mesh of them, the writers of the logs, and the faults of a seed |
//!
//! The tests check that each [`InjectedBug`] is caught.

mod cluster;
mod disk;
mod fills;
mod oracle;
mod peer;
mod tests;

use crate::{
    purge::{Batch, Stamp, Version, Versions},
    sim::{Micros, Node},
};

/// An object, by number.
type Object = u32;

/// A bug injected into every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InjectedBug {
    StampTakenAfterAsking,
    FollowersAreNotChecked,
    GapsAreAppliedOver,
    FloorIsNotSet,
    RestartForgetsPurges,
    PeersAnswerWithoutCatchingUp,
    EpochsAreNotCompared,
    BatchesAreAppliedTwice,
    StampedByWhoStores,
    ServesBeforeItCaughtUp,
    RebirthIsNotNoticed,
    BodiesOfPeersAreNotChecked,
    NobodyCompares,
}

/// The bytes of an object, on their way or stored.
#[derive(Clone, Debug)]
struct Body {
    content: u64,
    stamp: Stamp,
    /// The global sequence number of the origin's response. Nodes never read it.
    given: u64,
}

/// Messages between nodes. The requester chooses the request ids.
#[derive(Debug)]
enum PeerMessage {
    State { node: Node, incarnation: u64, versions: Versions },
    Push { number: u32, batch: Batch, relay: Vec<Node> },
    Reached { number: u32, nodes: Vec<(Node, Option<Version>)> },
    Missing { number: u32, versions: Versions },
    Batches { number: u32, batches: Vec<Batch> },
    Fetch { number: u32, object: Object, hop: u8, versions: Versions },
    Fetched { number: u32, body: Body },
}

const MS: Micros = 1_000;
