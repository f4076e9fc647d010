//! Reads the files of access logs for every command that takes them, and counts the lines that it skips.

use std::{fmt, path::PathBuf, sync::Mutex};

use anyhow::{Result, bail};
use clap::Args;
use serde::Serialize;
use starling_logfile::{Field, Reader, Record, Skip, Template};
use starling_portable::{output::complain, text::printable};
use starling_proto::UrlParts;

use super::input::{Base, for_each_line};

const PROGRESS_EVERY_LINES: u64 = 1_000_000;
const EXAMPLE_BYTES_MAX: usize = 160;

pub const NO_URL: Skip = "with an invalid URL";
pub const OTHER_SERVICE: Skip = "of another service";
const NO_HOST: Skip = "without a host, which --base https://HOST gives";

// A doc comment here would replace the description of each command.
#[derive(Args, Clone, Debug, Default)]
pub struct Layout {
    /// A layout of your own: a `template` of Starling, nginx's log_format or Apache's LogFormat
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<Template>,
    #[arg(skip)]
    takes_traces: bool,
}

/// Why a command does not take a request.
pub enum Stop {
    Skipped(Skip),
    /// It wants no further ones.
    Enough,
    Failed(anyhow::Error),
}

/// The skipped lines by reason. Another thread may look at it during the reading.
#[derive(Default)]
pub struct Tally(Mutex<Vec<Skipped>>);

#[derive(Clone, Serialize)]
pub struct Skipped {
    pub reason: Skip,
    pub lines: u64,
    /// The file, the number and the beginning of the first line.
    pub example: String,
}

#[derive(Debug, thiserror::Error)]
#[error("the command has enough requests")]
struct Enough;

/// Calls `visit` with each request of a client. It fails if all lines are skipped, or if most lack their host.
pub fn read(
    files: &[PathBuf],
    layout: &Layout,
    tally: &Tally,
    mut visit: impl FnMut(Record) -> Result<(), Stop>,
) -> Result<()> {
    let mut taken = 0_u64;
    for file in files {
        let mut reader = Reader::new(layout.log_format.clone(), layout.takes_traces);
        let read = for_each_line(file, |number, line| {
            if number.is_multiple_of(PROGRESS_EVERY_LINES) {
                complain(format_args!("{}: {number} lines read", file.display()));
            }
            let Some(record) = line.map_or(Some(Err("longer than 1 MiB")), |line| reader.read(line)) else {
                return Ok(());
            };
            match record.map_err(Stop::Skipped).and_then(&mut visit) {
                Ok(()) => taken += 1,
                Err(Stop::Skipped(reason)) => tally.add(reason, || {
                    let line = line.unwrap_or_default();
                    printable(&format!(
                        "{}:{number}: {}",
                        file.display(),
                        &line[..line.floor_char_boundary(EXAMPLE_BYTES_MAX)]
                    ))
                }),
                Err(Stop::Enough) => return Err(Enough.into()),
                Err(Stop::Failed(error)) => return Err(error),
            }
            Ok(())
        });
        match read {
            Err(error) if error.is::<Enough>() => return Ok(()),
            read => read?,
        }
    }
    let skipped = tally.skipped();
    if skipped.iter().any(|one| taken == 0 || (one.reason == NO_HOST && one.lines > taken)) {
        let reasons: String = skipped.iter().map(|one| format!("\n  {one}")).collect();
        let is_unknown = skipped.iter().any(|one| one.reason == starling_logfile::UNKNOWN);
        let hint = if is_unknown { "\n  --log-format states a layout of your own" } else { "" };
        bail!(
            "the logs have {} that can be used{reasons}{hint}",
            if taken == 0 { "no request" } else { "few requests" }
        );
    }
    Ok(())
}

/// The URL of a request. The base gives what the line lacks.
pub fn url(record: &Record, base: Option<&Base>) -> Result<String, Skip> {
    let [scheme, host, target] = [Field::Scheme, Field::Host, Field::Target].map(|field| record.get(field));
    if host.is_empty() {
        return base.map(|Base(base)| format!("{base}{target}")).ok_or(NO_HOST);
    }
    if host.contains(['/', '?', '#']) {
        return Err(NO_URL);
    }
    let of_base = base.and_then(|Base(base)| UrlParts::split(base)).map_or("http", |base| base.scheme);
    Ok(format!("{}://{host}{target}", if scheme.is_empty() { of_base } else { scheme }))
}

impl Layout {
    /// Also takes lines of `NUMBER [SIZE]`.
    pub fn with_traces(&self) -> Self {
        Self { takes_traces: true, ..self.clone() }
    }
}

impl Tally {
    /// The most frequent reason comes first.
    pub fn skipped(&self) -> Vec<Skipped> {
        let mut all = self.0.lock().expect("counting does not panic").clone();
        all.sort_by_key(|one| std::cmp::Reverse(one.lines));
        all
    }

    pub fn print(&self) {
        self.skipped().iter().for_each(|one| complain(format_args!("starling: note: {one}")));
    }

    fn add(&self, reason: Skip, example: impl FnOnce() -> String) {
        let mut all = self.0.lock().expect("counting does not panic");
        match all.iter_mut().find(|one| one.reason == reason) {
            Some(known) => known.lines += 1,
            None => all.push(Skipped { reason, lines: 1, example: example() }),
        }
    }
}

impl From<Skip> for Stop {
    fn from(reason: Skip) -> Self {
        Self::Skipped(reason)
    }
}

impl fmt::Display for Skipped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { reason, lines, example } = self;
        write!(f, "skipped {lines} {} {reason}, first {example}", if *lines == 1 { "line" } else { "lines" })
    }
}
