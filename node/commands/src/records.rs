//! `starling records`: the kinds of records and their conflicts.

use clap::{Args, Subcommand};

use super::{APPLIED_TIMEOUT, Client, ClientError, ClientOptions, DONE, escape, get_and_print, show};

#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  starling records\n  starling records dismiss service/shop"
)]
pub struct RecordsOptions {
    #[command(subcommand)]
    command: Option<RecordsCommand>,
    #[command(flatten)]
    client: ClientOptions,
}

#[derive(Debug, Subcommand)]
enum RecordsCommand {
    /// Accept the version that has won a conflict, on all nodes
    Dismiss {
        /// The record, such as service/shop
        #[arg(value_name = "KIND/KEY")]
        name: String,
        #[command(flatten)]
        client: ClientOptions,
    },
}

pub(super) async fn run(options: RecordsOptions) -> Result<u8, ClientError> {
    let Some(RecordsCommand::Dismiss { name, client }) = options.command else {
        return get_and_print(&options.client, "/v1/records", show::records).await;
    };
    let path = format!("/v1/records/conflicts/{}", escape(&name));
    let answer = Client::new(&client)?.delete(&path, APPLIED_TIMEOUT).await?;
    show::print_text(&answer, client.json, format!("{name}: dismissed"));
    Ok(DONE)
}
