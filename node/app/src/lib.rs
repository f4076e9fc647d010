#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod app;
pub mod config;
mod congestion;
pub mod doctor;
mod flows;
mod health;
pub mod join;
pub mod mesh;
mod process;
pub mod released;
pub mod restart;
pub mod routing;
mod stall;
mod status;
mod warm;

/// The commit from which this crate was built, or `unknown`.
pub const COMMIT: &str = env!("STARLING_BUILT_FROM");
/// The release with its commit, such as `0.3.0 (0123456789ab)`.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("STARLING_BUILT_FROM"), ")");
