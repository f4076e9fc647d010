#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod audit;
pub mod grants;
pub mod invites;
pub mod lists;
pub mod references;
pub mod released;
pub mod services;
pub mod settings;
pub mod shares;
