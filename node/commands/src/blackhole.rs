//! `starling blackhole`.

use std::{net::IpAddr, time::Duration};

use clap::Args;
use serde_json::json;
use starling_api::routes::{BlackholeStatus, Blackholes};
use starling_proto::settings::units::parse_duration;

use super::{APPLIED_TIMEOUT, Body, Client, ClientError, ClientOptions, DONE, FAILED, NETWORK_TIMEOUT, show};

/// The node asks all others, commits, and asks them again.
const LIST_TIMEOUT: Duration = NETWORK_TIMEOUT.saturating_mul(4);

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  starling blackhole add 192.0.2.7 --for 30m\n  starling blackhole remove 192.0.2.7\n  starling blackhole\n\nExit codes: 0 done, 1 refused, or a node announces the prefix without the blackhole, 2 usage."
)]
pub struct BlackholeOptions {
    /// An address in one of `anycast.prefixes`; without it, the blackholes are listed
    pub address: Option<IpAddr>,
    /// How long it lasts [default: 1h]
    #[arg(long = "for", value_name = "TIME", value_parser = parse_duration, requires = "address")]
    pub duration: Option<Duration>,
    /// Announce it only from this PoP
    #[arg(long, value_name = "POP", requires = "address")]
    pub pop: Option<String>,
    /// End the blackhole now
    #[arg(long, requires = "address", conflicts_with_all = ["duration", "pop"])]
    pub end: bool,
    #[command(flatten)]
    pub client: ClientOptions,
}

pub(super) async fn run(options: BlackholeOptions) -> Result<u8, ClientError> {
    let client = Client::new(&options.client)?;
    let json = options.client.json;
    let answer = match options.address.map(|address| format!("/v1/blackholes/{address}")) {
        None => client.get("/v1/blackholes", LIST_TIMEOUT).await?,
        Some(path) if options.end => client.delete(&path, APPLIED_TIMEOUT).await?,
        Some(path) => {
            let body = json!({ "duration_ms": options.duration.map(|time| time.as_millis() as u64), "pop": options.pop });
            let answer = client.put(&path, Body::json(&body), APPLIED_TIMEOUT).await?;
            show::print(&answer, json, |one| show::blackholes(Blackholes { blackholes: vec![one] }));
            let BlackholeStatus { lacking, .. } = client.parse(answer)?;
            return Ok(if lacking.is_empty() { DONE } else { FAILED });
        }
    };
    show::print(&answer, json, show::blackholes);
    Ok(DONE)
}
