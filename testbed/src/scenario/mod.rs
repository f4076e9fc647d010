//! Scenarios: text files with a topology, a workload, timed faults and expectations.
//!
//! The files are in `testbed/scenarios/`, and `testbed/USAGE.md` describes their syntax. Every scenario also expects
//! that the [checker](crate::chaos::checker) finds no violation and that every scheduled fault was injected.

mod check;
mod conditions;
mod expect;
mod parse;
mod play;
mod print;
mod words;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context;

use crate::{
    aliases,
    chaos::{
        run::Workload,
        schedule::{Schedule, Step},
    },
    faults::{Fault, Impairment, Nodes},
    topology::Topology,
};

pub use conditions::Condition;
pub use expect::{Evaluation, Recording, hold};
pub use parse::BadScenario;
pub use play::{RunReport, Runner, ScenarioResult};

/// A longer scenario is not in the default set.
const DEFAULT_LASTS_MAX: Duration = Duration::from_secs(29);

#[derive(Clone, Debug, PartialEq)]
pub struct Scenario {
    /// The file name without its extension.
    pub name: String,
    pub title: String,
    pub fixture: Fixture,
    pub workload: Workload,
    pub schedule: Schedule,
    pub lasts: Duration,
    /// How long nodes may take to converge after healing.
    pub settles: Duration,
    pub expects: Vec<Expect>,
}

/// A topology and a scenario's changes to it.
#[derive(Clone, Debug, PartialEq)]
pub struct Fixture {
    pub topology: String,
    /// PoPs instead of the topology's: name, region, number of nodes.
    pub pops: Vec<(String, String, usize)>,
    /// PoPs that begin with the previous release.
    pub former: Vec<String>,
    pub links: Vec<(String, String, Impairment)>,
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
    Converged(Duration),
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
    /// Acknowledgements that say `complete: false`; part of all acknowledgements.
    IncompletePurges,
}

/// The period in which events are counted, relative to the start of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    Always,
    Between(Duration, Duration),
    Before(Duration),
    After(Duration),
    While(Condition),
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

impl Scenario {
    /// Reads and validates a file. Errors name the file and line.
    pub fn load(file: &Path) -> anyhow::Result<Self> {
        let text = crate::text::read(file).with_context(|| format!("cannot read {}", file.display()))?;
        let name = file.file_stem().and_then(|name| name.to_str()).unwrap_or_default();
        let (scenario, lines) = parse::scenario(name, &text)
            .map_err(|lines| BadScenario { file: file.display().to_string(), lines })?;
        let topology = scenario.topology().with_context(|| file.display().to_string())?;
        let wrong = check::check(&scenario, &lines, &topology);
        if !wrong.is_empty() {
            return Err(BadScenario { file: file.display().to_string(), lines: wrong }.into());
        }
        Ok(scenario)
    }

    /// Loads a scenario by its path, or by its name in `dir`.
    pub fn find(name: &str, dir: &Path) -> anyhow::Result<Self> {
        let given =
            if is_scenario(name.as_ref()) { name.into() } else { dir.join(format!("{name}.scenario")) };
        let stem = given.file_stem().unwrap_or_default().to_string_lossy();
        let renamed = given.with_file_name(format!("{}.scenario", aliases::current(&stem)));
        let released = given.with_extension(aliases::SCENARIO_EXTENSION);
        if let Some(file) = [&given, &released, &renamed].into_iter().find(|file| file.is_file()) {
            return Self::load(file);
        }
        let known: Vec<String> = Self::load_all(dir)?.into_iter().map(|scenario| scenario.name).collect();
        anyhow::bail!("there is no scenario {name:?}; there are {}", known.join(", "))
    }

    /// Loads all scenarios of a directory, sorted by name.
    pub fn load_all(dir: &Path) -> anyhow::Result<Vec<Self>> {
        let entries = std::fs::read_dir(dir)
            .with_context(|| format!("cannot read the scenarios in {}", dir.display()))?;
        let mut files: Vec<PathBuf> =
            entries.map(|entry| Ok(entry?.path())).collect::<std::io::Result<_>>()?;
        files.retain(|file| is_scenario(file));
        files.sort();
        files.iter().map(|file| Self::load(file)).collect()
    }

    /// Whether the scenario needs the previous release's binary.
    pub fn needs_former(&self) -> bool {
        let downgrades = |(_, step): &(_, Step)| matches!(step, Step::Fault(Fault::Downgrade(_)));
        !self.fixture.former.is_empty() || self.schedule.iter().any(downgrades)
    }

    /// Whether the scenario is in the default set.
    pub fn is_default(&self) -> bool {
        !self.fixture.network && !self.needs_former() && self.lasts <= DEFAULT_LASTS_MAX
    }

    /// The topology with this scenario's overrides.
    pub fn topology(&self) -> anyhow::Result<Topology> {
        self.fixture.build()
    }
}

fn is_scenario(file: &Path) -> bool {
    file.extension().is_some_and(|ending| ending == "scenario" || ending == aliases::SCENARIO_EXTENSION)
}

#[cfg(test)]
mod tests;
