#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod admin;
pub mod audit;
pub mod invites;
pub mod lists;
mod references;
pub mod services;
pub mod settings;

pub use starling_analytics as analytics;
