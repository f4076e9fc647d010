//! The released options of `starling purge`, which always name a timeout.

use std::{path::PathBuf, time::Duration};

use clap::Args;
use starling_commands::{
    client::ClientOptions,
    purge::{self, WaitFor, parse_timeout},
};

#[derive(Args, Debug)]
#[group(id = "selector", required = true, multiple = true, args = ["urls", "url", "file", "tag", "host", "prefix", "all"])]
pub struct PurgeOptions {
    /// The same as --url
    #[arg(value_name = "URL")]
    pub urls: Vec<String>,
    /// Purge the URLs in this file, one per line or in a table such as CSV; `-` is standard input
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Purge all variants of this URL (repeatable)
    #[arg(long, value_name = "URL")]
    pub url: Vec<String>,
    /// Purge the objects with this tag (repeatable)
    #[arg(long, value_name = "TAG")]
    pub tag: Vec<String>,
    /// Purge the objects of this host (repeatable)
    #[arg(long, value_name = "HOST")]
    pub host: Vec<String>,
    /// Purge the objects whose host/path begins with this (repeatable)
    #[arg(long, value_name = "PREFIX")]
    pub prefix: Vec<String>,
    /// Purge every object of the service
    #[arg(long)]
    pub all: bool,
    /// The service [default: the one with that host, or the only one]
    #[arg(long, value_name = "NAME")]
    pub service: Option<String>,
    /// Mark objects stale instead of removing them; they are revalidated, and may be served if the origin fails
    #[arg(long)]
    pub soft: bool,
    /// Purge nothing; show how many objects and bytes it would remove, and the origin load that follows
    #[arg(long)]
    pub dry_run: bool,
    /// The state to wait for
    #[arg(long, value_enum, default_value = "applied")]
    pub wait: WaitFor,
    /// The longest wait, up to 60s
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parse_timeout)]
    pub timeout: Duration,
    /// A key of 1 to 255 bytes that makes a retry safe: the same purge with the same key is committed once. A different
    /// purge with the same key is still committed
    #[arg(long, value_name = "KEY")]
    pub idempotency_key: Option<String>,
    #[command(flatten)]
    pub client: ClientOptions,
}

impl From<PurgeOptions> for purge::PurgeOptions {
    fn from(options: PurgeOptions) -> Self {
        Self {
            urls: options.urls,
            file: options.file,
            url: options.url,
            tag: options.tag,
            host: options.host,
            prefix: options.prefix,
            all: options.all,
            service: options.service,
            soft: options.soft,
            dry_run: options.dry_run,
            wait: options.wait,
            timeout: Some(options.timeout),
            idempotency_key: options.idempotency_key,
            client: options.client,
        }
    }
}
