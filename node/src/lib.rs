//! Starling: a CDN in one binary. `starling_proto` makes the decisions, and this crate does the I/O.
//!
//! `ARCHITECTURE.md` lists the rooms (top-level modules) and their allowed imports, which a test checks. [`app`]
//! connects them.

#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod access_log;
pub mod acme;
pub mod admin;
pub mod analytics;
pub mod anycast;
pub mod app;
pub mod bucket;
mod certificates;
pub mod channels;
pub mod cli;
pub mod clock;
pub mod config;
pub mod edge;
pub mod formats;
pub mod front;
pub mod gossip;
mod health;
pub mod identity;
pub mod link;
pub mod listen;
pub mod mesh;
pub mod metrics;
pub mod origin;
pub mod output;
pub mod pem;
mod process;
pub mod purges;
pub mod records;
pub mod region;
pub mod routing;
pub mod secret;
pub mod services;
mod status;
pub mod store;
mod synced;
pub mod telemetry;
pub mod text;
pub mod tokens;
pub mod tracer;
pub mod trust;
mod warm;
