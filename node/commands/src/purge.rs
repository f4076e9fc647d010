//! `starling purge` and `starling receipts`.
//!
//! Exit code 1 means that nothing was purged. A purge that is committed but incomplete, or whose outcome is unknown,
//! exits with 3, and the message says which.

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use starling_api::{
    preview::PurgePreview,
    purge::{ForwardState, Forwarded, PurgeBody, PurgeReceipt, Wait},
    timeouts::Timeouts,
};
use starling_portable::output::complain;
use starling_proto::{purge::EntryId, settings::units::parse_duration};

use super::{Client, ClientError, ClientOptions, DONE, FAILED, NETWORK_TIMEOUT, TIMED_OUT, show, tables};

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  starling purge https://example.org/news\n  starling purge --file changed.txt\n  starling purge --tag article-7 --tag front --soft\n  starling purge --prefix example.org/img/ --service shop --wait committed\n  starling purge --tag front --dry-run\n  starling purge --all --wait fenced --timeout 20s --idempotency-key deploy-2026-11-22\n\nExit codes: 0 done, 1 failed: nothing was purged, 2 usage, 3 timed out: the purge is committed but not complete, or it is not known whether it is committed, or a part of a long list was refused; the text says which."
)]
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
    /// The longest wait, up to 60s [default: long enough for a mesh in which a node has just crashed]
    #[arg(long, value_name = "TIME", value_parser = parse_timeout)]
    pub timeout: Option<Duration>,
    /// A key of 1 to 255 bytes that makes a retry safe: the same purge with the same key is committed once. A different
    /// purge with the same key is still committed
    #[arg(long, value_name = "KEY")]
    pub idempotency_key: Option<String>,
    #[command(flatten)]
    pub client: ClientOptions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum WaitFor {
    /// The node has accepted the purge and continues with it
    Accepted,
    /// The purge survives any restart, and the loss of a minority of the region's voters
    Committed,
    /// Every node has applied it
    Applied,
    /// Every node has applied it, or is fenced off its cache for services with freshness = "strict"
    Fenced,
}

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  starling receipts\n  starling receipts eu/0000019a3f5c2b10/42\n  starling receipts eu/0000019a3f5c2b10/42 --wait fenced --timeout 20s\n\nExit codes: 0 done, 1 failed, 2 usage, 3 timed out: the purge has not reached the requested state."
)]
pub struct ReceiptsOptions {
    /// The id that `starling purge` printed [default: the node's last purges]
    #[arg(value_name = "ID")]
    pub id: Option<EntryId>,
    /// The state to wait for [default: none]
    #[arg(long, value_enum, requires = "id")]
    pub wait: Option<ReceiptWait>,
    /// The longest wait, up to 60s [default: long enough for a mesh in which a node has just crashed]
    #[arg(long, value_name = "TIME", value_parser = parse_timeout, requires = "wait")]
    pub timeout: Option<Duration>,
    #[command(flatten)]
    pub client: ClientOptions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ReceiptWait {
    /// Every node has applied it
    Applied,
    /// Every node has applied it, or is fenced off its cache for services with freshness = "strict"
    Fenced,
}

impl From<WaitFor> for Wait {
    fn from(wait: WaitFor) -> Self {
        match wait {
            WaitFor::Accepted => Self::Accepted,
            WaitFor::Committed => Self::Committed,
            WaitFor::Applied => Self::Applied,
            WaitFor::Fenced => Self::Fenced,
        }
    }
}

impl From<ReceiptWait> for Wait {
    fn from(wait: ReceiptWait) -> Self {
        match wait {
            ReceiptWait::Applied => Self::Applied,
            ReceiptWait::Fenced => Self::Fenced,
        }
    }
}

/// URLs that one purge may have.
const URLS_MAX: usize = 1000;
/// The total length of the URLs of one purge.
const URL_BYTES_MAX: usize = 200 << 10;
/// The characters that are escaped in an id. Its slashes stay.
const ID: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.');

pub(super) async fn purge(options: PurgeOptions) -> Result<u8, ClientError> {
    let wait = Wait::from(options.wait);
    let mut urls = [options.urls, options.url].concat();
    if let Some(file) = &options.file {
        tables::for_each_url_row(file, tables::BYTES_MAX, "and all are purged", |row| {
            urls.extend(row.urls.iter().map(String::as_str).chain(row.other_readings()).map(str::to_owned));
            Ok(())
        })?;
    }
    let client = Client::new(&options.client)?;
    let whole = PurgeBody {
        service: options.service,
        urls: Vec::new(),
        tags: options.tag,
        hosts: options.host,
        prefixes: options.prefix,
        all: options.all,
        soft: options.soft,
        wait,
        timeout_ms: options.timeout.map(|timeout| timeout.as_millis() as u64),
        idempotency_key: options.idempotency_key,
    };
    if let Some(host) = urls.iter().chain(&whole.prefixes).find_map(|url| lacks_port(url)) {
        complain(format_args!(
            "starling: note: {host} without a port means port 80 or 443; to purge objects on another port, name it, as in \
             {host}:8080/"
        ));
    }
    let paths = urls.iter().chain(&whole.prefixes).filter(|url| url.trim_end_matches('*').contains('*'));
    if let Some(selector) = paths.chain(whole.tags.iter().filter(|tag| tag.contains('*'))).next() {
        complain(format_args!(
            "starling: note: the `*` in {selector:?} matches only itself; it is a wildcard only at the end of a URL"
        ));
    }
    let parts = parts(urls);
    if parts.len() <= 1 {
        let body = PurgeBody { urls: parts.concat(), ..whole };
        if options.dry_run {
            return preview(&client, vec![body], options.client.json).await;
        }
        return one(&client, &body, options.client.json).await;
    }
    // A long list becomes several purges, and a failure of one does not stop the others.
    let others = PurgeBody { urls: Vec::new(), idempotency_key: None, ..whole.clone() };
    let has_others =
        others.all || ![&others.tags, &others.hosts, &others.prefixes].iter().all(|all| all.is_empty());
    let lists = parts.into_iter().map(|urls| PurgeBody {
        service: whole.service.clone(),
        urls,
        soft: whole.soft,
        wait,
        timeout_ms: whole.timeout_ms,
        ..PurgeBody::default()
    });
    let parts: Vec<_> = lists.chain(has_others.then_some(others)).collect();
    if options.dry_run {
        return preview(&client, parts, options.client.json).await;
    }
    let mut code = DONE;
    let mut failed = None;
    let count = parts.len();
    for (number, part) in parts.into_iter().enumerate() {
        let idempotency_key = whole.idempotency_key.as_ref().map(|key| format!("{key}-{number}"));
        let first = part.urls.first().cloned().unwrap_or_default();
        let last = part.urls.last().cloned().unwrap_or_default();
        match one(&client, &PurgeBody { idempotency_key, ..part }, options.client.json).await {
            Ok(ended) => code = code.max(ended),
            Err(error) => {
                complain(format_args!("starling: the URLs from {first} to {last} were not purged: {error}"));
                failed = Some((failed.map_or(0, |(failures, _)| failures) + 1, error));
            }
        }
    }
    match failed {
        None => Ok(code),
        // The command fails only if nothing was purged.
        Some((failures, error)) if failures == count => Err(error),
        Some(_) => Ok(TIMED_OUT),
    }
}

/// Returns the host if it is an IP address or `localhost` without a port. Test sites rarely use the default port.
pub(super) fn lacks_port(url: &str) -> Option<&str> {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let host = rest.split(['/', '?']).next()?;
    (host == "localhost" || host.parse::<std::net::Ipv4Addr>().is_ok()).then_some(host)
}

/// Splits a list of URLs into parts that fit one purge each.
fn parts(urls: Vec<String>) -> Vec<Vec<String>> {
    let mut parts = Vec::<Vec<String>>::new();
    let mut bytes = 0;
    for url in urls {
        bytes += url.len();
        match parts.last_mut().filter(|part| part.len() < URLS_MAX && bytes <= URL_BYTES_MAX) {
            Some(part) => part.push(url),
            None => {
                bytes = url.len();
                parts.push(vec![url]);
            }
        }
    }
    parts
}

/// Sends one purge, prints the result, and returns the exit code.
async fn one(client: &Client, body: &PurgeBody, json: bool) -> Result<u8, ClientError> {
    let timeout = body.timeout_ms.map(Duration::from_millis);
    let answer = match client
        .post("/v1/purge", &serde_json::json!(body), response_timeout(body.wait, timeout))
        .await
    {
        Err(error) if error.is_outcome_unknown() => {
            complain(format_args!("starling: {}", unknown(&error, body.idempotency_key.as_deref())));
            return Ok(TIMED_OUT);
        }
        answer => answer.map_err(with_flags)?,
    };
    show::print(&answer, json, |report| {
        format!("{}\n{}", show::receipt(report).trim_end(), show::coverage(body))
    });
    Ok(ended(&answer, body.wait, timeout))
}

/// How long the node has for its response. Without a `timeout` the node chooses one, by settings that only it knows.
fn response_timeout(wait: Wait, timeout: Option<Duration>) -> Duration {
    timeout.unwrap_or(Timeouts::longest_default_for(wait)) + NETWORK_TIMEOUT
}

/// Prints the sum of the previews of these purges.
async fn preview(client: &Client, parts: Vec<PurgeBody>, json: bool) -> Result<u8, ClientError> {
    let mut sum: Option<PurgePreview> = None;
    for part in parts {
        let answer = client.post("/v1/purge-preview", &serde_json::json!(part), 2 * NETWORK_TIMEOUT).await;
        let answer = answer.map_err(with_flags)?;
        let more = client.parse(answer)?;
        match &mut sum {
            Some(sum) => sum.add(more),
            None => sum = Some(more),
        }
    }
    show::print(&serde_json::json!(sum), json, show::preview);
    Ok(DONE)
}

/// Names the flag in place of the API's field.
fn with_flags(mut error: ClientError) -> ClientError {
    if let ClientError::Refused { message, field, .. } = &mut error {
        if field.take_if(|field| field == "service").is_some() && message.starts_with("which service") {
            message.push_str("; name one with --service");
        }
        if let Some(field) = field.as_mut().filter(|field| *field == "idempotency_key") {
            "--idempotency-key".clone_into(field);
        }
    }
    error
}

pub fn parse_timeout(text: &str) -> Result<Duration, String> {
    let timeout = Some(parse_duration(text)?).filter(|timeout| *timeout <= Timeouts::MAX);
    timeout.ok_or_else(|| format!("the limit is {}s", Timeouts::MAX.as_secs()))
}

pub(super) async fn receipts(options: ReceiptsOptions) -> Result<u8, ClientError> {
    let client = Client::new(&options.client)?;
    let Some(id) = options.id else {
        let answer = super::receipts::list(&client).await?;
        show::print(&answer, options.client.json, show::receipts);
        return Ok(DONE);
    };
    let wait = options.wait.map(|wait| (Wait::from(wait), options.timeout));
    let within = wait.map_or(NETWORK_TIMEOUT, |(wait, timeout)| response_timeout(wait, timeout));
    let answer = client.get(&receipt_path(&id, wait), within).await?;
    show::print(&answer, options.client.json, show::receipt);
    Ok(wait.map_or(DONE, |(wait, timeout)| ended(&answer, wait, timeout)))
}

pub(super) fn receipt_path(id: &EntryId, wait: Option<(Wait, Option<Duration>)>) -> String {
    let id = id.to_string();
    let path = format!("/v1/purge/{}", utf8_percent_encode(&id, ID));
    match wait {
        None => path,
        Some((wait, None)) => format!("{path}?wait={}", wait.as_str()),
        Some((wait, Some(timeout))) => {
            format!("{path}?wait={}&timeout_ms={}", wait.as_str(), timeout.as_millis())
        }
    }
}

/// Returns the exit code of a committed purge, and warns if it is incomplete.
pub(super) fn ended(answer: &Value, wait: Wait, timeout: Option<Duration>) -> u8 {
    let Ok(receipt) = serde_json::from_value::<PurgeReceipt>(answer.clone()) else { return DONE };
    let others = at_other_cdns(&receipt, wait);
    match late(&receipt, wait, timeout) {
        None => others,
        Some(text) => {
            complain(format_args!("starling: {text}"));
            TIMED_OUT
        }
    }
}

/// Returns the exit code for the other CDNs, and warns of each that has not accepted the purge.
fn at_other_cdns(receipt: &PurgeReceipt, wait: Wait) -> u8 {
    if !matches!(wait, Wait::Applied | Wait::Fenced) {
        return DONE;
    }
    let code = |cdn: &Forwarded| {
        let (code, text) = match cdn.state {
            ForwardState::Accepted => return None,
            ForwardState::Pending => (TIMED_OUT, "has not accepted it yet; the mesh keeps trying"),
            ForwardState::Failed => (FAILED, "has rejected it"),
            ForwardState::Unknown => (FAILED, "may have rejected it"),
        };
        complain(format_args!("starling: the purge is committed here, but {} {text}", cdn.name));
        Some(code)
    };
    receipt.cdns.iter().filter_map(code).min().unwrap_or(DONE)
}

/// The message for a purge whose wait timed out.
pub(super) fn late(receipt: &PurgeReceipt, wait: Wait, timeout: Option<Duration>) -> Option<String> {
    // The receipt of an accepted purge is not expected to be complete.
    if receipt.complete || wait == Wait::Accepted {
        return None;
    }
    let within = timeout.map_or_else(|| "in time".to_owned(), |timeout| format!("within {timeout:?}"));
    let missing = receipt.missing.len();
    let cause = if missing > 0 {
        format!("{missing} of {} nodes had not acknowledged it", receipt.applied.len() + missing)
    } else if wait == Wait::Fenced {
        "a node that is away may still trust its cache, for up to `region.fence`".to_owned()
    } else {
        "the node that took it had not applied it".to_owned()
    };
    let id = receipt.id.as_deref().unwrap_or("ID");
    let wait = wait.as_str();
    Some(format!(
        "timed out: the purge is committed, but not {wait} {within}: {cause}. The purge continues; \
         `starling receipts {id} --wait {wait}` waits for it"
    ))
}

/// The message for a purge whose outcome is unknown.
pub(super) fn unknown(error: &ClientError, key: Option<&str>) -> String {
    let again = match key {
        Some(key) => format!("send it again with --idempotency-key {key}: it is committed once"),
        None => "send it again: a repeated purge does no harm".to_owned(),
    };
    format!("timed out: it is not known whether the purge was or will be committed ({error}); {again}")
}
