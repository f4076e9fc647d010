//! `starling plan`. Its subcommands and their flags follow from the table of calculators.

use std::{collections::BTreeMap, path::PathBuf};

use clap::{Arg, ArgMatches, Args, FromArgMatches, Subcommand, error::ErrorKind};
use starling_api::plan::{
    input::{Input, Unit},
    questions::{self, Question},
};

use super::{Client, ClientError, ClientOptions, DONE, NETWORK_TIMEOUT, access_logs::Layout, query, show};

#[derive(Debug)]
#[non_exhaustive]
pub struct PlanCommand {
    #[doc(hidden)]
    pub name: String,
    #[doc(hidden)]
    pub stated: BTreeMap<String, String>,
    #[doc(hidden)]
    pub options: PlanOptions,
}

#[derive(Args, Debug)]
pub struct PlanOptions {
    /// Take the inputs that are not stated from these access logs, the oldest first; `-` is standard input
    #[arg(long, value_name = "FILE", num_args = 1.., conflicts_with = "last", group = "observed")]
    pub log: Vec<PathBuf>,
    #[command(flatten)]
    pub layout: Layout,
    /// Take them from the mesh's analytics of this last span, such as 1h or 7d
    #[arg(long, value_name = "TIME", group = "observed")]
    pub last: Option<String>,
    /// Count only this service in the logs or the analytics
    #[arg(long, value_name = "NAME", requires = "observed")]
    pub service: Option<String>,
    #[command(flatten)]
    pub client: ClientOptions,
}

/// Lets a node compute the plan.
pub async fn run(PlanCommand { name, stated, options }: PlanCommand) -> Result<u8, ClientError> {
    let PlanOptions { log, last, service, client, .. } = options;
    if !log.is_empty() {
        return Err(ClientError::NeedsNode("plan --log"));
    }
    let inputs = stated.iter().map(|(name, value)| (name.as_str(), Some(value.clone())));
    let query = query([("last", last), ("service", service)].into_iter().chain(inputs));
    let answer = Client::new(&client)?.get(&format!("/v1/plan/{name}?{query}"), 2 * NETWORK_TIMEOUT).await?;
    show::print(&answer, client.json, show::plan);
    Ok(DONE)
}

fn named(name: &str) -> Option<&'static Question> {
    questions::ALL.iter().find(|question| question.name == name)
}

impl Subcommand for PlanCommand {
    fn augment_subcommands(command: clap::Command) -> clap::Command {
        command.subcommands(questions::ALL.iter().map(|calculator| {
            let own = clap::Command::new(calculator.name).args(calculator.inputs.iter().map(flag));
            PlanOptions::augment_args(own).about(calculator.about)
        }))
    }

    fn augment_subcommands_for_update(command: clap::Command) -> clap::Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        named(name).is_some()
    }
}

impl FromArgMatches for PlanCommand {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let found = matches.subcommand().and_then(|(name, matches)| Some((named(name)?, matches)));
        let (calculator, matches) = found.ok_or_else(|| clap::Error::new(ErrorKind::MissingSubcommand))?;
        let stated =
            |input: &Input| Some((input.name.to_owned(), matches.get_one::<String>(input.name)?.clone()));
        Ok(Self {
            name: calculator.name.to_owned(),
            stated: calculator.inputs.iter().filter_map(stated).collect(),
            options: PlanOptions::from_arg_matches(matches)?,
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|command| *self = command)
    }
}

fn flag(input: &'static Input) -> Arg {
    let value_name = match input.unit {
        Unit::Millis => "MS",
        Unit::Seconds => "TIME",
        Unit::Bytes => "SIZE",
        Unit::Percent => "PERCENT",
        Unit::Kilometres => "KM",
        Unit::Text => "TEXT",
        _ => "NUMBER",
    };
    // clap keeps names for as long as the process runs.
    let long: &'static str = input.name.replace('_', "-").leak();
    Arg::new(input.name)
        .long(long)
        .value_name(value_name)
        .help(format!("{} [default: {}]", input.help, input.default))
        .help_heading("Inputs")
        .value_parser(|text: &str| input.parse(text).map(|_| text.to_owned()))
}
