//! `starling alerts`.

use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::{Value, json};
use starling_api::alerts::AlertTest;

use super::{Client, ClientError, ClientOptions, DONE, FAILED, escape, get_and_print, items, show};

/// The node waits up to 15 seconds for a server.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  starling alerts\n  starling alerts test\n  starling alerts test --service shop\n\nExit codes: 0 done, 1 failed: also if one recipient has not got the test, 2 usage."
)]
pub struct AlertsOptions {
    #[command(subcommand)]
    command: Option<AlertsCommand>,
    #[command(flatten)]
    client: ClientOptions,
}

#[derive(Debug, Subcommand)]
enum AlertsCommand {
    /// Send a test to the mesh's webhook and addresses
    Test {
        /// Send it to the recipients of this service instead
        #[arg(long, value_name = "NAME")]
        service: Option<String>,
        #[command(flatten)]
        client: ClientOptions,
    },
}

pub(super) async fn run(options: AlertsOptions) -> Result<u8, ClientError> {
    let Some(AlertsCommand::Test { service, client: connection }) = options.command else {
        return get_and_print(&options.client, "/v1/alerts", list).await;
    };
    let path = service
        .map_or("/v1/alerts/test".to_owned(), |name| format!("/v1/services/{}/alerts/test", escape(&name)));
    let answer = Client::new(&connection)?.post(&path, &json!({}), TEST_TIMEOUT).await?;
    show::print(&answer, connection.json, deliveries);
    Ok(if items(&answer["deliveries"]).all(|delivery| delivery["error"].is_null()) { DONE } else { FAILED })
}

fn list(answer: Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let line = |alert: &Value| {
        format!(
            "{:<8}  {}  {}",
            text(&alert["status"]),
            text(&alert["startsAt"]),
            text(&alert["annotations"]["summary"])
        )
    };
    let lines = Vec::from_iter(items(&answer["alerts"]).map(line));
    if lines.is_empty() { "no alert within a day".to_owned() } else { lines.join("\n") }
}

fn deliveries(test: AlertTest) -> String {
    let lines = test
        .deliveries
        .iter()
        .map(|one| format!("{}: {}", one.recipient, one.error.as_deref().unwrap_or("sent")));
    Vec::from_iter(lines).join("\n")
}
