//! What nodes agree on: membership, the Raft group of a region, and purges.

#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod gossip;
pub mod purges;
pub mod region;
