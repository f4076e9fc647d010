//! `starling compare`: sends the safe requests of access logs to the old server and to a node, and groups the differences.
//!
//! | file | what it holds |
//! | --- | --- |
//! | `requests` | which lines are replayed |
//! | `server` | the connections to one address, at a bounded rate |
//! | `response` | a response, without what only its transport decides |
//! | `differences` | what two responses disagree on |
//! | `announced` | which of that a node does on purpose |
//! | `report` | the groups, as text and JSON |

mod announced;
mod differences;
mod report;
mod requests;
mod response;
mod server;

use std::{
    cell::RefCell,
    num::{NonZeroU8, NonZeroU64},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use anyhow::{Result, anyhow, ensure};
use clap::Args;
use futures_util::future::try_join_all;
use http::{HeaderName, HeaderValue};
use regex::Regex;
use starling_base::output::{complain, print_line};
use starling_commands::{
    ClientError,
    access_logs::{Layout, Tally},
    client,
    input::Base,
};
use starling_proto::{
    field_list,
    settings::units::{parse_bytes, parse_duration},
};
use tokio::{
    sync::{Mutex, mpsc},
    time::{Instant, sleep, sleep_until},
};

use self::{
    announced::Announced,
    report::{Outcome, Report},
    requests::Replay,
    server::{Address, Connection, Server},
};

const EXAMPLES: &str = "Examples:
  starling compare access.log --old 192.0.2.1 --new 192.0.2.7 --base https://example.org
  starling compare access.log.gz --old http://127.0.0.1:80 --new http://127.0.0.1:8080 --limit 500 --json

Exit codes: 0 no difference but announced ones, 1 other differences or a failure, 2 usage, 3 interrupted before any difference.";
const PROGRESS_EVERY: Duration = Duration::from_secs(2);
/// A page that shows the time has changed after this long.
const CLOCK_TICK: Duration = Duration::from_secs(1);

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct CompareOptions {
    /// Access logs of Starling, another server or a CDN, plain or gzipped; `-` is standard input
    #[arg(value_name = "LOG", required = true)]
    logs: Vec<PathBuf>,
    /// The old server: HOST for ports 80 and 443, or a URL such as http://127.0.0.1:8080 for all requests
    #[arg(long, value_name = "ADDRESS")]
    old: Address,
    /// The node's listener for visitors, in the same forms
    #[arg(long, value_name = "ADDRESS")]
    new: Address,
    /// The scheme and host of lines that have none, such as https://example.org
    #[arg(long, value_name = "URL")]
    base: Option<Base>,
    #[command(flatten)]
    layout: Layout,
    /// The most requests a second to each server
    #[arg(long, value_name = "N/s", default_value = "10/s", value_parser = parse_rate)]
    rate: Duration,
    /// How many requests are compared at a time
    #[arg(long, value_name = "N", default_value = "8")]
    concurrency: NonZeroU8,
    /// End after this many distinct requests
    #[arg(short = 'n', long, value_name = "COUNT")]
    limit: Option<NonZeroU64>,
    /// Leave out the URLs that match this regular expression, such as 'logout|unsubscribe'
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<Regex>,
    /// Send this header to both servers
    #[arg(short = 'H', long = "header", value_name = "NAME: VALUE", value_parser = parse_header)]
    headers: Vec<(HeaderName, HeaderValue)>,
    /// Do not compare this header of responses
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    ignore_header: Vec<HeaderName>,
    /// Also fail for the differences that an import announces, such as the node's own error pages
    #[arg(long)]
    strict: bool,
    /// Compare so much of each body, and download no more
    #[arg(long, value_name = "SIZE", default_value = "16MiB", value_parser = parse_bytes)]
    body_max: u64,
    /// The time for one response
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_duration)]
    timeout: Duration,
    /// CA certificates to trust in addition to the system's
    #[arg(long, value_name = "FILE", env = "STARLING_CA_FILE")]
    ca_file: Option<PathBuf>,
    /// Accept any certificate, as from a node that has none for the host yet
    #[arg(short = 'k', long)]
    insecure: bool,
    /// Print the report as JSON
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(options: CompareOptions) -> Result<u8, ClientError> {
    let tls = server::tls(client::tls(options.ca_file.as_deref())?, options.insecure);
    let interruption = starling_commands::interruption()?;
    let options = Arc::new(options);
    let tally = Arc::new(Tally::default());
    let report = RefCell::default();
    let comparison = async {
        let old = Server::find("--old", &options.old, &options, tls.clone()).await?;
        let new = Server::find("--new", &options.new, &options, tls).await?;
        ensure!(!old.is_at(&new), "--old and --new are the same address");
        let (replays, reading) = requests::read(Arc::clone(&options), Arc::clone(&tally));
        let replays = Mutex::new(replays);
        try_join_all((0..options.concurrency.get()).map(|_| work([&old, &new], &replays, &report, &options)))
            .await?;
        reading.await??;
        ensure!(report.borrow().requests > 0, "the logs are empty");
        Ok(())
    };
    let progress = async {
        loop {
            sleep(PROGRESS_EVERY).await;
            complain(report.borrow().summary());
        }
    };
    let ended: Option<Result<()>> = tokio::select! {
        ended = comparison => Some(ended),
        () = interruption => None,
        never = progress => never,
    };
    let report: Report = report.into_inner().finish(matches!(ended, Some(Ok(()))), tally.skipped());
    let error = ended.and_then(Result::err);
    if report.requests > 0 || error.is_none() {
        print_line(if options.json {
            format!("{:#}", serde_json::json!(report))
        } else {
            report.to_string()
        });
    }
    error.map_or(Ok(report.exit_code()), |error| Err(error.into()))
}

/// Compares one request after the other, over its own connection to each server.
async fn work(
    servers: [&Server<'_>; 2],
    replays: &Mutex<mpsc::Receiver<Replay>>,
    report: &RefCell<Report>,
    options: &CompareOptions,
) -> Result<()> {
    let [mut old, mut new] = servers.map(Connection::to);
    loop {
        let Some(replay) = replays.lock().await.recv().await else { return Ok(()) };
        let outcome = compare(&mut old, &mut new, &replay, options).await;
        report.borrow_mut().add(&replay, outcome);
        servers.iter().try_for_each(|server| server.check())?;
    }
}

async fn compare(
    old: &mut Connection<'_>,
    new: &mut Connection<'_>,
    replay: &Replay,
    options: &CompareOptions,
) -> Outcome {
    let before = old.send(replay).await;
    let tick = Instant::now() + CLOCK_TICK;
    let (before, after) = match (before, new.send(replay).await) {
        (Ok(before), Ok(after)) => (before, after),
        (before, after) => return Outcome::Failed(differences::of_failure(&before, &after)),
    };
    let mut found = differences::between(&before, &after, None);
    let is_partial = before.body.is_partial;
    if found.is_empty() {
        return Outcome::Same { is_partial };
    }
    let announcement = |one: &_| if options.strict { None } else { Announced::of(one, &before, &after) };
    // What the old server changes between two of its own responses is no difference.
    if found.iter().any(|one| one.may_be_chance() && announcement(one).is_none()) {
        if before.body.hash != after.body.hash && before.status == after.status {
            sleep_until(tick).await;
        }
        if let Ok(again) = old.send(replay).await {
            found = differences::between(&before, &after, Some(&again));
        }
    }
    if found.is_empty() {
        return Outcome::Varies;
    }
    let announced = found.iter().filter_map(announcement).collect();
    found.retain(|one| announcement(one).is_none());
    Outcome::Differs { found, announced }
}

/// Returns the time between two requests.
fn parse_rate(text: &str) -> Result<Duration, &'static str> {
    let per_second = text.trim_end_matches("/s").parse().ok().filter(|rate| (0.001..=1e6).contains(rate));
    per_second
        .map(|rate: f64| Duration::from_secs_f64(1.0 / rate))
        .ok_or("give a rate above zero, such as 10/s")
}

fn parse_header(text: &str) -> Result<(HeaderName, HeaderValue)> {
    let (name, value) = field_list::parse_header(text).ok_or_else(|| anyhow!("a header is `Name: value`"))?;
    ensure!(name != http::header::HOST, "the host comes from the log, or from --base");
    Ok((name, value))
}
