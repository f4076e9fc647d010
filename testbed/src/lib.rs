//! Runs meshes on one machine, with a versioned origin, fault injection, a history checker, scenarios and load.
//!
//! The testbed shares no type or parser with the node and uses only its public interfaces, so a bug in one cannot hide
//! in the other.

mod aliases;
pub mod anycast;
pub mod chaos;
pub mod cli;
pub mod client;
pub mod cluster;
pub mod faults;
pub mod load;
pub mod net;
pub mod origin;
pub mod picture;
pub mod scenario;
pub mod text;
pub mod topology;
pub mod versioned;
