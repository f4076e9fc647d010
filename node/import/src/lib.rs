#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod cloudflare;
pub mod nginx;

use starling_service::settings::ServiceSettings;

/// Reads a draft of a configuration as a node would, and returns its services. An error names the draft by `source`.
pub type CheckDraft = fn(source: &str, text: &str) -> anyhow::Result<Vec<ServiceSettings>>;
