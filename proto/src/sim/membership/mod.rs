//! Membership in the simulated mesh: the real [`Members`](crate::members::Members), thousands of times.
//!
//! [`Peer`] drives one `Members`: it sends heartbeats, summaries, greetings and probes, and simulates client traffic by
//! small requests within its PoP. [`SimCluster`] holds the peers and the ground truth of which are alive.

mod cluster;
mod directory;
mod message;
mod peer;

pub use cluster::{ClusterSettings, Errors, SECOND, SimCluster, spread_ms};
pub use directory::Directory;
pub use message::{Greeting, PeerMessage};
pub use peer::{Peer, PeerSettings, StatusChange};
