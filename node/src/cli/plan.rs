//! `starling plan`. Its subcommands and their flags follow from the table of calculators.

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal},
    path::PathBuf,
    sync::mpsc,
    thread,
};

use clap::{Arg, ArgMatches, Args, FromArgMatches, Subcommand, error::ErrorKind};
use serde_json::json;
use starling_plan::{CALCULATORS, Calculator, Input, LogReader, Observed, Plan, Unit};

use super::{
    Client, ClientError, ClientOptions, DONE, NETWORK_TIMEOUT, escape, rules::failed, show,
    warm::input::for_each_line,
};
use crate::output::complain;

const PROGRESS_EVERY_LINES: u64 = 1_000_000;
const BATCH_BYTES: usize = 2 << 20;

#[derive(Debug)]
pub struct PlanCommand {
    name: String,
    stated: BTreeMap<String, String>,
    options: PlanOptions,
}

#[derive(Args, Debug)]
struct PlanOptions {
    /// Take the inputs that are not stated from these access logs, the oldest first; `-` is standard input
    #[arg(long, value_name = "FILE", num_args = 1.., conflicts_with = "last", group = "observed")]
    log: Vec<PathBuf>,
    /// Take them from the mesh's analytics of this last span, such as 1h or 7d
    #[arg(long, value_name = "TIME", group = "observed")]
    last: Option<String>,
    /// Count only this service in the logs or the analytics
    #[arg(long, value_name = "NAME", requires = "observed")]
    service: Option<String>,
    #[command(flatten)]
    client: ClientOptions,
}

pub(super) async fn run(command: PlanCommand) -> Result<u8, ClientError> {
    let PlanOptions { last, service, client, .. } = &command.options;
    let answer = match last {
        Some(last) => {
            let mut path = format!("/v1/plan/{}?last={}", command.name, escape(last));
            let stated = command.stated.iter().map(|(name, value)| (name.as_str(), value));
            for (name, value) in stated.chain(service.iter().map(|name| ("service", name))) {
                path += &format!("&{name}={}", escape(value));
            }
            let answer = Client::new(client)?.get(&path, 2 * NETWORK_TIMEOUT).await;
            answer.map_err(super::why::unless_earlier_release)?
        }
        None => match compute(&command) {
            Ok(plan) => json!(plan),
            Err(error) => return Ok(failed(&error)),
        },
    };
    show::print(&answer, client.json, show::plan);
    Ok(DONE)
}

fn compute(PlanCommand { name, stated, options }: &PlanCommand) -> anyhow::Result<Plan> {
    let calculator = Calculator::named(name).expect("each subcommand is a calculator");
    if options.log.is_empty() {
        return Ok(calculator.run(stated, &Observed::default())?);
    }
    let mut reader = LogReader::new(options.service.clone())?;
    let lines = thread::scope(|scope| {
        let (sender, batches) = mpsc::sync_channel(1);
        let reading = scope.spawn(move || read_batches(&options.log, &sender));
        batches.into_iter().try_for_each(|batch| reader.push(&batch))?;
        reading.join().expect("reading does not panic")
    })?;
    let is_long =
        lines >= PROGRESS_EVERY_LINES || (lines >= PROGRESS_EVERY_LINES / 10 && io::stderr().is_terminal());
    Ok(calculator.run(stated, &reader.finish(if is_long { |step| complain(step) } else { |_| () })?)?)
}

/// Returns the number of lines.
fn read_batches(files: &[PathBuf], batches: &mpsc::SyncSender<String>) -> anyhow::Result<u64> {
    let (mut batch, mut lines) = (String::new(), 0_u64);
    for file in files {
        for_each_line(file, |line| {
            lines += 1;
            if lines.is_multiple_of(PROGRESS_EVERY_LINES) {
                complain(format_args!("{}: {lines} lines read", file.display()));
            }
            if batch.len() + line.len() >= BATCH_BYTES {
                batches.send(std::mem::replace(&mut batch, String::with_capacity(BATCH_BYTES)))?;
            }
            batch.push_str(line);
            batch.push('\n');
            Ok(())
        })?;
    }
    batches.send(batch)?;
    Ok(lines)
}

impl Subcommand for PlanCommand {
    fn augment_subcommands(command: clap::Command) -> clap::Command {
        command.subcommands(CALCULATORS.iter().map(|calculator| {
            let own = clap::Command::new(calculator.name).args(calculator.inputs.iter().map(flag));
            PlanOptions::augment_args(own).about(calculator.about)
        }))
    }

    fn augment_subcommands_for_update(command: clap::Command) -> clap::Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        Calculator::named(name).is_some()
    }
}

impl FromArgMatches for PlanCommand {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let named =
            matches.subcommand().and_then(|(name, matches)| Some((Calculator::named(name)?, matches)));
        let (calculator, matches) = named.ok_or_else(|| clap::Error::new(ErrorKind::MissingSubcommand))?;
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
