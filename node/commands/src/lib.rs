#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod access_logs;
mod alerts;
pub mod analytics;
pub mod apply;
pub mod audit;
pub mod backup;
pub mod blackhole;
pub mod certificates;
pub mod client;
pub mod command;
mod connect;
mod connectors;
mod dashboard;
pub mod deploy;
mod dns;
pub mod doctor;
pub mod events;
pub mod functions;
mod grants;
mod help;
pub mod input;
pub mod invites;
pub mod lists;
pub mod login;
pub mod logs;
mod node;
pub mod peers;
pub mod plan;
mod program;
pub mod purge;
pub mod push;
mod receipts;
mod records;
pub mod regions;
mod requests;
pub mod restore;
pub mod ring;
pub mod routes;
pub mod rules;
pub mod scratch;
pub mod services;
mod settings;
pub mod show;
pub mod small;
pub mod staged;
mod system;
mod tables;
mod team;
#[cfg(test)]
mod tests;
pub mod tokens;
mod usage;
mod verbs;
mod verdict;
pub mod waf;
pub mod warm;
pub mod watch;
pub mod why;

use std::time::Duration;

pub use self::client::{
    Body, Client, ClientError, ClientOptions, ConditionalOptions, at, escape, items, query, read_file,
    unreadable,
};
pub use self::program::Program;

pub const DONE: u8 = 0;
pub const FAILED: u8 = 1;
pub const USAGE: u8 = 2;
pub const TIMED_OUT: u8 = 3;
/// The allowance for the network, on top of the time that the node may take.
pub const NETWORK_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for a change whose response waits until all nodes have applied it. That may take until a crashed one counts as dead.
pub const APPLIED_TIMEOUT: Duration =
    starling_api::timeouts::Timeouts::MAX.saturating_add(NETWORK_TIMEOUT.saturating_mul(3));

async fn get_and_print<T: serde::de::DeserializeOwned>(
    options: &ClientOptions,
    path: &str,
    human: fn(T) -> String,
) -> Result<u8, ClientError> {
    let answer = Client::new(options)?.get(path, NETWORK_TIMEOUT).await?;
    show::print(&answer, options.json, human);
    Ok(DONE)
}

/// Takes over Ctrl-C and the system's request to end at once. The future ends at the first of them.
pub fn interruption() -> Result<impl Future<Output = ()>, ClientError> {
    system::interruption().map_err(ClientError::Runtime)
}
