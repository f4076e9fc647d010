//! Scenarios: text files with a topology, a workload, timed faults and expectations.
//!
//! The files are in `testbed/scenarios/`, and `docs/testbed.md` describes their syntax. Every scenario also expects
//! that the [checker](crate::chaos::checker) finds no violation and that every scheduled fault was injected.

mod check;
mod expect;
mod parse;
mod play;
mod print;
mod troubles;
mod words;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context;

use crate::{
    chaos::{
        run::Workload,
        schedule::{Schedule, Step},
    },
    faults::{Fault, Nodes, Worse},
    topology::Topology,
};

pub use expect::{Found, Seen, hold};
pub use parse::BadStory;
pub use play::{Played, Player, Verdict};
pub use troubles::Trouble;

/// A story that lasts longer is not played by default.
const DEFAULT_LASTS_MAX: Duration = Duration::from_secs(29);

#[derive(Clone, Debug, PartialEq)]
pub struct Story {
    /// The file name without its extension.
    pub name: String,
    pub title: String,
    pub stage: Stage,
    pub workload: Workload,
    pub schedule: Schedule,
    pub lasts: Duration,
    /// How long nodes may take to converge after healing.
    pub settles: Duration,
    pub expects: Vec<Expect>,
}

/// A topology and a scenario's changes to it.
#[derive(Clone, Debug, PartialEq)]
pub struct Stage {
    pub topology: String,
    /// PoPs instead of the topology's: name, region, number of nodes.
    pub pops: Vec<(String, String, usize)>,
    /// PoPs that begin with the release before.
    pub former: Vec<String>,
    pub ways: Vec<(String, String, Worse)>,
    /// Settings of all nodes: a line of TOML each.
    pub set: Vec<String>,
    pub network: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Expect {
    Count {
        bound: Bound,
        of: Counted,
        at: Option<Nodes>,
        when: When,
    },
    /// The events occur at no other nodes.
    Only {
        of: Counted,
        at: Nodes,
        when: When,
    },
    /// All nodes converge within this time after healing.
    Level(Duration),
    Origin {
        most: u64,
        per: Per,
    },
    Coverage,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Bound {
    AtMost(Amount),
    AtLeast(Amount),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Amount {
    Number(u64),
    Percent(f64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counted {
    /// Requests that failed after all attempts; part of all requests.
    FailedRequests,
    /// Answers of 4xx and 5xx; part of all attempts.
    Errors,
    /// Good answers; part of all attempts.
    Answers,
    /// Good answers that some node had; part of all good answers.
    Hits,
    /// Good answers that were not fresh any more; part of all good answers.
    StaleAnswers,
    /// Purges that were asked for, each once, however often it was tried.
    Purges,
    /// Purges that were acknowledged; part of all purges.
    AcknowledgedPurges,
    /// Purges that were acknowledged as fenced; part of all purges.
    FencedPurges,
}

/// The period in which events are counted, relative to the start of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    Always,
    Between(Duration, Duration),
    Before(Duration),
    After(Duration),
    While(Trouble),
}

/// The unit for which origin requests are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Per {
    Run,
    /// Each object, by each region.
    ObjectRegion,
    /// Each object, by each region, once and then after each purge of it.
    ObjectRegionPurge,
}

impl Story {
    /// Reads and validates a file. Errors name the file and line.
    pub fn load(file: &Path) -> anyhow::Result<Self> {
        let text = crate::text::read(file).with_context(|| format!("cannot read {}", file.display()))?;
        let name = file.file_stem().and_then(|name| name.to_str()).unwrap_or_default();
        let (story, lines) = parse::story(name, &text)
            .map_err(|lines| BadStory { file: file.display().to_string(), lines })?;
        let topology = story.topology().with_context(|| file.display().to_string())?;
        let wrong = check::check(&story, &lines, &topology);
        if !wrong.is_empty() {
            return Err(BadStory { file: file.display().to_string(), lines: wrong }.into());
        }
        Ok(story)
    }

    /// Loads all scenarios of a directory, sorted by name.
    pub fn load_all(dir: &Path) -> anyhow::Result<Vec<Self>> {
        let entries = std::fs::read_dir(dir)
            .with_context(|| format!("cannot read the stories in {}", dir.display()))?;
        let mut files: Vec<PathBuf> =
            entries.map(|entry| Ok(entry?.path())).collect::<std::io::Result<_>>()?;
        files.retain(|file| file.extension().is_some_and(|ending| ending == "story"));
        files.sort();
        files.iter().map(|file| Self::load(file)).collect()
    }

    /// Whether it cannot be played without the binary of the release before.
    pub fn needs_former(&self) -> bool {
        let downgrades = |(_, step): &(_, Step)| matches!(step, Step::Fault(Fault::Downgrade(_)));
        !self.stage.former.is_empty() || self.schedule.iter().any(downgrades)
    }

    /// Whether it is one of those that are played by default.
    pub fn is_default(&self) -> bool {
        !self.stage.network && !self.needs_former() && self.lasts <= DEFAULT_LASTS_MAX
    }

    /// The topology with this scenario's overrides.
    pub fn topology(&self) -> anyhow::Result<Topology> {
        self.stage.build()
    }
}

#[cfg(test)]
mod tests;
