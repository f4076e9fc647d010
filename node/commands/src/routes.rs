//! `starling routes`, `drain` and `undrain`.

use std::time::{Duration, Instant};

use clap::Args;
use http::StatusCode;
use serde_json::{Value, json};
use starling_api::routes::{DrainState, DrainStatus};
use starling_portable::output::complain;
use starling_proto::settings::units::parse_duration;

use super::{Client, ClientError, ClientOptions, DONE, FAILED, NETWORK_TIMEOUT, TIMED_OUT, show};

/// The interval at which `drain --wait` polls.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const QUIET_TIMEOUT: Duration = Duration::from_secs(10);
/// The check looks at every block of the node.
const CHECK_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Args, Debug)]
#[command(
    after_help = "Exit codes: 0 it drains (with --wait: it may be taken away), 1 refused or staged, 2 usage, 3 not drained in time."
)]
pub struct DrainOptions {
    /// Drain the node's whole PoP
    #[arg(long)]
    pub pop: bool,
    /// Drain even if the neighbours lack the capacity; the mesh's last route is still kept
    #[arg(long)]
    pub force: bool,
    /// Wait until the routes are withdrawn, the mesh can do without the node, and its client connections have ended
    #[arg(long)]
    pub wait: bool,
    /// The longest wait
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_duration)]
    pub timeout: Duration,
    #[command(flatten)]
    pub client: ClientOptions,
}

#[derive(Args, Debug)]
pub struct UndrainOptions {
    /// End the drain of the whole PoP
    #[arg(long)]
    pub pop: bool,
    #[command(flatten)]
    pub client: ClientOptions,
}

pub async fn show(options: ClientOptions) -> Result<u8, ClientError> {
    super::get_and_print(&options, "/v1/routes", show::routes).await
}

pub(super) async fn drain(options: DrainOptions) -> Result<u8, ClientError> {
    let client = Client::of_one_node(&options.client)?;
    let body = json!({ "pop": options.pop, "force": options.force });
    let mut answer = client.post("/v1/drain", &body, NETWORK_TIMEOUT).await?;
    let begun = Instant::now();
    let field = if options.pop { "drain_pop" } else { "drain_node" };
    let mut progress = Progress::default();
    while options.wait && state(&answer) != DrainState::Drained {
        if begun.elapsed() >= options.timeout {
            show::print(&answer, options.client.json, |answer| show::drain(answer, options.pop));
            return Ok(TIMED_OUT);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        let routes = match client.get("/v1/routes", NETWORK_TIMEOUT).await {
            Err(error) if error.is_transient() => continue,
            routes => routes?,
        };
        if routes["decider"].as_str().is_none_or(str::is_empty) {
            await_quiet(&client).await?;
            break;
        }
        answer = routes[field].clone();
        progress.show(own_connections(&routes));
        if state(&answer) == DrainState::Off {
            complain("starling: somebody has ended the drain");
            return Ok(FAILED);
        }
    }
    let is_node_awaited = options.wait && !options.pop;
    let is_needed = is_node_awaited && !await_removable(&client, begun + options.timeout).await?;
    if is_node_awaited && state(&answer) == DrainState::Drained {
        await_connections(&client, begun + options.timeout, progress).await?;
    }
    show::print(&answer, options.client.json, |answer| show::drain(answer, options.pop));
    Ok(match state(&answer) {
        DrainState::Staged => FAILED,
        _ if is_needed => TIMED_OUT,
        _ => DONE,
    })
}

/// Waits for the connections that have outlived the node's routes. A WebSocket may never end, so the deadline is no failure.
async fn await_connections(
    client: &Client,
    deadline: Instant,
    mut progress: Progress,
) -> Result<(), ClientError> {
    loop {
        let count = match client.get("/v1/routes", NETWORK_TIMEOUT).await {
            Err(error) if error.is_transient() && Instant::now() < deadline => None,
            routes => Some(own_connections(&routes?)),
        };
        match count {
            Some(0) => return Ok(()),
            Some(count) if Instant::now() >= deadline => {
                complain(format_args!(
                    "starling: the node still has {}, which a stop would break",
                    connections(count)
                ));
                return Ok(());
            }
            Some(count) => progress.show(count),
            None => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// An earlier release reports none.
fn own_connections(routes: &Value) -> u64 {
    routes["flows"]["own_connections"].as_u64().unwrap_or(0)
}

fn connections(count: u64) -> String {
    format!("{count} client {}", if count == 1 { "connection" } else { "connections" })
}

/// The number of connections that a drain has last shown, and when.
#[derive(Default)]
struct Progress(Option<(u64, Instant)>);

impl Progress {
    fn show(&mut self, count: u64) {
        if count > 0 && self.0.is_none_or(|(shown, at)| shown != count && at.elapsed() >= PROGRESS_INTERVAL) {
            complain(format_args!("starling: waiting, the node has {}", connections(count)));
            self.0 = Some((count, Instant::now()));
        }
    }
}

/// Without routes, a load balancer must notice `/readyz`. Its own checks may be requests, so this waits only briefly.
async fn await_quiet(client: &Client) -> Result<(), ClientError> {
    let begun = Instant::now();
    let mut before = Value::Null;
    while begun.elapsed() < QUIET_TIMEOUT {
        let requests = client.get("/v1/status", NETWORK_TIMEOUT).await?["cache"]["requests"].take();
        if std::mem::replace(&mut before, requests) == before {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns false if the mesh still needs the node at the deadline. It prints each new reason.
async fn await_removable(client: &Client, deadline: Instant) -> Result<bool, ClientError> {
    let mut reason = String::new();
    loop {
        match client.get("/v1/removable", CHECK_TIMEOUT).await {
            // The mesh needs its signer only to admit machines and renew tickets, so it can wait for a reboot.
            Err(ClientError::Refused { code, .. }) if code == "last-signer" => {
                complain(format_args!(
                    "starling: this node may restart, but is not removable, because no other live node holds the cluster key; before it \
                     goes for good, {}",
                    starling_api::invites::SHARE_KEY
                ));
                return Ok(true);
            }
            Err(error) if error.is_transient() => {
                if std::mem::replace(&mut reason, error.to_string()) != reason {
                    complain(format_args!("starling: {reason}"));
                }
            }
            // An earlier release has no such check.
            Ok(_) | Err(ClientError::Refused { status: StatusCode::NOT_FOUND, .. }) => return Ok(true),
            Err(error) => return Err(error),
        }
        if Instant::now() >= deadline {
            return Ok(false);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub(super) async fn undrain(options: UndrainOptions) -> Result<u8, ClientError> {
    let body = json!({ "pop": options.pop });
    let answer = Client::of_one_node(&options.client)?.post("/v1/undrain", &body, NETWORK_TIMEOUT).await?;
    show::print(&answer, options.client.json, |answer| show::drain(answer, options.pop));
    Ok(DONE)
}

fn state(answer: &Value) -> DrainState {
    serde_json::from_value::<DrainStatus>(answer.clone()).map(|status| status.state).unwrap_or_default()
}
