#![doc = include_str!("../README.md")]

mod aliases;
pub mod anycast;
pub mod authenticator;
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
