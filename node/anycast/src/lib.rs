#![doc = include_str!("../README.md")]
//!
//! ## Files
//!
//! | file | what it is for |
//! | --- | --- |
//! | [`driver`] | the task that owns the traffic policy |
//! | `local_address` | whether this machine answers at a prefix |
//! | [`bgp`] | a BGP speaker with BFD, inside the node: the safe default |
//! | [`bird`] | an include file for BIRD |
//! | [`exabgp`] | commands for ExaBGP |
//! | [`sidecar`] | for the latter two: an external health check that withdraws a silent node's routes |
//! | [`rpki`] | the validity of the prefixes, by RTR |
//! | [`blackhole`] | host routes that ask neighbours to drop traffic |
//! | `withdrawn` | the nodes that DNS leaves out, because they fail real requests |
//! | [`dns`] | an authoritative DNS responder, weighted by load |

#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod bgp;
pub mod bird;
pub mod blackhole;
pub mod dns;
pub mod driver;
pub mod exabgp;
mod local_address;
mod metrics;
pub mod rpki;
mod settings;
pub mod sidecar;
mod wait;
mod withdrawn;

pub use self::{
    driver::{Clients, DrainScope, Driver, Parts, Routes, Snapshot},
    local_address::WithoutAddress,
    settings::{Capacity, Settings, Sidecar},
    withdrawn::Withdrawn,
};
