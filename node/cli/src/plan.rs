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
use starling_base::output::complain;
use starling_logfile::Record;
use starling_plan::{CALCULATORS, Calculator, Input, LogReader, Observed, Plan, Unit};

use super::{
    Client, ClientError, ClientOptions, DONE, NETWORK_TIMEOUT,
    access_logs::{self, Layout, Stop, Tally},
    escape, show,
};

/// The replay of so many requests shows its progress.
const LONG_LOG_REQUESTS: u64 = 1_000_000;
const BATCH_REQUESTS: usize = 1024;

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
    #[command(flatten)]
    layout: Layout,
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
        None => json!(compute(&command)?),
    };
    show::print(&answer, client.json, show::plan);
    Ok(DONE)
}

fn compute(PlanCommand { name, stated, options }: &PlanCommand) -> anyhow::Result<Plan> {
    let calculator = Calculator::named(name).expect("each subcommand is a calculator");
    if options.log.is_empty() {
        return Ok(calculator.run(stated, &Observed::default())?);
    }
    let mut reader = LogReader::new()?;
    let tally = &Tally::default();
    let mut requests = 0;
    // Another thread parses the lines while this one counts.
    thread::scope(|scope| {
        let (sender, batches) = mpsc::sync_channel(4);
        let reading = scope.spawn(move || read_batches(options, tally, &sender));
        for record in batches.into_iter().flatten() {
            reader.add(&record)?;
            requests += 1;
        }
        reading.join().expect("reading does not panic")
    })?;
    let is_long =
        requests >= LONG_LOG_REQUESTS || (requests >= LONG_LOG_REQUESTS / 10 && io::stderr().is_terminal());
    let observed = reader.finish(if is_long { |step| complain(step) } else { |_| () })?;
    let notes = tally.skipped().iter().map(ToString::to_string).collect();
    Ok(calculator.run(stated, &observed.with_notes(notes))?)
}

fn read_batches(
    options: &PlanOptions,
    tally: &Tally,
    batches: &mpsc::SyncSender<Vec<Record>>,
) -> anyhow::Result<()> {
    let mut batch = Vec::new();
    access_logs::read(&options.log, &options.layout.with_traces(), tally, |record| {
        if options.service.as_ref().is_some_and(|name| !record.is_of_service(name)) {
            return Err(access_logs::OTHER_SERVICE.into());
        }
        batch.push(record);
        if batch.len() == BATCH_REQUESTS {
            batches.send(std::mem::take(&mut batch)).map_err(|_| Stop::Enough)?;
        }
        Ok(())
    })?;
    Ok(batches.send(batch)?)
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
