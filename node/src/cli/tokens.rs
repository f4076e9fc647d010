//! `starling tokens`: lists, creates and revokes tokens.

use clap::{Args, Subcommand};

use super::{
    ClientOptions, DONE, TIMED_OUT, WAY,
    client::{Client, ClientError, escape},
    show, tell,
};
use crate::{output::complain, tokens::Scope};

/// What to do with tokens; without a command, they are listed.
#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  starling tokens\n  starling tokens create deploy --scope purge,upload --service shop > deploy.token\n  starling tokens revoke deploy\n\nExit codes: 0 done, 1 failed, 2 usage, 3 timed out: some nodes may not have the change yet."
)]
pub struct TokensOptions {
    /// What to do.
    #[command(subcommand)]
    pub command: Option<TokensCommand>,
    /// How to reach the node.
    #[command(flatten)]
    pub client: ClientOptions,
}

/// Commands about tokens.
#[derive(Debug, Subcommand)]
pub enum TokensCommand {
    /// List the tokens, without their secrets
    List(ClientOptions),
    /// Create a token for all nodes, and print it; it cannot be shown again
    Create {
        /// Its name, which is also its access key id
        name: String,
        /// What it allows; repeat it, or separate by commas
        #[arg(long, required = true, value_delimiter = ',', value_parser = Scope::ALL.map(Scope::as_str))]
        scope: Vec<String>,
        /// Limit it to these services [default: all]
        #[arg(long, value_delimiter = ',')]
        service: Option<Vec<String>>,
        /// How to reach the node.
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Revoke a token, and wait until all nodes refuse it
    Revoke {
        /// Its name
        name: String,
        /// How to reach the node.
        #[command(flatten)]
        client: ClientOptions,
    },
}

pub(super) async fn run(options: TokensOptions) -> Result<u8, ClientError> {
    let (answer, client) = match options.command.unwrap_or(TokensCommand::List(options.client)) {
        TokensCommand::List(client) => return tell(&client, "/v1/tokens", show::tokens).await,
        TokensCommand::Create { name, scope, service, client } => {
            let body = serde_json::json!({ "name": name, "scopes": scope, "services": service });
            (Client::new(&client)?.post("/v1/tokens", &body, 2 * WAY).await?, client)
        }
        TokensCommand::Revoke { name, client } => {
            let name = escape(&name);
            (Client::new(&client)?.delete(&format!("/v1/tokens/{name}"), 2 * WAY).await?, client)
        }
    };
    show::print(&answer, client.json, show::token_change);
    if answer["can_sign"] == false {
        complain(
            "starling: AWS and Akamai clients cannot use this token, because the mesh has no `mesh.secret_file`",
        );
    }
    if answer["complete"] == true {
        return Ok(DONE);
    }
    complain(format_args!(
        "starling: the change is committed, but these nodes have not confirmed it: {}; see `starling receipts {}`",
        answer["missing"], answer["id"]
    ));
    Ok(TIMED_OUT)
}
