#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod access_log;
#[doc(hidden)]
pub mod buffer;
pub mod channels;
pub mod clock;
pub mod compression;
pub mod congestion;
pub mod dns;
pub mod flight;
pub mod grant_format;
pub mod handler;
pub mod http_client;
pub mod identity;
pub mod listen;
pub mod machine;
pub mod memory;
pub mod metrics;
pub mod output;
pub mod pem;
pub mod per_core;
pub mod pool;
pub mod problem;
pub mod records;
pub mod secret;
pub mod shares;
pub mod sigv4;
pub mod simulation;
pub mod tasks;
pub mod tcp;
pub mod text;
pub mod timer;
pub mod token_text;
pub mod tokens;
pub mod tracer;
pub mod trust;
mod tunnel;
pub mod turns;
pub mod unix_channel;
pub mod watched;

/// Boxes the future of an `async fn`, so that its own crate compiles it. Otherwise each crate that awaits it compiles it again,
/// with all that it awaits in turn.
pub use starling_boxed::boxed;
