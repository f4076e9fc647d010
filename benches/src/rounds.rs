//! Measures every server in every round, so that noise affects all equally.

use std::{fs, path::PathBuf, thread, time::Duration};

use anyhow::{Context, Result, ensure};

use crate::{
    cases::{Case, Work},
    client,
    counts::{Counts, PROFILE},
    fill::fill,
    origin::{self, Behind},
    pop,
    servers::{Kind, Server, Setup},
    trial::{Figures, Pace, Trial},
    versions::{Version, idle_bytes},
    wrk::Pressure,
};

/// A node has this long to exit normally, which is when an instrumented build writes its profile.
const EXIT_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub struct Plan {
    /// The servers that take part.
    pub kinds: Vec<Kind>,
    /// Rounds; the median of them counts.
    pub rounds: u32,
    /// The load in each round.
    pub pressure: Pressure,
    /// Objects that are stored to learn what one costs in memory.
    pub objects: u64,
    /// Whether latency at a fixed rate is measured, too.
    pub latency: bool,
    /// Where callgrind's profiles are kept.
    pub profiles: Option<PathBuf>,
}

/// One server's result in one case.
#[derive(Clone, Debug)]
pub struct Cell {
    pub case: Case,
    pub kind: Kind,
    /// The medians.
    pub figures: Figures,
    /// The requests a second at which the latency was measured.
    pub rate: Option<f64>,
    /// The highest resident memory after a round, in bytes.
    pub resident_max_bytes: u64,
    /// The cipher suite that was agreed on, so that like is compared with like.
    pub suite: Option<String>,
}

/// One server's footprint per small object.
#[derive(Clone, Copy, Debug)]
pub struct Memory {
    pub kind: Kind,
    /// Resident memory that one object added, in bytes.
    pub resident_bytes_per_object: f64,
    /// Files that one object added, in bytes; they want page cache beside the resident memory.
    pub disk_bytes_per_object: f64,
}

/// Measures case after case. A failure costs only the figure that it concerns.
pub struct Rounds<'a> {
    plan: &'a Plan,
    behind: &'a Behind,
    /// The running servers: of each kind one, or those of a PoP. The next case keeps them if it has the same settings.
    groups: Vec<Vec<Server>>,
    setup: Setup,
    failures: Vec<String>,
}

impl<'a> Rounds<'a> {
    pub fn new(plan: &'a Plan, setup: &Setup, behind: &'a Behind) -> Self {
        Self { plan, behind, groups: Vec::new(), setup: setup.clone(), failures: Vec::new() }
    }

    /// Measures the times of a case.
    pub fn time(&mut self, case: Case, setup: &Setup) -> Vec<Cell> {
        let ready = self.prepare(case, setup);
        let mut cells = self.measure(ready, Pace::Full);
        let rate = |cell: &Cell| cell.figures.requests_per_s;
        let rate = if case.work == Work::BesideMisses {
            cells.iter().map(rate).reduce(f64::min).map(|slowest| 0.5 * slowest)
        } else {
            let peers = cells.iter().filter(|cell| self.plan.latency && cell.kind.is_peer());
            peers.map(rate).reduce(f64::max).map(|best| 0.7 * best)
        };
        let Some(rate) = rate else { return cells };
        let able = cells.iter().filter(|cell| cell.figures.requests_per_s > rate).cloned().collect();
        for Cell { kind, figures: Figures { p99_us, stored_percent, .. }, .. } in
            self.measure(able, Pace::Rate(rate))
        {
            for cell in cells.iter_mut().filter(|cell| cell.kind == kind) {
                let stored_percent = cell.figures.stored_percent.or(stored_percent);
                (cell.rate, cell.figures) = (Some(rate), Figures { p99_us, stored_percent, ..cell.figures });
            }
        }
        cells
    }

    /// Measures the [`Counts`] of a case.
    pub fn count(&mut self, case: Case, setup: &Setup) -> Vec<Cell> {
        let ready = self.prepare(case, setup);
        let cells = self.measure(ready, Pace::Counted);
        let Some(dir) = self.plan.profiles.as_ref().filter(|_| setup.under_callgrind) else { return cells };
        for &Cell { kind, .. } in &cells {
            self.attempt(kind, "keeping the profile", |this| {
                fs::create_dir_all(dir)?;
                let name = format!("{}, {}", case.name().replace('/', ""), kind.name());
                Ok(fs::copy(this.trial(kind, case)?.group[0].dir().join(PROFILE), dir.join(name))?)
            });
        }
        cells
    }

    /// Measures the resident bytes of an idle HTTP/2 connection, in the nodes and in nginx.
    pub fn idle(&mut self, setup: &Setup) -> Vec<(Kind, f64)> {
        self.stop(|_| true);
        let kinds = self.plan.kinds.iter().filter(|kind| !kind.is_peer() || **kind == Kind::Nginx);
        let weigh = |kind| Ok((kind, idle_bytes(kind, setup, Version::Two, 2000)?));
        kinds.filter_map(|&kind| self.attempt(kind, "idle connections", |_| weigh(kind))).collect()
    }

    /// Measures what many 1 KiB objects cost, in a fresh server of each kind, one after the other.
    pub fn memory(&mut self, setup: &Setup) -> Vec<Memory> {
        self.stop(|_| true);
        let Self { plan, behind, .. } = *self;
        let kinds = plan.kinds.iter().filter(|kind| kind.grows() && plan.objects > 0);
        let weigh = |kind| fill_and_weigh(&Server::start(kind, setup)?, plan.objects, behind);
        kinds.filter_map(|&kind| self.attempt(kind, "many objects", |_| weigh(kind))).collect()
    }

    /// Stops the servers, and returns what has failed.
    pub fn finish(mut self) -> Vec<String> {
        self.stop(|_| true);
        self.failures
    }

    /// Returns a cell without figures for each server that serves the case correctly.
    fn prepare(&mut self, case: Case, setup: &Setup) -> Vec<Cell> {
        let is_same = std::mem::replace(&mut self.setup, case.setup(setup)) == self.setup;
        self.stop(|group| !is_same || case.in_pop != (group.len() > 1));
        let mut kinds = self.plan.kinds.clone();
        kinds.retain(|&kind| {
            case.is_possible_for(kind, &setup.programs) && !(setup.under_callgrind && kind.is_peer())
        });
        let prepare = |kind| {
            let cell = self.attempt(kind, &case.name(), |this| this.warm(kind, case));
            self.stop(|group| cell.is_none() && group[0].kind == kind);
            cell
        };
        kinds.into_iter().filter_map(prepare).collect()
    }

    fn warm(&mut self, kind: Kind, case: Case) -> Result<Cell> {
        if self.trial(kind, case).is_err() {
            self.groups.push(match case.in_pop {
                true if kind.is_peer() => pop::start_nginx(kind, &self.setup, 3)?,
                true => pop::start(kind, &self.setup, 3, false)?,
                false => vec![Server::start(kind, &self.setup)?],
            });
        }
        let trial = self.trial(kind, case)?;
        let suite = trial.warm()?;
        let ids: Vec<String> = trial.group.iter().map(|server| server.process.id().to_string()).collect();
        eprintln!("{}, {}: ready, pid {}", kind.name(), case.name(), ids.join(","));
        Ok(Cell { case, kind, figures: Figures::default(), rate: None, resident_max_bytes: 0, suite })
    }

    /// Gives each cell the medians of its good rounds, and drops those that have none.
    fn measure(&mut self, mut cells: Vec<Cell>, pace: Pace) -> Vec<Cell> {
        let mut runs = vec![Vec::new(); cells.len()];
        for turn in 0..self.plan.rounds as usize * cells.len() {
            // Another server goes first in each round: none always profits from a cool machine.
            let at = (turn + turn / cells.len()) % cells.len();
            let Cell { kind, case, ref mut resident_max_bytes, .. } = cells[at];
            runs[at].extend(self.attempt(kind, &case.name(), |this| {
                let trial = this.trial(kind, case)?;
                let run = trial.run(pace)?;
                eprintln!("{}, {}: {run}", kind.name(), case.name());
                let resident: u64 = trial.group.iter().map(|server| server.process.resident_bytes()).sum();
                *resident_max_bytes = resident.max(*resident_max_bytes);
                Ok(run)
            }));
        }
        cells
            .into_iter()
            .zip(runs)
            .filter_map(|(cell, runs)| Some(Cell { figures: medians(&runs)?, ..cell }))
            .collect()
    }

    fn trial(&self, kind: Kind, case: Case) -> Result<Trial<'_>> {
        let group = self.groups.iter().find(|group| group[0].kind == kind).context("it does not run")?;
        Ok(Trial { group, case, pressure: self.plan.pressure, setup: &self.setup, behind: self.behind })
    }

    fn stop(&mut self, which: impl Fn(&[Server]) -> bool) {
        let stopped: Vec<Server> = self.groups.extract_if(.., |group| which(group)).flatten().collect();
        for mut server in stopped {
            self.attempt(server.kind, "stopping", |_| {
                if !server.kind.is_peer() {
                    let status = server.process.terminate(EXIT_TIMEOUT).context("it does not end")?;
                    ensure!(status.success(), "it ended with {status}: {}", server.process.printed());
                }
                server.remove()
            });
        }
    }

    /// Takes a step unless the program is interrupted, and notes its failure.
    fn attempt<T>(&mut self, kind: Kind, what: &str, step: impl FnOnce(&mut Self) -> Result<T>) -> Option<T> {
        self.behind.go_on().ok()?;
        let result = step(self);
        if let Err(error) = &result {
            let failure = format!("{}, {what}: {error:#}", kind.name());
            eprintln!("{failure}");
            self.failures.push(failure);
        }
        result.ok()
    }
}

fn medians(runs: &[Figures]) -> Option<Figures> {
    let of = |figure: fn(&Figures) -> f64| median(runs.iter().map(figure).collect());
    let of_some = |figure: fn(&Figures) -> Option<f64>| median(runs.iter().filter_map(figure).collect());
    Some(Figures {
        requests_per_s: of(|run| run.requests_per_s)?,
        cpu_us: of(|run| run.cpu_us)?,
        p99_us: of_some(|run| run.p99_us),
        generator_percent: of(|run| run.generator_percent)?,
        remote_percent: of_some(|run| run.remote_percent),
        stored_percent: of_some(|run| run.stored_percent),
        counts: Counts {
            instructions: of_some(|run| run.counts.instructions),
            system_calls: of_some(|run| run.counts.system_calls),
            allocations: of_some(|run| run.counts.allocations),
        },
    })
}

fn fill_and_weigh(server: &Server, objects: u64, behind: &Behind) -> Result<Memory> {
    const BYTES: usize = 1 << 10;
    // Keep one-time allocations out of the per-object cost.
    fill(server.http, BYTES / 2, 0..1000)?;
    settle();
    let (resident, disk) = (server.process.resident_bytes(), server.disk_bytes());
    fill(server.http, BYTES, 0..objects)?;
    // An object that was hit may take more than one that was only stored.
    fill(server.http, BYTES, 0..objects)?;
    settle();
    let grown = |now: u64, before: u64| (now as f64 - before as f64) / objects as f64;
    let memory = Memory {
        kind: server.kind,
        resident_bytes_per_object: grown(server.process.resident_bytes(), resident),
        disk_bytes_per_object: grown(server.disk_bytes(), disk),
    };
    // Objects that were not stored would understate the mean cost.
    let asked = behind.requests()?;
    let sample = (0..objects).step_by((objects / 1000).max(1) as usize);
    let sampled = sample.clone().count();
    let expected = origin::body(BYTES);
    for number in sample {
        let answer = client::get(server.http, &origin::numbered(BYTES, number))?;
        ensure!(answer.body == expected, "object {number} came back wrong");
    }
    let missed = behind.requests()? - asked;
    ensure!(missed == 0, "{missed} of {sampled} sampled objects were not kept");
    Ok(memory)
}

/// Time for background work to end, such as the return of freed memory.
fn settle() {
    thread::sleep(Duration::from_secs(3));
}

/// The middle one; of two middle ones their mean.
pub fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let (low, high) = (values.get(values.len().checked_sub(1)? / 2)?, values.get(values.len() / 2)?);
    Some((low + high) / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_does_not_care_for_outliers() {
        assert_eq!(median(vec![3.0, 1000.0, 1.0]), Some(3.0));
        assert_eq!(median(vec![4.0, 1.0, 3.0, 2.0]), Some(2.5));
        assert_eq!(median(Vec::new()), None);
    }
}
