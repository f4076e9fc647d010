//! The rule for a mesh that lacks one machine.

use std::collections::BTreeSet;

use crate::{
    chaos::{
        checker::{
            Coverage, Index, coverage::is_served, excuses::NOTICE_US, findings::Findings, knowledge::Span,
        },
        history::{Ended, Event, Fact, Found, Kind, Micros, Outcome},
    },
    faults::{Action, DiskState, Fault},
};

/// Fewer members have no majority without one.
pub(super) const MEMBERS_MIN: usize = 3;

/// **P15.** While at most one member is away, every read at the other nodes works, and hits stay hits. With three members, or
/// with none away, so does every purge, push and change.
///
/// The rule applies from the first `settle` on. A node is away from the start of its fault to the end of the next `settle`.
/// Nothing is demanded for [`NOTICE_US`] after a fault that the node could not announce. A stop by SIGTERM has no such allowance.
pub fn one_away(events: &[Event], index: &Index<'_>, findings: &mut Findings, coverage: &mut Coverage) {
    let (absences, members) = (Absences::of(events), index.names());
    if absences.is_never_whole {
        return;
    }
    let (mut checked, mut while_away) = (0, 0);
    let calls = events.iter().filter(|event| !has_lost_its_version(event, index)).filter_map(Call::of);
    for Call { node, span, is_change, failure } in calls {
        let mut away = absences.during(span);
        let is_excused = away.contains(node) || absences.excused.iter().any(|excused| excused.meets(span));
        away.retain(|name| members.contains(name));
        if is_excused || away.len() > usize::from(!is_change || members.len() >= MEMBERS_MIN) {
            continue;
        }
        checked += 1;
        while_away += away.len() as u64;
        if let Some(failure) = failure {
            let away = away.first().unwrap_or(&"no member");
            findings.add("P15", span.from_us, || format!("at {node}, with {away} away: {failure}"));
        }
    }
    coverage
        .counts
        .extend([("calls_checked".to_owned(), checked), ("calls_with_one_away".to_owned(), while_away)]);
}

/// Whether a body broke off whose object was cached in part and has changed since. No node can complete such a response.
fn has_lost_its_version(event: &Event, index: &Index<'_>) -> bool {
    let Event::Read(read) = event else { return false };
    let latest = index.content_versions.may_have(&read.object, read.done_us);
    let mut ranges = index.reads().filter(|other| {
        other.object == read.object && matches!(other.kind, Kind::Range(..)) && other.at_us <= read.done_us
    });
    matches!(read.outcome, Outcome::Failed { is_unanswered: false, .. })
        && ranges.any(|range| super::shown(range).is_some_and(|version| version < latest))
}

struct Absences<'a> {
    is_never_whole: bool,
    away: Vec<(&'a str, Span)>,
    /// Nothing is demanded in these periods.
    excused: Vec<Span>,
}

impl<'a> Absences<'a> {
    fn of(events: &'a [Event]) -> Self {
        let from = |from_us| Span { from_us, to_us: Micros::MAX };
        let mut all = Self { is_never_whole: true, away: Vec::new(), excused: vec![from(0)] };
        let mut notice_us = NOTICE_US;
        for event in events {
            if let Event::Observed { fact: Fact::FailsOverLaterByMs(ms), .. } = event {
                notice_us = NOTICE_US + ms * 1_000;
            }
            if let Event::Observed { at_us, fact: Fact::GivesUpRegion, .. } = event {
                // Its nodes leave their group at once, so more than one is away.
                all.excused.push(from(*at_us));
            }
            let Event::Fault { at_us, done_us, fault, nodes, error } = event else { continue };
            let (gone, is_announced) = match fault {
                Fault::Settle if error.is_none() => {
                    all.is_never_whole = false;
                    let spans = all.away.iter_mut().map(|(_, span)| span).chain(&mut all.excused);
                    spans.for_each(|span| span.to_us = span.to_us.min(*done_us));
                    continue;
                }
                Fault::Settle
                | Fault::Start(_)
                | Fault::Resume(_)
                | Fault::Thaw(_)
                | Fault::Heal
                | Fault::Disk(_, DiskState::Healthy)
                | Fault::Fleet(Action::Backup | Action::Restore, _) => continue,
                // It has failed, or it concerns links or the origin.
                _ if nodes.is_empty() => {
                    all.excused.push(from(*at_us));
                    continue;
                }
                Fault::Cut { from, .. } if from.0 == nodes[0] => (&nodes[..1], false),
                Fault::Fleet(action, _) => (&nodes[..], *action != Action::Firewall),
                Fault::Stop(_)
                | Fault::Restart(_)
                | Fault::HandOver(_)
                | Fault::Roll(_)
                | Fault::Retire(_) => (&nodes[..], true),
                _ => (&nodes[..], false),
            };
            all.away.extend(gone.iter().map(|node| (node.as_str(), from(*at_us))));
            if !is_announced {
                all.excused.push(Span { from_us: *at_us, to_us: done_us + notice_us });
            }
        }
        all
    }

    fn during(&self, span: Span) -> BTreeSet<&'a str> {
        self.away.iter().filter(|(_, away)| away.meets(span)).map(|(node, _)| *node).collect()
    }
}

/// Anything that a client asked of a node.
struct Call<'a> {
    node: &'a str,
    span: Span,
    is_change: bool,
    failure: Option<String>,
}

impl<'a> Call<'a> {
    fn of(event: &'a Event) -> Option<Self> {
        let (node, from_us, to_us, failure) = match event {
            Event::Read(read) => {
                let failure =
                    (!is_served(read)).then(|| format!("{}: {:?}", read.object.url(), read.outcome));
                (&read.node, read.at_us, read.done_us, failure)
            }
            Event::PushRead(read) => {
                let failure = matches!(read.found, Found::Failed(_))
                    .then(|| format!("{}: {:?}", read.path, read.found));
                (&read.node, read.at_us, read.done_us, failure)
            }
            Event::Lookup(read) => (
                &read.node,
                read.at_us,
                read.done_us,
                read.error.as_ref().map(|why| format!("{}: {why}", read.what)),
            ),
            Event::Purge(purge) => {
                let has_failed = !matches!(purge.ended, Ended::Acknowledged { .. });
                (
                    &purge.node,
                    purge.at_us,
                    purge.done_us,
                    has_failed.then(|| format!("a purge: {:?}", purge.ended)),
                )
            }
            Event::Push(push) => (
                &push.node,
                push.at_us,
                push.done_us,
                push.error.as_ref().map(|why| format!("a push: {why}")),
            ),
            Event::Record(change) => {
                let error = change.error.as_ref().filter(|_| !change.is_conflict);
                (
                    &change.node,
                    change.at_us,
                    change.done_us,
                    error.map(|why| format!("{}: {why}", change.name)),
                )
            }
            _ => return None,
        };
        let is_change = matches!(event, Event::Purge(_) | Event::Push(_) | Event::Record(_));
        Some(Self { node, span: Span { from_us, to_us }, is_change, failure })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::{
        checker::judge,
        history::{Lookup, RecordChange},
    };

    /// The faults are 100 s apart. One read and one change fail at `a`, this many seconds after the last.
    fn violations(members: &str, faults: &str, after_s: u64) -> usize {
        let known = |node: char| Event::Knows {
            node: node.into(),
            at_us: 0,
            done_us: 0,
            versions: [].into(),
            caught_up: true,
        };
        let (mut events, mut at_us) = (Vec::from_iter(members.chars().map(known)), 0);
        for text in faults.split(", ") {
            at_us += 100_000_000;
            let fault: Fault = text.parse().unwrap();
            let nodes = fault.nodes().iter().map(|nodes| nodes.0.clone()).collect();
            events.push(Event::Fault { at_us, done_us: at_us, fault, nodes, error: None });
        }
        let (node, at_us, error) = ("a".to_owned(), at_us + after_s * 1_000_000, Some("503".to_owned()));
        let change = RecordChange {
            node: node.clone(),
            at_us,
            done_us: at_us,
            error: error.clone(),
            ..RecordChange::default()
        };
        events.push(Event::Record(change));
        events.push(Event::Lookup(Lookup { node, what: String::new(), at_us, done_us: at_us, error }));
        judge(&events).violations.len()
    }

    #[test]
    fn a_failure_counts_at_a_sound_node_while_at_most_one_member_is_away() {
        for (members, faults, after_s, expected) in [
            ("abc", "stop b", 1, 0),
            ("abc", "settle, stop b", 1, 2),
            ("ab", "settle, stop b", 1, 1),
            ("ab", "settle, leave x, leave y", 1, 2),
            ("abc", "settle, kill b", 1, 0),
            ("abc", "settle, kill b", 11, 2),
            ("abc", "settle, cut b from a one-way", 11, 2),
            ("abc", "settle, stop b, stop c", 1, 0),
            ("abc", "settle, stop a, start a", 1, 0),
            ("abc", "settle, stop a, start a, settle", 1, 2),
            ("abc", "settle, origin dead", 11, 0),
        ] {
            assert_eq!(violations(members, faults, after_s), expected, "{members}: {faults}");
        }
    }
}
