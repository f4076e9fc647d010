//! `starling connectors`: lists, creates and revokes connectors.

use clap::{Args, Subcommand};
use http::StatusCode;
use serde_json::json;
use starling_portable::output::complain;

use super::{
    APPLIED_TIMEOUT, Client, ClientError, ClientOptions, DONE, NETWORK_TIMEOUT, TIMED_OUT, escape,
    get_and_print, show,
};

#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  starling connectors\n  starling connectors create office --service wiki\n  starling connectors revoke office\n\nExit codes: 0 done, 1 failed, 2 usage, 3 timed out: some nodes may not have the change yet."
)]
pub struct ConnectorsOptions {
    #[command(subcommand)]
    command: Option<ConnectorsCommand>,
    #[command(flatten)]
    client: ClientOptions,
}

#[derive(Debug, Subcommand)]
enum ConnectorsCommand {
    /// Create a connector, and print its token; it cannot be shown again
    Create {
        /// The name, which services write as the origin `connector://NAME`
        name: String,
        /// The services that may use it, repeated or separated by commas
        #[arg(long, required = true, value_delimiter = ',')]
        service: Vec<String>,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Revoke a connector's token, and close its connections on all nodes
    Revoke {
        /// The name
        name: String,
        #[command(flatten)]
        client: ClientOptions,
    },
}

pub(super) async fn run(options: ConnectorsOptions) -> Result<u8, ClientError> {
    match options.command {
        None => get_and_print(&options.client, "/v1/connectors", show::connectors).await,
        Some(ConnectorsCommand::Create { name, service, client }) => create(&name, &service, &client).await,
        Some(ConnectorsCommand::Revoke { name, client }) => revoke(&name, &client).await,
    }
}

async fn create(name: &str, services: &[String], client: &ClientOptions) -> Result<u8, ClientError> {
    let body = json!({ "name": name, "services": services });
    let api = Client::new(client)?;
    let answer = api.post("/v1/connectors", &body, APPLIED_TIMEOUT).await?;
    // The token stands alone, so that a script can capture it.
    show::print_text(&answer, client.json, answer["token"].as_str().unwrap_or_default().to_owned());
    if !client.json {
        complain(format_args!(
            "Give the service `origins = [\"connector://{name}\"]`. Beside the origin, run:\n  starling connect TOKEN --to http://localhost:PORT"
        ));
    }
    for service in services {
        // Any other failure, as for a token that may not read, says nothing about the name.
        let found = api.get(&format!("/v1/services/{}", escape(service)), NETWORK_TIMEOUT).await;
        if matches!(found, Err(ClientError::Refused { status: StatusCode::NOT_FOUND, .. })) {
            complain(format_args!(
                "note: no service has the name {service} yet. If that is misspelt, run `starling connectors revoke {name}` and create it again."
            ));
        }
    }
    Ok(DONE)
}

async fn revoke(name: &str, client: &ClientOptions) -> Result<u8, ClientError> {
    let answer =
        Client::new(client)?.delete(&format!("/v1/connectors/{}", escape(name)), APPLIED_TIMEOUT).await?;
    show::print_text(&answer, client.json, format!("the connector {name} is revoked"));
    if answer["complete"] == true {
        return Ok(DONE);
    }
    complain(format_args!("starling: these nodes have not confirmed it: {}", answer["missing"]));
    Ok(TIMED_OUT)
}
