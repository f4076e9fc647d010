#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod access_log;
#[doc(hidden)]
pub mod buffer;
pub mod compression;
pub mod congestion;
pub mod flight;
pub mod handler;
pub mod identity;
pub mod listen;
pub mod machine;
pub mod memory;
pub mod metrics;
pub mod per_core;
pub mod pool;
#[doc(hidden)]
pub mod quic_runtime;
pub mod records;
pub mod secret;
pub mod sigv4;
pub mod timer;
pub mod tokens;
pub mod tracer;
pub mod trust;
mod tunnel;
pub mod turns;
pub mod unix_channel;
pub mod watched;

pub use starling_portable::{
    boxed, channels, clock, dns, http_client, output, pem, simulation, tasks, tcp, text, token_text,
};
pub use starling_proto::problem;
