//! The commands of `starling rules` that run a file's rules on this machine, or print those of a preset.

mod replay;

use anyhow::{Context, Result, anyhow};
use serde_json::json;
use starling_admin::admin::request_of;
use starling_api::{lists::ListEntries, why::TrialRequest};
use starling_app::config;
use starling_base::{
    clock::unix_ms,
    output::{complain, print_line},
};
use starling_commands::{
    Client, ClientError, ClientOptions, DONE, NETWORK_TIMEOUT,
    rules::{self, RulesCommand, RulesOptions},
    services, show,
};
use starling_service::{
    rules::{ALL_PRESETS, Protection, Simulator},
    service::Services,
};
use std::{path::Path, sync::Arc};

pub(super) async fn run(options: RulesOptions) -> Result<u8, ClientError> {
    match options.command {
        Some(RulesCommand::Explain { request, config: Some(file), all, client }) => {
            let answer = explain(&file, &request.into(), &client).await?;
            show::print(&answer, client.json, |answer| show::explanation(answer, all));
        }
        Some(RulesCommand::Test { draft, logs, base, client, layout }) => {
            let (simulator, replaced) = simulator(&draft, &client).await?;
            let report = replay::run(&simulator, replaced, &logs, &layout, base.as_ref())?;
            show::print(&json!(report), client.json, replay::show);
        }
        Some(RulesCommand::Preset { name }) => {
            if let Some(preset) = ALL_PRESETS.iter().find(|preset| preset.name == name) {
                print_line(preset.rules.trim_end());
            }
        }
        _ => return rules::run(options).await,
    }
    Ok(DONE)
}

/// Gives `starling rules preset` the names of the presets.
pub(super) fn with_presets(rules: clap::Command) -> clap::Command {
    let names = clap::builder::PossibleValuesParser::new(ALL_PRESETS.iter().map(|preset| preset.name));
    rules.mut_subcommand("preset", |preset| preset.mut_arg("name", |name| name.value_parser(names)))
}

async fn explain(file: &Path, trial: &TrialRequest, client: &ClientOptions) -> Result<serde_json::Value> {
    let request = request_of(trial).map_err(|error| anyhow!(error.message))?;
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
