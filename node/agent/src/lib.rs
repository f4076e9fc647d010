#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod agent;
pub mod bridge;
pub mod registration;
pub mod wire;
