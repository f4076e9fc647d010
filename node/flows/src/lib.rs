#![doc = include_str!("../README.md")]
//!
//! ## Files
//!
//! | file | what it does |
//! | --- | --- |
//! | [`flows`] | the handle, and the start of the thread |
//! | [`forwarder`] | the thread that moves packets between the device and the other nodes |
//! | [`search`] | which node has a TCP connection, without I/O |
//! | [`packet`] | the connection that a packet belongs to |
//! | [`own_connections`] | whether this machine has a connection |
//! | [`quic`] | connection ids, resets and envelopes |
//! | [`peers`] | the other nodes, and whether they answer |
//! | [`message`], [`port`] | what nodes send each other, and their sockets |
//! | [`settings`], [`metrics`] | keys and counters |

#![warn(clippy::print_stdout, clippy::print_stderr)]

mod flows;
mod forwarder;
mod message;
mod metrics;
mod own_connections;
mod packet;
mod peers;
mod port;
pub mod quic;
mod search;
mod settings;
#[cfg(test)]
mod tests;

pub use self::{
    flows::{Flows, Parts},
    metrics::Counters,
    packet::fuzz,
    peers::Node,
    port::Port,
    settings::Settings,
};
