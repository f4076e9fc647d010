//! `starling dashboard publish`: puts the dashboard on a host name, and waits for its certificate.

use std::time::Duration;

use clap::Subcommand;
use serde_json::json;
use starling_api::certificates::{CertificateList, PendingState};
use starling_portable::output::complain;
use starling_proto::HostPattern;
use tokio::time::{Instant, sleep};

use super::{APPLIED_TIMEOUT, Body, Client, ClientError, ClientOptions, DONE, NETWORK_TIMEOUT, show};

/// A node that orders certificates lists a new host within this time.
const LISTING_TIMEOUT: Duration = Duration::from_secs(2);
const ORDER_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Subcommand)]
#[command(
    after_help = "Examples:\n  starling dashboard publish cdn.example.org\n  starling services delete dashboard\n\nExit codes: 0 done, with a warning if the certificate is missing, 1 failed, 2 usage."
)]
pub enum DashboardCommand {
    /// Serve them at all nodes to those who have signed in, and wait up to a minute for the certificate
    Publish {
        /// A name that leads to the mesh
        host: String,
        #[command(flatten)]
        client: ClientOptions,
    },
}

pub(super) async fn publish(
    DashboardCommand::Publish { host, client }: DashboardCommand,
) -> Result<u8, ClientError> {
    let node = Client::new(&client)?;
    let answer = node.put("/v1/dashboard", Body::json(&json!({ "host": host })), APPLIED_TIMEOUT).await?;
    let url = show::cell(&answer["url"]);

    // The service is committed and needs no retry, so a missing certificate does not fail the command.
    let place = match await_certificate(&node, &host.to_ascii_lowercase()).await {
        Ok(()) => format!("the dashboard is at {url}"),
        Err(why) => {
            complain(format_args!("starling: warning: no certificate is confirmed: {why}"));
            format!("the dashboard will be at {url} once `starling certificates` lists its certificate")
        }
    };
    let text = format!("{place}\nto sign in: starling team invite NAME --role admin");
    show::print_text(&answer, client.json, text);
    Ok(DONE)
}

/// Waits while the certificate is being ordered. An order that has failed needs the operator, so it ends the wait.
async fn await_certificate(node: &Client, host: &str) -> Result<(), ClientError> {
    let start = Instant::now();
    loop {
        let list: CertificateList = node.parse(node.get("/v1/certificates", NETWORK_TIMEOUT).await?)?;
        if list.certificates.iter().flat_map(|one| &one.hosts).any(|name| HostPattern(name).certifies(host)) {
            return Ok(());
        }
        match list.pending.iter().find(|order| HostPattern(&order.host).certifies(host)) {
            Some(order) if order.state != PendingState::Ordering || start.elapsed() > ORDER_TIMEOUT => {
                return Err(ClientError::Failed(show::pending_certificate(order)));
            }
            None if start.elapsed() > LISTING_TIMEOUT => {
                return Err(ClientError::Failed(format!(
                    "the mesh orders none for {host}: set `email` in [acme], or run `starling certificates set`"
                )));
            }
            _ => sleep(POLL_INTERVAL).await,
        }
    }
}
