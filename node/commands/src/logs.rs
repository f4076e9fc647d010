//! `starling logs`: the requests of the whole mesh, as they end.

use std::time::Duration;

use clap::Args;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde_json::Value;
use starling_portable::output::{complain, try_print_line};
use starling_proto::settings::units::parse_duration;
use tokio::time::{sleep, timeout};

use super::{Client, ClientError, ClientOptions, DONE, NETWORK_TIMEOUT, escape};

const LISTEN: Duration = Duration::from_secs(10);
/// A node writes at least every 5 seconds.
const SILENCE_MAX: Duration = Duration::from_secs(20);
const RECONNECT_AFTER: Duration = Duration::from_secs(1);
const LINE_BYTES_MAX: usize = 1 << 20;

#[derive(Args, Debug)]
#[command(
    after_help = "The command shows requests that end while it runs. `starling requests` searches earlier ones.\n\nA filter compares fields by = != < <= > >=, or with a regular expression by ~ and !~.\n`and`, `or`, `not` and parentheses combine comparisons. --json shows the fields.\nThe operators and functions of rules work too.\n\nExamples:\n  starling logs --follow --where 'status>=500'\n  starling logs -f --where 'service=shop and path~^/api/ and duration_ms>250'\n  starling logs --for 1m --where 'pop=lon and cache!=hit' --json"
)]
pub struct LogsOptions {
    /// Keep running until the command is interrupted
    #[arg(short, long)]
    pub follow: bool,
    /// Show only requests that match; if it is repeated, all must match
    #[arg(long = "where", value_name = "FILTER")]
    pub filters: Vec<String>,
    /// End after this time [default without --follow: 10s]
    #[arg(long = "for", value_name = "TIME", value_parser = parse_duration)]
    pub duration: Option<Duration>,
    /// End after this many requests
    #[arg(short = 'n', long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    pub limit: Option<u64>,
    #[command(flatten)]
    pub client: ClientOptions,
}

/// The node checks the result. A single filter stays as it is, so that a refusal quotes what was typed.
pub(super) fn all_of(filters: &[String]) -> String {
    match Vec::from_iter(filters.iter().map(|one| one.trim()).filter(|one| !one.is_empty()))[..] {
        [only] => only.to_owned(),
        ref several => Vec::from_iter(several.iter().map(|one| format!("({one})"))).join(" and "),
    }
}

pub(super) async fn run(options: LogsOptions) -> Result<u8, ClientError> {
    let client = Client::new(&options.client)?;
    let path = format!("/v1/logs?where={}", escape(&all_of(&options.filters)));
    let mut body = client.stream(&path, NETWORK_TIMEOUT).await?;
    let duration = options.duration.or((!options.follow).then_some(LISTEN));
    if options.duration.is_none() && !options.follow {
        complain(format_args!(
            "starling: showing the requests of the next {LISTEN:?}; --follow goes on, and `starling requests` shows earlier ones"
        ));
    }
    let follow = async {
        let mut left = options.limit.unwrap_or(u64::MAX);
        while print(body, options.client.json, &mut left).await {
            complain("starling: the stream has ended; requests are missed until the node answers again");
            body = reconnect(&client, &path).await?;
        }
        Ok(DONE)
    };
    timeout(duration.unwrap_or(Duration::MAX), follow).await.unwrap_or(Ok(DONE))
}

async fn reconnect(client: &Client, path: &str) -> Result<Incoming, ClientError> {
    loop {
        sleep(RECONNECT_AFTER).await;
        match client.stream(path, NETWORK_TIMEOUT).await {
            Err(error) if error.is_transient() || matches!(error, ClientError::Unreachable { .. }) => {}
            other => return other,
        }
    }
}

/// Prints requests to standard output and notices to standard error. Returns whether more are wanted.
async fn print(mut body: Incoming, as_json: bool, left: &mut u64) -> bool {
    let mut buffer = Vec::new();
    while buffer.len() < LINE_BYTES_MAX
        && let Ok(Some(Ok(frame))) = timeout(SILENCE_MAX, body.frame()).await
    {
        buffer.extend_from_slice(&frame.into_data().unwrap_or_default());
        let whole = buffer.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        for line in String::from_utf8_lossy(&buffer[..whole]).lines() {
            let Ok(object) = serde_json::from_str::<Value>(line) else { continue };
            if let Some(notice) = object["notice"].as_str() {
                complain(format_args!("starling: {notice}"));
                continue;
            }
            *left -= 1;
            let is_read = if as_json { try_print_line(line) } else { try_print_line(human(&object)) };
            if !is_read || *left == 0 {
                return false;
            }
        }
        buffer.drain(..whole);
    }
    true
}

pub fn human(request: &Value) -> String {
    // A client chose some of these, and must not steer the terminal.
    let field = |name: &str| match &request[name] {
        Value::String(text) => text.replace(char::is_control, "\u{fffd}"),
        Value::Null => String::new(),
        other => other.to_string(),
    };
    let [time, node, client, status, method, host, path, bytes, ms, cache] = [
        "time",
        "node",
        "client_ip",
        "status",
        "method",
        "host",
        "path",
        "sent_bytes",
        "duration_ms",
        "cache",
    ]
    .map(field);
    let mut line = format!("{time} {node} {client} {status} {method} {host}{path} {bytes}B {ms}ms {cache}");
    for (name, value) in ["reason", "rule", "function", "hop", "request_id"].map(|name| (name, field(name))) {
        if !value.is_empty() {
            line.extend([" ", name, "=", &value]);
        }
    }
    for printed in request["console"].as_str().unwrap_or_default().lines() {
        line.extend(["\n  ", &printed.replace(char::is_control, "\u{fffd}")]);
    }
    line
}
