//! Evaluates a scenario's expectations against its history and the origin's counters.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    chaos::{
        checker::{CheckReport, CheckResult},
        history::{By, Ended, Event, Micros, Outcome, Purge, Read, Run},
        schedule::Step,
    },
    faults::Nodes,
    versioned::{Object, Scope, Stats},
};

use super::{Amount, Bound, Counted, Expect, Per, Scenario, When};

const EXAMPLES_MAX: usize = 3;

pub struct Recording<'a> {
    pub events: &'a [Event],
    /// The origin's counters since the run began.
    pub stats: &'a Stats,
    pub judged: &'a CheckReport,
}

/// The result of one expectation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evaluation {
    pub expected: String,
    pub holds: bool,
    pub seen: String,
    /// Events that contradict the expectation.
    pub examples: Vec<String>,
}

/// Evaluates the explicit and implicit expectations.
pub fn hold(scenario: &Scenario, seen: &Recording) -> Vec<Evaluation> {
    let observations = Observations::of(seen, scenario.workload.moves);
    let mut found: Vec<Evaluation> =
        scenario.expects.iter().map(|expect| observations.find(expect)).collect();
    found.push(observations.judged(scenario.expects.contains(&Expect::Coverage)));
    found.push(observations.happened(scenario));
    found
}

/// A history, grouped by kind of event.
struct Observations<'a> {
    seen: &'a Recording<'a>,
    /// Whether clients retry at other nodes.
    moves: bool,
    run: Option<&'a Run>,
    reads: Vec<&'a Read>,
    purges: Vec<&'a Purge>,
    /// The nodes that any fault targeted.
    targeted: BTreeSet<&'a str>,
}

/// The matching events out of a total, with examples.
#[derive(Default)]
struct Count {
    count: u64,
    of: u64,
    examples: Vec<String>,
}

impl Count {
    fn take(&mut self, is_one: bool, example: impl FnOnce() -> String) {
        self.of += 1;
        if is_one {
            self.count += 1;
            if self.examples.len() < EXAMPLES_MAX {
                self.examples.push(example());
            }
        }
    }

    fn percent(&self) -> f64 {
        if self.of == 0 { 0.0 } else { self.count as f64 * 100.0 / self.of as f64 }
    }
}

impl<'a> Observations<'a> {
    fn of(seen: &'a Recording<'a>, moves: bool) -> Self {
        let (reads, purges) = (Vec::new(), Vec::new());
        let mut observations = Self { seen, moves, run: None, reads, purges, targeted: BTreeSet::new() };
        for event in seen.events {
            match event {
                Event::Run(run) => observations.run = Some(run),
                // The final reads belong to the checker.
                Event::Read(read) if !read.is_last => observations.reads.push(read),
                Event::Purge(purge) => observations.purges.push(purge),
                Event::Fault { nodes, .. } => observations.targeted.extend(nodes.iter().map(String::as_str)),
                _ => {}
            }
        }
        observations
    }

    fn find(&self, expect: &Expect) -> Evaluation {
        let (holds, seen, examples) = match expect {
            Expect::Count { bound, of, at, when } => self.counted(*bound, *of, at.as_ref(), *when),
            Expect::Only { of, at, when } => {
                let inside = |node: &str| self.is_at(node, at);
                let outside = self.count(*of, &|node| !inside(node), *when);
                let within = self.count(*of, &inside, *when);
                let seen = format!("{} at others, {} there", outside.count, within.count);
                (outside.count == 0, seen, outside.examples)
            }
            Expect::Converged(time) => self.converged(*time),
            Expect::Origin { most, per } => self.origin(*most, *per),
            Expect::Coverage => {
                let judged = self.seen.judged;
                let seen = format!(
                    "{} counts, {} too small",
                    judged.coverage.counts.len(),
                    judged.coverage.lacks.len()
                );
                (judged.coverage.lacks.is_empty(), seen, judged.coverage.lacks.clone())
            }
        };
        Evaluation { expected: expect.to_string(), holds, seen, examples }
    }

    fn counted(
        &self,
        bound: Bound,
        of: Counted,
        at: Option<&Nodes>,
        when: When,
    ) -> (bool, String, Vec<String>) {
        let spans = self.spans(when);
        let count = self.count(of, &|node| at.is_none_or(|at| self.is_at(node, at)), when);
        let exceeds = |amount: Amount| match amount {
            Amount::Number(number) => (count.count > number, count.count >= number),
            Amount::Percent(percent) => (count.percent() > percent, count.percent() >= percent),
        };
        // An empty period proves nothing, so it fails any bound.
        let is_empty = spans.is_empty() || count.of == 0;
        let holds = match bound {
            Bound::AtMost(amount) => !exceeds(amount).0,
            Bound::AtLeast(amount) => exceeds(amount).1,
        };
        let mut seen = format!("{} of {} ({:.1} %)", count.count, count.of, count.percent_text());
        if spans.is_empty() {
            seen = format!("there was no time{when}");
        } else if count.of == 0 {
            seen.push_str(": there were no requests to count");
        }
        let examples = if matches!(bound, Bound::AtMost(_)) { count.examples } else { Vec::new() };
        (holds && !is_empty, seen, examples)
    }

    fn count(&self, of: Counted, at: &dyn Fn(&str) -> bool, when: When) -> Count {
        let spans = self.spans(when);
        let within = |time: Micros| spans.iter().any(|(from, to)| (*from..*to).contains(&time));
        let mut count = Count::default();
        match of {
            Counted::FailedRequests => {
                for (begun, last) in self.requests() {
                    if within(begun) && at(&last.node) && !self.is_probe(last) {
                        count.take(!is_good(last), || read_text(last));
                    }
                }
            }
            Counted::Errors | Counted::Answers => {
                for read in self.reads.iter().filter(|read| within(read.at_us) && at(&read.node)) {
                    let is_one = match of {
                        Counted::Answers => is_good(read),
                        _ => matches!(&read.outcome, Outcome::Answered { status, .. } if *status >= 400),
                    };
                    count.take(is_one, || read_text(read));
                }
            }
            Counted::Hits | Counted::StaleAnswers => {
                let good =
                    self.reads.iter().filter(|read| within(read.at_us) && at(&read.node) && is_good(read));
                for read in good {
                    let is_one = if of == Counted::Hits { is_hit(read) } else { is_stale(read) };
                    count.take(is_one, || read_text(read));
                }
            }
            Counted::IncompletePurges => {
                for purge in self.purges.iter().filter(|purge| within(purge.at_us) && at(&purge.node)) {
                    if let Ended::Acknowledged { complete, .. } = purge.ended {
                        count.take(!complete, || purge_text(purge));
                    }
                }
            }
            Counted::Purges | Counted::AcknowledgedPurges | Counted::FencedPurges => {
                for attempts in self.keys().values() {
                    let is_asked = |purge: &&&Purge| within(purge.at_us) && at(&purge.node);
                    let counts = |purge: &&&Purge| {
                        let Ended::Acknowledged { fenced, .. } = &purge.ended else { return false };
                        within(purge.done_us) && at(&purge.node) && (of != Counted::FencedPurges || *fenced)
                    };
                    let asked = attempts.iter().find(is_asked);
                    let found = if of == Counted::Purges { asked } else { attempts.iter().find(counts) };
                    if let Some(purge) = found.or(asked) {
                        count.take(found.is_some(), || purge_text(purge));
                    }
                }
            }
        }
        count
    }

    /// All requests: when each began, and its last attempt.
    fn requests(&self) -> impl Iterator<Item = (Micros, &'a Read)> {
        let mut requests: BTreeMap<u64, (Micros, &Read)> = BTreeMap::new();
        for read in &self.reads {
            let (begun, last) = requests.entry(read.wanted).or_insert((read.at_us, read));
            *begun = (*begun).min(read.at_us);
            if read.attempt > last.attempt {
                *last = read;
            }
        }
        requests.into_values()
    }

    /// Whether a failed read was a probe of one specific node. A client would have retried elsewhere.
    fn is_probe(&self, last: &Read) -> bool {
        self.moves && last.attempt == 1 && matches!(last.outcome, Outcome::Failed { .. })
    }

    /// All purges: the attempts at each.
    fn keys(&self) -> BTreeMap<&'a str, Vec<&'a Purge>> {
        let mut keys: BTreeMap<&str, Vec<&Purge>> = BTreeMap::new();
        for purge in &self.purges {
            keys.entry(&purge.key).or_default().push(purge);
        }
        keys
    }

    fn spans(&self, when: When) -> Vec<(Micros, Micros)> {
        match when {
            When::Always => vec![(0, Micros::MAX)],
            When::Between(from, to) => vec![(micros(from), micros(to))],
            When::Before(to) => vec![(0, micros(to))],
            When::After(from) => vec![(micros(from), Micros::MAX)],
            When::While(condition) => condition.spans(self.seen.events),
        }
    }

    fn is_at(&self, node: &str, at: &Nodes) -> bool {
        let pop = node.rsplit_once('-').map_or(node, |(pop, _)| pop);
        let region = self.run.and_then(|run| run.nodes.get(node)).map(String::as_str);
        at.0.split('+').any(|name| match name {
            "all" => true,
            "targeted" => self.targeted.contains(node),
            "others" => !self.targeted.contains(node),
            name => name == node || name == pop || Some(name) == region,
        })
    }

    /// Checks the time from healing until all nodes reported the same versions, or until the final reads began.
    fn converged(&self, time: Duration) -> (bool, String, Vec<String>) {
        let nodes = self.run.map_or(0, |run| run.nodes.len());
        let (mut healed, mut known) = (None, BTreeMap::new());
        let converged = |after_us: Micros, at_last: &str| {
            let after = Duration::from_micros(after_us);
            let seen = format!("{nodes} nodes after {:.1} s{at_last}", after.as_secs_f64());
            (after <= time, seen, Vec::new())
        };
        for event in self.seen.events {
            match (event, healed) {
                (Event::Healed { at_us }, _) => healed = Some(*at_us),
                (Event::Knows { node, at_us, done_us, versions, .. }, Some(healed)) if *at_us >= healed => {
                    known.insert(node.as_str(), versions);
                    if known.len() == nodes && known.values().all(|other| *other == versions) {
                        return converged(done_us - healed, &format!(", {node} at last"));
                    }
                }
                (Event::Read(Read { is_last: true, at_us, .. }), Some(healed)) => {
                    return converged(at_us.saturating_sub(healed), "");
                }
                _ => {}
            }
        }
        if healed.is_none() {
            return (false, "the mesh was never healed".to_owned(), Vec::new());
        }
        let names = self.run.into_iter().flat_map(|run| run.nodes.keys());
        let told = |node: &String| match known.get(node.as_str()) {
            Some(versions) => format!("{node}: {versions:?}"),
            None => format!("{node}: silent"),
        };
        (false, "the nodes never converged".to_owned(), names.map(told).collect())
    }

    /// Checks the origin's request counts, and reports the most requested object.
    fn origin(&self, most: u64, per: Per) -> (bool, String, Vec<String>) {
        let stats = self.seen.stats;
        if per == Per::Run {
            let seen = format!("{} times for {} objects", stats.requests, stats.by_object.len());
            return (stats.requests <= most, seen, Vec::new());
        }
        let regions =
            self.run.map_or(1, |run| run.nodes.values().collect::<BTreeSet<_>>().len()).max(1) as u64;
        let times = |object: &Object| match per {
            Per::ObjectRegionPurge => 1 + self.purges_of(object),
            _ => 1,
        };
        let objects: BTreeSet<&Object> = self.reads.iter().map(|read| &read.object).collect();
        let (mut asked_most, mut examples, mut asked_for) = ((0.0, String::new()), Vec::new(), 0);
        for object in &objects {
            let name = format!("{}/{}/{}", object.host.name(), object.group, object.name);
            let asked = stats.by_object.get(&name).copied().unwrap_or(0);
            let times = times(object);
            asked_for += u64::from(asked > 0);
            let text = || format!("{name}: {asked} times, by {regions} regions, for {times} versions");
            let each = asked as f64 / (regions * times) as f64;
            if each > asked_most.0 {
                asked_most = (each, text());
            }
            if asked > most * regions * times && examples.len() < EXAMPLES_MAX {
                examples.push(text());
            }
        }
        let seen = format!("{} times for {asked_for} objects; most {}", stats.requests, asked_most.1);
        (examples.is_empty() && asked_for > 0, seen, examples)
    }

    /// How often an object may have been purged: a purge whose answer was lost may have been committed in each
    /// region where it was tried.
    fn purges_of(&self, object: &Object) -> u64 {
        let mut purges = 0;
        for attempts in self.keys().values().filter(|attempts| attempts.iter().any(|it| is_about(it, object)))
        {
            let region = |node: &str| self.run.and_then(|run| run.nodes.get(node));
            let sent = attempts.iter().filter(|purge| !matches!(purge.ended, Ended::Refused { .. }));
            purges += sent.map(|purge| region(&purge.node)).collect::<BTreeSet<_>>().len() as u64;
        }
        purges
    }

    fn judged(&self, needs_coverage: bool) -> Evaluation {
        let judged = self.seen.judged;
        let holds = match judged.judgement {
            CheckResult::Passed => true,
            CheckResult::Inconclusive => !needs_coverage,
            CheckResult::Failed => false,
        };
        let reads = self.reads.len();
        let mut seen = format!(
            "{:?}, {} violations in {reads} reads and {} purges",
            judged.judgement,
            judged.violations.len(),
            self.keys().len()
        );
        if !judged.coverage.lacks.is_empty() {
            seen.push_str(&format!("; too little: {}", judged.coverage.lacks.join(", ")));
        }
        let violations = judged.violations.iter().take(EXAMPLES_MAX);
        Evaluation {
            expected: "the checker finds no violation".to_owned(),
            holds: holds && judged.violations.is_empty(),
            seen,
            examples: violations.map(|it| format!("{} at {}: {}", it.rule, at(it.at_us), it.what)).collect(),
        }
    }

    /// Whether the history has each fault of the schedule, and its end.
    fn happened(&self, scenario: &Scenario) -> Evaluation {
        let mut due: Vec<String> = scenario
            .schedule
            .iter()
            .filter_map(
                |(_, step)| if let Step::Fault(fault) = step { Some(fault.to_string()) } else { None },
            )
            .collect();
        let (all, mut examples, mut ended) = (due.len(), Vec::new(), false);
        for event in self.seen.events {
            match event {
                Event::Fault { at_us, fault, error, .. } => {
                    let text = fault.to_string();
                    if let Some(error) = error {
                        examples.push(format!("{} {text}: {error}", at(*at_us)));
                    } else if let Some(place) = due.iter().position(|fault| *fault == text) {
                        due.remove(place);
                    }
                }
                Event::End { .. } => ended = true,
                _ => {}
            }
        }
        let holds = due.is_empty() && examples.is_empty() && ended;
        let mut seen = format!("{} of {all} faults", all - due.len());
        if !ended {
            seen.push_str("; the history has no end");
        }
        examples.extend(due.into_iter().map(|fault| format!("never: {fault}")));
        Evaluation { expected: "every scheduled fault was injected".to_owned(), holds, seen, examples }
    }
}

impl Count {
    /// The percentage never rounds to 0 or 100 unless it is exact.
    fn percent_text(&self) -> f64 {
        let percent = self.percent();
        if self.count == 0 || self.count == self.of { percent } else { percent.clamp(0.1, 99.9) }
    }
}

/// Whether a purge may take this object away; tags and prefixes reach further than their scope.
fn is_about(purge: &Purge, object: &Object) -> bool {
    match (&purge.scope, purge.by) {
        (Scope::Object(host, _, name), By::Tag) => (*host, *name) == (object.host, object.name),
        (Scope::Object(host, group, name), By::Prefix) => {
            (*host, *group) == (object.host, object.group)
                && object.name.to_string().starts_with(&name.to_string())
        }
        (scope, _) => object.is_in(scope),
    }
}

fn micros(time: Duration) -> Micros {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

fn is_good(read: &Read) -> bool {
    matches!(&read.outcome, Outcome::Answered { status: 200 | 206 | 304, damaged: None, .. })
}

/// The members of `Cache-Status` with their parameters.
fn hops(read: &Read) -> impl Iterator<Item = impl Iterator<Item = &str>> {
    let cache = match &read.outcome {
        Outcome::Answered { cache, .. } => cache.as_str(),
        Outcome::Failed { .. } => "",
    };
    cache.split(',').map(|hop| hop.split(';').map(str::trim))
}

fn is_hit(read: &Read) -> bool {
    hops(read).any(|mut hop| hop.any(|parameter| parameter == "hit"))
}

/// Whether any hop reports a negative TTL or a stale response.
fn is_stale(read: &Read) -> bool {
    let is_stale = |parameter: &str| parameter.starts_with("ttl=-") || parameter.starts_with("detail=stale-");
    hops(read).any(|mut hop| hop.any(is_stale))
}

fn at(at_us: Micros) -> String {
    format!("{:.3}s", at_us as f64 / 1e6)
}

fn read_text(read: &Read) -> String {
    let came = match &read.outcome {
        Outcome::Answered { status, version, damaged, cache } => format!(
            "{status}{}{} [{cache}]",
            version.map(|version| format!(", version {version}")).unwrap_or_default(),
            damaged.as_ref().map(|what| format!(", damaged: {what}")).unwrap_or_default()
        ),
        Outcome::Failed { why, .. } => why.clone(),
    };
    format!("{} {} at {}, attempt {}: {came}", at(read.at_us), read.object.url(), read.node, read.attempt)
}

fn purge_text(purge: &Purge) -> String {
    format!("{} {:?} at {}: {:?}", at(purge.at_us), purge.scope, purge.node, purge.ended)
}

impl std::fmt::Display for Evaluation {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mark = if self.holds { "ok   " } else { "FAILS" };
        write!(out, "{mark} {}: {}", self.expected, self.seen)?;
        if !self.holds {
            for example in &self.examples {
                write!(out, "\n        {example}")?;
            }
        }
        Ok(())
    }
}
