//! `starling rules`: lists rules, explains and tests them, and sets those for all services.

use std::path::PathBuf;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::json;

use super::{
    Client, ClientError, ClientOptions, ConditionalOptions, DONE, NETWORK_TIMEOUT, access_logs::Layout,
    escape, get_and_print, input::Base, services, show, why::TrialOptions,
};

#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  starling rules\n  starling rules explain https://example.org/admin/ --ip 192.0.2.7\n  starling rules test draft.toml access.log\n  starling rules set all-services.toml\n  starling rules preset wordpress"
)]
pub struct RulesOptions {
    #[command(subcommand)]
    pub command: Option<RulesCommand>,
    /// List only the rules of this service, and those for all
    #[arg(long)]
    pub service: Option<String>,
    #[command(flatten)]
    pub client: ClientOptions,
}

#[derive(Debug, Subcommand)]
pub enum RulesCommand {
    /// Show which rules match a request, and why; nothing is counted, and only authentication servers are contacted
    Explain {
        #[command(flatten)]
        request: TrialOptions,
        /// Use the rules in this file instead of a node's
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        /// Also show the rules that do not match, when there are more than 30
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Replay access logs against a draft, and show what it would change
    Test {
        /// A node's file, the definition of one service, or only [[rules]]
        draft: PathBuf,
        /// Access logs of Starling, another server or a CDN, plain or gzipped
        #[arg(value_name = "LOG", default_value = "-")]
        logs: Vec<PathBuf>,
        /// The scheme and host of lines that have none, such as https://example.org
        #[arg(long, value_name = "URL")]
        base: Option<Base>,
        // With `--admin`, the lists come from that node.
        #[command(flatten)]
        client: ClientOptions,
        #[command(flatten)]
        layout: Layout,
    },
    /// Replace the rules for all services, on all nodes
    Set {
        /// A file with [[rules]], or - for standard input
        file: PathBuf,
        #[command(flatten)]
        options: ConditionalOptions,
    },
    /// Return to the rules for all services that each node's file has
    Reset(ConditionalOptions),
    /// Print the rules of a preset
    Preset { name: String },
}

pub async fn run(options: RulesOptions) -> Result<u8, ClientError> {
    let Some(command) = options.command else {
        let query = options.service.map(|name| format!("?service={}", escape(&name))).unwrap_or_default();
        return get_and_print(&options.client, &format!("/v1/rules{query}"), show::rules).await;
    };
    match command {
        RulesCommand::Explain { config: Some(_), .. } => {
            Err(ClientError::NeedsNode("rules explain --config"))
        }
        RulesCommand::Explain { request, config: None, all, client } => {
            let trial = json!(TrialRequest::from(request));
            let answer = Client::new(&client)?.post("/v1/rules/explain", &trial, NETWORK_TIMEOUT).await?;
            show::print(&answer, client.json, |answer| show::explanation(answer, all));
            Ok(DONE)
        }
        RulesCommand::Test { .. } => Err(ClientError::NeedsNode("rules test")),
        RulesCommand::Set { file, options } => {
            let client = Client::conditional(&options)?;
            let body = services::body_of(services::read_toml(&file)?);
            services::changed(ALL, client.put("/v1/rules", body, 2 * NETWORK_TIMEOUT).await, &options.client)
        }
        RulesCommand::Reset(options) => {
            let answer = Client::conditional(&options)?.delete("/v1/rules", 2 * NETWORK_TIMEOUT).await;
            services::changed(ALL, answer, &options.client)
        }
        RulesCommand::Preset { .. } => Err(ClientError::NeedsNode("rules preset")),
    }
}

use starling_api::{rules::ALL, why::TrialRequest};
