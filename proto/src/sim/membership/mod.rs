//! Membership in the simulated mesh: the real [`Members`](crate::members::Members), thousands of times.
//!
//! [`Peer`] is the driver that a node has around its `Members`: it sends heartbeats and summaries, greets,
//! carries out probes, and stands in for the requests of clients with small questions to the nodes of its PoP.
//! [`SimCluster`] is a world of them, and knows what nobody in it knows: who really lives.

mod cluster;
mod directory;
mod message;
mod peer;

pub use cluster::{ClusterSettings, Errors, SECOND, SimCluster, spread_ms};
pub use directory::Directory;
pub use message::{Greeting, PeerMessage};
pub use peer::{Peer, PeerSettings, StatusChange};
