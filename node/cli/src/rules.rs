//! `starling rules`: lists rules, explains and tests them, and sets those for all services.

mod replay;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context, Result, anyhow};
use clap::{Args, Subcommand};
use serde_json::json;
use starling_admin::admin::{ListEntries, TrialRequest};
use starling_app::config;
use starling_base::{
    clock::unix_ms,
    output::{complain, print_line},
};
use starling_service::{
    rules::{ALL, ALL_PRESETS, Protection, Simulator},
    service::Services,
};

use super::{
    Client, ClientError, ClientOptions, ConditionalOptions, DONE, NETWORK_TIMEOUT, access_logs::Layout,
    escape, get_and_print, input::Base, services, show, why::TrialOptions,
};

#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  starling rules\n  starling rules explain https://example.org/admin/ --ip 192.0.2.7\n  starling rules test draft.toml access.log\n  starling rules set all-services.toml\n  starling rules preset wordpress"
)]
pub(super) struct RulesOptions {
    #[command(subcommand)]
    pub command: Option<RulesCommand>,
    /// List only the rules of this service, and those for all
    #[arg(long)]
    pub service: Option<String>,
    #[command(flatten)]
    pub client: ClientOptions,
}

#[derive(Debug, Subcommand)]
pub(super) enum RulesCommand {
    /// Show which rules match a request, and why; nothing is fetched or counted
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
    Preset {
        #[arg(value_parser = clap::builder::PossibleValuesParser::new(ALL_PRESETS.iter().map(|preset| preset.name)))]
        name: String,
    },
}

pub(super) async fn run(options: RulesOptions) -> Result<u8, ClientError> {
    let Some(command) = options.command else {
        let query = options.service.map(|name| format!("?service={}", escape(&name))).unwrap_or_default();
        return get_and_print(&options.client, &format!("/v1/rules{query}"), show::rules).await;
    };
    match command {
        RulesCommand::Explain { request, config, all, client } => {
            let trial = TrialRequest::from(request);
            let answer = match config {
                None => {
                    Client::new(&client)?.post("/v1/rules/explain", &json!(trial), NETWORK_TIMEOUT).await?
                }
                Some(file) => explain(&file, &trial, &client).await?,
            };
            show::print(&answer, client.json, |answer| show::explanation(answer, all));
            Ok(DONE)
        }
        RulesCommand::Test { draft, logs, base, client, layout } => {
            let (simulator, replaced) = simulator(&draft, &client).await?;
            let report = replay::run(&simulator, replaced, &logs, &layout, base.as_ref())?;
            show::print(&json!(report), client.json, show::replay);
            Ok(DONE)
        }
        RulesCommand::Set { file, options } => {
            let client = Client::conditional(&options)?;
            let body = services::body_of(services::stored(ALL, services::read_toml(&file)?));
            services::changed(ALL, client.put("/v1/rules", body, 2 * NETWORK_TIMEOUT).await, &options.client)
        }
        RulesCommand::Reset(options) => {
            let answer = Client::conditional(&options)?.delete("/v1/rules", 2 * NETWORK_TIMEOUT).await;
            services::changed(ALL, answer, &options.client)
        }
        RulesCommand::Preset { name } => {
            if let Some(preset) = ALL_PRESETS.iter().find(|preset| preset.name == name) {
                print_line(preset.rules.trim_end());
            }
            Ok(DONE)
        }
    }
}

pub(super) use replay::Report;

async fn explain(file: &Path, trial: &TrialRequest, client: &ClientOptions) -> Result<serde_json::Value> {
    let request = trial.build().map_err(|error| anyhow!(error.message))?;
    let explanation = simulator(file, client).await?.0.explain(request, unix_ms());
    Ok(json!(explanation.context("no service of the file has the URL's host")?))
}

/// A draft's rules, with its own lists and those of the node that `--admin` names.
async fn simulator(file: &Path, client: &ClientOptions) -> Result<(Simulator, replay::Replaced)> {
    let text = services::read_toml(file)?;
    let (services, lists) = config::parse_draft(&file.display().to_string(), &text)?;
    let services = Services::build(services)?;
    let mut protection = Protection::default();
    protection.environment.geo = lists.geo.opened.0;
    for name in services.needs().0 {
        let of_draft = lists.lists.iter().filter(|list| list.name == name);
        let mut entries: Vec<String> = of_draft.flat_map(|list| list.entries.clone()).collect();
        if client.admin.is_some() {
            match Client::new(client)?.get(&format!("/v1/lists/{name}"), NETWORK_TIMEOUT).await {
                Ok(answer) => entries.extend(
                    serde_json::from_value::<ListEntries>(answer)?.entries.into_iter().map(|one| one.entry),
                ),
                Err(ClientError::Refused { code, .. }) if code == "not-found" => {}
                Err(error) => return Err(error.into()),
            }
        } else if entries.is_empty() {
            complain(format_args!(
                "starling: note: the list {name} counts as empty; --admin URL takes it from a node"
            ));
        }
        protection
            .environment
            .lists
            .0
            .insert(name, vec![Arc::new(entries.iter().map(String::as_str).collect())]);
    }
    Ok((Simulator::new(services, protection), replay::Replaced::by(&text)))
}
