//! `starling records`: the kinds of records and their conflicts; and `--if-match`, which prevents a lost change.

use clap::{Arg, ArgMatches, Parser, Subcommand};

use super::{
    ClientOptions, DONE, NETWORK_TIMEOUT,
    client::{Client, ClientError, escape},
    get_and_print, show,
};

const IF_MATCH: &str = "if-match";

/// Show how full the mesh's records are, and the changes that lost to concurrent ones
#[derive(Debug, Parser)]
#[command(
    name = "records",
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  starling records\n  starling records dismiss service/shop"
)]
pub(super) struct RecordsOptions {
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
    let answer = Client::new(&client)?.delete(&path, 2 * NETWORK_TIMEOUT).await?;
    show::print(&answer, client.json, |_| format!("{name}: dismissed"));
    Ok(DONE)
}

/// Gives `--if-match` to the subcommands that replace a definition.
pub(super) fn with_if_match(command: clap::Command) -> clap::Command {
    let flag = Arg::new(IF_MATCH).long(IF_MATCH).value_name("ETAG");
    let flag = flag.help("Fail unless the definition is still the one that was shown with this etag");
    command.mut_subcommands(|verb| match verb.get_name() {
        "set" | "delete" | "reset" | "rollback" => verb.arg(flag.clone()),
        _ => verb,
    })
}

pub(super) fn if_match(matches: &ArgMatches) -> Option<String> {
    matches.subcommand()?.1.subcommand()?.1.try_get_one(IF_MATCH).ok()?.cloned()
}
