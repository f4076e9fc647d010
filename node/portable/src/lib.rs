#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod channels;
pub mod clock;
pub mod dial;
pub mod dns;
pub mod http_client;
pub mod output;
pub mod peer_tls;
pub mod pem;
pub mod private_file;
pub mod proxy;
pub mod simulation;
pub mod tasks;
#[cfg_attr(not(target_os = "linux"), path = "tcp/elsewhere.rs")]
pub mod tcp;
pub mod text;
pub mod token_text;

/// Boxes the future of an `async fn`, so that its own crate compiles it. Otherwise each crate that awaits it compiles it again,
/// with all that it awaits in turn.
pub use starling_boxed::boxed;
