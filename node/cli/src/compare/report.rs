//! Counts the results, and groups the differences with a few examples each.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::Serialize;
use starling_base::text::printable;
use starling_commands::{DONE, FAILED, TIMED_OUT, access_logs::Skipped};

use super::{
    announced::Announced,
    differences::{Difference, Kind},
    requests::Replay,
};

/// The servers choose the names of headers. Further ones share a group for each kind.
const GROUPS_MAX: usize = 500;
const EXAMPLES_MAX: usize = 3;
const VALUE_BYTES_MAX: usize = 500;

pub(super) enum Outcome {
    Same {
        is_partial: bool,
    },
    /// It differs only where two responses of the old server do.
    Varies,
    Differs {
        found: Vec<Difference>,
        announced: BTreeSet<Announced>,
    },
    Failed(Difference),
}

#[derive(Default, Serialize)]
pub(super) struct Report {
    /// Whether the comparison came to its end.
    complete: bool,
    pub requests: u64,
    same: u64,
    varying: u64,
    different: u64,
    failed: u64,
    /// The requests with no other differences than announced ones.
    announced: u64,
    /// The part of `same` whose bodies were not read to their end.
    partly_compared: u64,
    groups: Vec<Group>,
    announced_groups: BTreeMap<Announced, AnnouncedGroup>,
    skipped: Vec<Skipped>,
}

#[derive(Serialize)]
struct Group {
    kind: Kind,
    subject: String,
    requests: u64,
    examples: Vec<Example>,
}

#[derive(Serialize)]
struct AnnouncedGroup {
    requests: u64,
    example: String,
}

#[derive(Serialize)]
struct Example {
    request: String,
    old: String,
    new: String,
}

impl Report {
    pub fn add(&mut self, replay: &Replay, outcome: Outcome) {
        self.requests += 1;
        match outcome {
            Outcome::Same { is_partial } => {
                self.same += 1;
                self.partly_compared += u64::from(is_partial);
            }
            Outcome::Varies => self.varying += 1,
            Outcome::Differs { found, announced } => {
                if found.is_empty() {
                    self.announced += 1;
                } else {
                    self.different += 1;
                }
                for kind in announced {
                    let first = || AnnouncedGroup {
                        requests: 0,
                        example: format!("{} {}", replay.method, replay.url),
                    };
                    self.announced_groups.entry(kind).or_insert_with(first).requests += 1;
                }
                found.into_iter().for_each(|one| self.group(replay, one));
            }
            Outcome::Failed(failure) => {
                self.failed += 1;
                self.group(replay, failure);
            }
        }
    }

    /// The gravest kind comes first, and in it the largest group.
    pub fn finish(mut self, complete: bool, skipped: Vec<Skipped>) -> Self {
        self.groups.sort_by_key(|group| (group.kind, std::cmp::Reverse(group.requests)));
        Self { complete, skipped, ..self }
    }

    pub fn summary(&self) -> String {
        let Self { requests, same, varying, different, failed, announced, .. } = self;
        let announced = if *announced > 0 { format!(", {announced} as announced") } else { String::new() };
        format!(
            "{requests} requests compared: {same} same, {varying} varying, {different} different, {failed} failed{announced}"
        )
    }

    pub fn exit_code(&self) -> u8 {
        match (self.groups.is_empty(), self.complete) {
            (true, true) => DONE,
            (true, false) => TIMED_OUT,
            (false, _) => FAILED,
        }
    }

    fn group(&mut self, replay: &Replay, Difference { kind, subject, old, new }: Difference) {
        let cut = |text: &str| text[..text.floor_char_boundary(VALUE_BYTES_MAX)].to_owned();
        let find = |groups: &[Group], subject: &str| {
            groups.iter().position(|one| one.kind == kind && one.subject == subject)
        };
        let has_room = self.groups.len() < GROUPS_MAX || find(&self.groups, &subject).is_some();
        let subject = if has_room { cut(&subject) } else { "others".to_owned() };
        let at = find(&self.groups, &subject).unwrap_or_else(|| {
            self.groups.push(Group { kind, subject, requests: 0, examples: Vec::new() });
            self.groups.len() - 1
        });
        let Group { requests, examples, .. } = &mut self.groups[at];
        *requests += 1;
        let example =
            Example { request: format!("{} {}", replay.method, replay.url), old: cut(&old), new: cut(&new) };
        // An example with other values takes the place of one that repeats the first.
        let is_like = |a: &Example, b: &Example| a.old == b.old && a.new == b.new;
        if examples.len() < EXAMPLES_MAX {
            examples.push(example);
        } else if !examples.iter().any(|known| is_like(known, &example))
            && let Some(repeat) = (1..EXAMPLES_MAX)
                .find(|at| examples[..*at].iter().any(|known| is_like(known, &examples[*at])))
        {
            examples[repeat] = example;
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Group { kind, subject, requests, examples } in &self.groups {
            let subject = printable(subject);
            let title = match kind {
                Kind::Failure => format!("no response from {subject}"),
                Kind::Status => format!("status {subject}"),
                Kind::Body => format!("another body ({subject})"),
                Kind::MissingHeader => format!("the node lacks the header {subject}"),
                Kind::ChangedHeader => format!("the node changes the header {subject}"),
                Kind::AddedHeader => format!("the node adds the header {subject}"),
            };
            writeln!(f, "{requests} x {title}")?;
            for Example { request, old, new } in examples {
                writeln!(f, "  {}", printable(request))?;
                for (side, value) in
                    [("old", old), ("new", new)].into_iter().filter(|(_, value)| !value.is_empty())
                {
                    writeln!(f, "    {side}: {}", printable(value))?;
                }
            }
            writeln!(f)?;
        }
        if !self.announced_groups.is_empty() {
            writeln!(f, "announced differences, which fail only with --strict:")?;
            for (kind, AnnouncedGroup { requests, example }) in &self.announced_groups {
                writeln!(f, "  {requests} x {}, as for {}", kind.title(), printable(example))?;
            }
            writeln!(f)?;
        }
        self.skipped.iter().try_for_each(|one| writeln!(f, "{one}"))?;
        if self.partly_compared > 0 {
            writeln!(
                f,
                "{} bodies are streams or longer than --body-max, and were compared in part",
                self.partly_compared
            )?;
        }
        write!(f, "{}{}", self.summary(), if self.complete { "" } else { "; stopped before the end" })
    }
}
