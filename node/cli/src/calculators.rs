//! `starling plan` on this machine, from stated numbers or from access logs.

use serde_json::json;
use starling_api::plan::report::Plan;
use starling_base::output::complain;
use starling_commands::{
    ClientError, DONE,
    access_logs::{self, Stop, Tally},
    plan::{self, PlanCommand, PlanOptions},
    show,
};
use starling_logfile::Record;
use starling_plan::{Calculator, LogReader, Observed};
use std::{
    io::{self, IsTerminal},
    sync::mpsc,
    thread,
};

/// The replay of so many requests shows its progress.
const LONG_LOG_REQUESTS: u64 = 1_000_000;

const BATCH_REQUESTS: usize = 1024;

pub(super) async fn run(command: PlanCommand) -> Result<u8, ClientError> {
    if command.options.last.is_some() {
        return plan::run(command).await;
    }
    show::print(&json!(compute(&command)?), command.options.client.json, show::plan);
    Ok(DONE)
}

fn compute(PlanCommand { name, stated, options, .. }: &PlanCommand) -> anyhow::Result<Plan> {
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
