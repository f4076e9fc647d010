//! `starling tokens`: lists, creates and revokes tokens.

use std::time::Duration;

use clap::{Args, Subcommand};
use starling_portable::output::complain;
use starling_proto::settings::units::parse_duration;

use super::{
    APPLIED_TIMEOUT, Client, ClientError, ClientOptions, DONE, TIMED_OUT, escape, get_and_print, items, show,
};

#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  starling tokens\n  starling tokens create deploy --scope purge,upload --service shop --expires 30d > deploy.token\n  starling tokens revoke deploy\n\nExit codes: 0 done, 1 failed, 2 usage, 3 timed out: some nodes may not have the change yet."
)]
pub struct TokensOptions {
    #[command(subcommand)]
    pub command: Option<TokensCommand>,
    #[command(flatten)]
    pub client: ClientOptions,
}

#[derive(Debug, Subcommand)]
pub enum TokensCommand {
    /// List the tokens, without their secrets
    List(ClientOptions),
    /// Create a token for all nodes, and print it; it cannot be shown again
    Create {
        /// The token's name, which is also its access key id
        name: String,
        /// The token's scopes, repeated or separated by commas
        #[arg(long, required = true, value_delimiter = ',', value_parser = ["purge", "read", "upload", "edit", "admin"])]
        scope: Vec<String>,
        /// Limit it to these services [default: all]
        #[arg(long, value_delimiter = ',')]
        service: Option<Vec<String>>,
        /// Refuse it after this time, such as 12h or 30d [default: never]
        #[arg(long, value_name = "TIME", value_parser = parse_duration)]
        expires: Option<Duration>,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Revoke a token, and wait until all nodes refuse it
    Revoke {
        /// The name
        name: String,
        #[command(flatten)]
        client: ClientOptions,
    },
}

pub(super) async fn run(options: TokensOptions) -> Result<u8, ClientError> {
    let (answer, client) = match options.command.unwrap_or(TokensCommand::List(options.client)) {
        TokensCommand::List(client) => return get_and_print(&client, "/v1/tokens", show::tokens).await,
        TokensCommand::Create { name, scope, service, expires, client } => {
            let mut body = serde_json::json!({ "name": name, "scopes": scope, "services": service });
            // An earlier release refuses the field, even if it is null.
            if let Some(lifetime) = expires {
                body["expires_in_ms"] = (lifetime.as_millis() as u64).into();
            }
            (Client::new(&client)?.post("/v1/tokens", &body, APPLIED_TIMEOUT).await?, client)
        }
        TokensCommand::Revoke { name, client } => {
            let name = escape(&name);
            (Client::new(&client)?.delete(&format!("/v1/tokens/{name}"), APPLIED_TIMEOUT).await?, client)
        }
    };
    Ok(report(&answer, client.json))
}

/// Prints a change of a token, and returns the exit code.
pub(super) fn report(answer: &serde_json::Value, json: bool) -> u8 {
    show::print(answer, json, show::token_change);
    report_doubts(answer)
}

/// Prints the notes of a change and the nodes that lack it, and returns the exit code.
pub(super) fn report_doubts(answer: &serde_json::Value) -> u8 {
    for note in items(&answer["notes"]).filter_map(|note| note.as_str()) {
        complain(format_args!("starling: note: {note}"));
    }
    if answer["can_sign"] == false {
        complain(
            "starling: AWS and Akamai clients cannot use this token, because the mesh has no `mesh.secret_file`",
        );
    }
    if answer["complete"] == true {
        return DONE;
    }
    complain(format_args!(
        "starling: the change is committed, but these nodes have not confirmed it: {}; see `starling receipts {}`",
        answer["missing"], answer["id"]
    ));
    TIMED_OUT
}
