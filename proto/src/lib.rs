//! The mesh's decision logic, without I/O.
//!
//! No tokio, sockets, files, clocks or ambient randomness live in this crate: a decision takes its inputs
//! and `now` as arguments and gives back what is to be done. `clippy.toml` bans the clocks, and the test
//! `tests/tests/single_node/structure.rs` holds the list of crates this one may use.
//!
//! | module | what it decides |
//! | --- | --- |
//! | [`cache`] | RFC 9111 and related specifications: storage, reuse and validation |
//! | [`purge`] | entries, versions, stamps, the purge table, and whom to tell |
//! | [`fence`] | for how long a node may trust its cache |
//! | [`group`] | who is in a region's group, who votes in it |
//! | [`popularity`] | what is asked for most, in fixed memory |
//! | [`http3`] | HTTP/3 framing and QPACK |
//! | [`members`] | who is in the mesh, who is alive, how loaded they are |
//! | [`traffic`] | which routes a node announces, and how much DNS sends to each PoP |
//! | [`ring`] | which node owns an object, and whom to ask next |
//! | [`settings`](mod@settings) | how a configuration key is declared, and which values it takes |
//! | [`sim`] | a mesh in one thread of one process: thousands of nodes, faults, a seed |
//! | [`ticket`] | who may join a mesh |
//! | [`wire`] | messages between nodes and their encoding |

mod authority;
pub mod cache;
mod cow_map;
pub mod fence;
pub mod group;
pub mod http2;
pub mod http3;
mod key;
pub mod members;
mod node;
pub mod popularity;
pub mod purge;
pub mod ring;
pub mod settings;
pub mod sim;
pub mod ticket;
pub mod traffic;
pub mod wire;

pub use authority::Authority;
pub use cow_map::CowMap;
pub use key::Key;
pub use node::{NodeId, NodeIdError};

/// Milliseconds since the Unix epoch, as read by the caller's clock.
pub type UnixMs = u64;
