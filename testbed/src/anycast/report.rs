//! The report of an anycast scenario.

use std::{fmt, time::Duration};

use super::{fixture::Trial, held::Tally};

/// No held connection may pause for longer.
const PAUSE_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Default)]
pub struct Report {
    pub name: String,
    pub lines: Vec<String>,
    /// This is empty if the scenario passed.
    pub problems: Vec<String>,
    /// Whether times and rates are only reported.
    pub(super) may_stall: bool,
}

impl Report {
    pub fn new(name: &str) -> Self {
        Self { name: name.to_owned(), ..Self::default() }
    }

    /// Adds the figures of some rounds. A round fails if clients did not fail over, or if none had to.
    pub fn trials(&mut self, what: &str, trials: &[Trial]) {
        self.lines.push(figures(what, trials));
        for (round, trial) in (1..).zip(trials) {
            let failover = &trial.failover;
            if !failover.never.is_empty() {
                let never = &failover.never;
                self.problems
                    .push(format!("{what}, round {round}: {} never failed over: {never:?}", never.len()));
            } else if failover.after_us.is_empty() {
                self.problems.push(format!("{what}, round {round}: no client had to move"));
            }
            self.check_baseline(&format!("{what}, round {round}"), trial);
        }
    }

    /// Reports requests that were lost before the fault, which invalidate the measurement.
    pub fn check_baseline(&mut self, what: &str, trial: &Trial) {
        if trial.failover.lost_before > 0 {
            self.problems
                .push(format!("{what}: {} requests were lost before it began", trial.failover.lost_before));
        }
    }

    /// Reports any lost request as a problem.
    pub fn lossless(&mut self, what: &str, trials: &[Trial]) {
        let lost: u64 = trials.iter().map(|trial| trial.failover.lost).sum();
        if lost > 0 {
            self.problems.push(format!("{what}: {lost} requests were lost, and none may be"));
        }
    }

    /// Adds the figures of a change of routes that must lose no request and break no connection.
    pub fn harmless(&mut self, what: &str, trials: &[Trial], held: &Tally) {
        self.trials(what, trials);
        self.lossless(what, trials);
        self.unbroken(what, held);
    }

    /// Adds the figures of held connections. Some must have moved, and none may have broken or paused.
    pub fn unbroken(&mut self, what: &str, held: &Tally) {
        self.undisturbed(what, held);
        self.demand_move(what, held);
    }

    /// Adds the figures of held connections. None may have broken or paused.
    pub fn undisturbed(&mut self, what: &str, held: &Tally) {
        self.survived(what, held);
        if held.longest_pause() > PAUSE_MAX {
            self.too_slow(format!(
                "{what}: a connection paused for {:.1?}, over {PAUSE_MAX:?}",
                held.longest_pause()
            ));
        }
    }

    /// Adds the figures of held connections. None may have broken.
    pub fn survived(&mut self, what: &str, held: &Tally) {
        self.lines.push(format!("{what}: {held}"));
        if let Some(first) = held.first_end() {
            let count = held.ends().count();
            self.problems
                .push(format!("{what}: {count} held connections broke, and none may; the first: {first}"));
        }
    }

    pub fn demand_move(&mut self, what: &str, held: &Tally) {
        if held.moved() == 0 {
            self.problems.push(format!("{what}: no held connection moved, so nothing is shown"));
        }
    }

    /// Reports a missed time or rate. It is a problem unless the machine may stall.
    pub fn too_slow(&mut self, finding: String) {
        if self.may_stall {
            self.lines.push(format!("not judged: {finding}"));
        } else {
            self.problems.push(finding);
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}: {}", self.name, if self.problems.is_empty() { "passed" } else { "FAILED" })?;
        for line in &self.lines {
            writeln!(f, "  {line}")?;
        }
        for problem in &self.problems {
            writeln!(f, "  problem: {problem}")?;
        }
        Ok(())
    }
}

/// Formats failover times and losses as one line.
fn figures(what: &str, trials: &[Trial]) -> String {
    let mut after: Vec<u64> =
        trials.iter().flat_map(|trial| trial.failover.after_us.iter().copied()).collect();
    after.sort_unstable();
    let failed_over = match (after.first(), after.last()) {
        (Some(first), Some(last)) => format!(
            "failed over after {} / {} / {} ms (first, median, last of {})",
            ms(*first),
            ms(after[after.len() / 2]),
            ms(*last),
            after.len()
        ),
        _ => "no client failed over".to_owned(),
    };
    format!("{what}, {} rounds: {failed_over}; {}", trials.len(), losses(trials))
}

/// Formats the losses, in total and per round.
pub fn losses(trials: &[Trial]) -> String {
    let sum = |of: fn(&Trial) -> u64| trials.iter().map(of).sum::<u64>();
    let mut lost: Vec<u64> = trials.iter().map(|trial| trial.failover.lost).collect();
    lost.sort_unstable();
    let (median, most) = (lost.get(lost.len() / 2).unwrap_or(&0), lost.last().unwrap_or(&0));
    let omitted = sum(|trial| trial.omitted);
    let omitted = if omitted > 0 { format!("; {omitted} not made in time") } else { String::new() };
    format!(
        "lost {} of {} requests (a round: median {median}, at most {most}), {} more answered when asked again; {} resets \
         of {} kept connections{omitted}",
        sum(|trial| trial.failover.lost),
        sum(|trial| trial.failover.asked),
        sum(|trial| trial.failover.again),
        sum(|trial| trial.resets),
        sum(|trial| trial.kept)
    )
}

fn ms(us: u64) -> String {
    if us < 100_000 { format!("{:.1}", us as f64 / 1e3) } else { format!("{:.0}", us as f64 / 1e3) }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{
            failover::Failover,
            held::{Cause, End, Fate},
        },
        *,
    };

    fn trial(after_us: &[u64], never: &[(u8, u8)], lost: u64) -> Trial {
        let failover = Failover {
            after_us: after_us.to_vec(),
            never: never.to_vec(),
            asked: 100,
            lost,
            ..Default::default()
        };
        Trial { failover, kept: 4, resets: 2, omitted: 0 }
    }

    #[test]
    fn figures_are_of_all_rounds() {
        let mut report = Report::new("node-killed");
        report.trials("lon-1", &[trial(&[2_000, 4_000], &[], 1), trial(&[9_000], &[], 3)]);
        assert_eq!(
            report.lines,
            [
                "lon-1, 2 rounds: failed over after 2.0 / 4.0 / 9.0 ms (first, median, last of 3); lost 4 of 200 requests (a \
              round: median 3, at most 3), 0 more answered when asked again; 4 resets of 8 kept connections"
            ]
        );
        assert!(report.problems.is_empty(), "{report}");
    }

    #[test]
    fn held_connections_must_move_and_go_on_and_a_pause_counts_unless_the_machine_may_stall() {
        let problems = |fate: Fate, may_stall| {
            let mut report = Report { may_stall, ..Report::new("pop-drain") };
            report.unbroken("lon", &Tally { fates: vec![fate] });
            report.problems.join("; ")
        };
        let ended = Fate {
            end: Some(End { at: tokio::time::Instant::now(), cause: Cause::Silent }),
            ..Fate::moved()
        };
        let paused = Fate { longest_pause: 2 * PAUSE_MAX, ..Fate::moved() };

        assert_eq!(problems(Fate::moved(), false), "");
        assert!(problems(Fate { has_moved: false, ..Fate::moved() }, true).contains("nothing is shown"));
        assert!(problems(ended, true).contains("1 held connections broke"));
        assert!(problems(paused.clone(), false).contains("paused for 2.0s"));
        assert_eq!(problems(paused, true), "");
    }

    #[test]
    fn missing_failovers_and_lost_requests_are_problems() {
        let mut report = Report::new("pop-drain");
        let trials = [trial(&[1], &[], 0), trial(&[1], &[(0, 3)], 2), trial(&[], &[], 0)];
        report.trials("lon", &trials);
        report.lossless("lon", &trials);
        assert_eq!(report.problems.len(), 3, "{report}");
        assert!(
            report.problems[0].contains("round 2") && report.problems[1].contains("no client"),
            "{report}"
        );
        assert!(report.problems[2].contains("2 requests"), "{report}");
        assert!(report.to_string().contains("FAILED"));
    }
}
