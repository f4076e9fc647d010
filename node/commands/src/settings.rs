//! `starling settings`: the sections of the configuration that are set once for all nodes.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{
    Client, ClientError, ClientOptions, ConditionalOptions, DONE, FAILED, escape, get_and_print, items,
    services::{body_of, read_toml},
    show,
};

/// The node commits each section, and then waits for the others.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  starling settings\n  starling settings set mesh.toml\n  starling settings rollback alerts\n\nA change exits with 1 if it is refused, or if a node cannot apply it."
)]
pub struct SettingsOptions {
    #[command(subcommand)]
    command: Option<SettingsCommand>,
    #[command(flatten)]
    client: ClientOptions,
}

#[derive(Debug, Subcommand)]
enum SettingsCommand {
    /// Print the settings as TOML
    Show {
        /// Print only this section
        section: Option<String>,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Replace the sections that a file has, on all nodes
    #[command(allow_missing_positional = true)]
    Set {
        /// Refuse a file with any other section
        section: Option<String>,
        /// Tables as in a node's file, with their headers; `-` reads standard input
        file: PathBuf,
        /// Check the file and show the difference, but change nothing
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        options: ConditionalOptions,
    },
    /// Leave a section to each node's file
    Delete {
        /// The section, such as alerts
        section: String,
        #[command(flatten)]
        options: ConditionalOptions,
    },
    /// List the versions of a section
    History {
        /// The section, such as alerts
        section: String,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Return a section to an earlier version, on all nodes
    Rollback {
        /// The section, such as alerts
        section: String,
        /// The version [default: the last one that differs]
        #[arg(id = "number", value_name = "VERSION")]
        version: Option<u64>,
        #[command(flatten)]
        options: ConditionalOptions,
    },
}

pub(super) async fn run(options: SettingsOptions) -> Result<u8, ClientError> {
    const ALL: &str = "/v1/settings";
    let path = |section: &str| format!("{ALL}/{}", escape(section));
    let Some(command) = options.command else {
        return get_and_print(&options.client, ALL, show::settings::list).await;
    };
    let (answer, client) = match command {
        SettingsCommand::Show { section, client } => {
            let path = section.as_deref().map_or(ALL.to_owned(), path);
            return get_and_print(&client, &path, show::settings::texts).await;
        }
        SettingsCommand::History { section, client } => {
            return get_and_print(&client, &(path(&section) + "/history"), show::history).await;
        }
        SettingsCommand::Set { section, file, dry_run, options } => {
            let method = if section.is_some() { http::Method::PUT } else { http::Method::POST };
            let path = format!("{}?dry_run={dry_run}", section.as_deref().map_or(ALL.to_owned(), path));
            let body = Some(body_of(read_toml(&file)?));
            (Client::conditional(&options)?.ask(method, &path, body, CHANGE_TIMEOUT).await?, options.client)
        }
        SettingsCommand::Delete { section, options } => {
            (Client::conditional(&options)?.delete(&path(&section), CHANGE_TIMEOUT).await?, options.client)
        }
        SettingsCommand::Rollback { section, version, options } => {
            let path = path(&section) + "/rollback";
            let body = json!({ "version": version });
            (Client::conditional(&options)?.post(&path, &body, CHANGE_TIMEOUT).await?, options.client)
        }
    };
    Ok(changed(&answer, &client, show::settings::change))
}

/// Prints the result of a change, and returns the exit code.
pub(super) fn changed<T: DeserializeOwned>(
    answer: &Value,
    client: &ClientOptions,
    human: fn(T) -> String,
) -> u8 {
    show::print(answer, client.json, human);
    if items(&answer["departures"]).any(|one| one["state"] == "failed") { FAILED } else { DONE }
}
