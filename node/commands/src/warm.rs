//! `starling warm`: collects URLs, ranks them by popularity, and has a node fetch them within a budget.
//!
//! The command holds the plan. The node only fetches single URLs (`POST /v1/warm`), by the path that a client's
//! request takes, so owners and shields are asked before the origin.

mod access_log;
mod bucket;
mod fetch;
mod list;
mod plan;
mod report;
mod sitemap;
mod window;

use std::{num::NonZeroU8, path::PathBuf};

use clap::{ArgGroup, Args};
use starling_portable::{
    clock::Clock,
    output::{causes, complain},
};
use starling_proto::settings::units::parse_bytes;
use tokio::time::Instant;

use self::{
    fetch::{Limits, Rate},
    plan::{Candidates, Demand, Plan},
    window::Window,
};
use super::{
    Client, ClientError, ClientOptions, DONE,
    access_logs::Layout,
    input::{self, Base},
};

const EXAMPLES: &str = "Examples:
  starling warm https://example.org/ https://example.org/style.css
  starling warm --file urls.txt --rate 50/s
  starling warm --sitemap https://example.org/sitemap.xml
  starling warm --bucket films --base https://films.example.org --rate 500Mbit/s
  starling warm --log access.log --bytes 200GiB --window 02:00-06:00 --dry-run

Exit codes: 0 done, 1 a URL failed, 2 usage, 3 the window closed before the plan was done.";

/// What to warm, and within which limits.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, group = ArgGroup::new("source").required(true).multiple(true))]
pub struct WarmOptions {
    /// What to fetch
    #[arg(value_name = "URL", group = "source")]
    urls: Vec<String>,
    /// A list with one `URL [EXPECTED_REQUESTS [SIZE]]` per line, or a table such as CSV; `-` is standard input
    #[arg(long, visible_alias = "list", value_name = "FILE", group = "source")]
    file: Vec<PathBuf>,
    /// A sitemap or a sitemap index, plain or gzipped
    #[arg(long, value_name = "FILE|URL", group = "source")]
    sitemap: Vec<String>,
    /// The files in a service's bucket, or those below a prefix; --base says where visitors find them
    #[arg(long, value_name = "SERVICE[/PREFIX]", group = "source", requires = "base")]
    bucket: Vec<String>,
    /// Access logs of Starling, another server or a CDN, plain or gzipped: the most requested URLs come first
    #[arg(long, value_name = "FILE", num_args = 1.., group = "source")]
    log: Vec<PathBuf>,
    #[command(flatten)]
    layout: Layout,
    /// Count only this service's requests in Starling's access logs
    #[arg(long, value_name = "NAME", requires = "log")]
    service: Option<String>,
    /// Leave out URLs that the logs show less often than this
    #[arg(long, value_name = "N", default_value_t = 1, requires = "log")]
    min_requests: u64,
    /// Scheme and host for entries that are only a path, such as https://example.org
    #[arg(long, value_name = "URL")]
    base: Option<Base>,
    /// The budget: the total size of the objects, such as 200GiB
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    bytes: Option<u64>,
    /// Wait for these hours and stop at their end: 02:00-06:00 (UTC), or 02:00-06:00+01:00
    #[arg(long, value_name = "FROM-TO")]
    window: Option<Window>,
    /// The highest average rate: URLs (50/s), bytes (20MB/s) or bits (500Mbit/s)
    #[arg(long)]
    rate: Option<Rate>,
    /// How many URLs are fetched at a time
    #[arg(long, value_name = "N", default_value = "8")]
    concurrency: NonZeroU8,
    /// Print the plan and the hit ratio it is expected to give, and fetch nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    client: ClientOptions,
}

pub(super) async fn run(options: WarmOptions) -> Result<u8, ClientError> {
    let client = Client::new(&options.client)?;
    let plan = make_plan(&options, &client).await.map_err(|error| ClientError::Failed(causes(&error)))?;
    if options.dry_run {
        report::plan(&plan, &options);
        return Ok(DONE);
    }
    let mut deadline = None;
    if let Some(window) = options.window {
        let (wait, open_for) = window.next(Clock::start().now_ms());
        if !wait.is_zero() {
            complain(format_args!("the window opens in {}", report::duration(wait)));
            tokio::time::sleep(wait).await;
        }
        deadline = Some(Instant::now() + open_for);
    }
    let concurrency = options.concurrency.get().into();
    let limits = Limits { bytes: options.bytes, rate: options.rate, concurrency, deadline };
    let totals = fetch::run(&client, &plan, &limits).await?;
    report::totals(&totals, options.client.json);
    Ok(totals.exit_code())
}

async fn make_plan(options: &WarmOptions, client: &Client) -> anyhow::Result<Plan> {
    let base = options.base.as_ref();
    let mut candidates = Candidates::default();
    for url in &options.urls {
        candidates.add(&input::absolute(url, base)?, Demand::Argument, None)?;
    }
    for file in &options.file {
        list::read(file, base, &mut candidates)?;
    }
    for location in &options.sitemap {
        sitemap::read(location, base, client, &mut candidates).await?;
    }
    for name in &options.bucket {
        bucket::read(name, base.expect("--bucket requires --base"), client, &mut candidates).await?;
    }
    if !options.log.is_empty() {
        access_log::read(options, &mut candidates)?;
    }
    anyhow::ensure!(!candidates.is_empty(), "the sources name no URL that can be cached");
    Ok(candidates.into_plan(options.bytes, options.min_requests))
}
