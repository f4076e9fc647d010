//! The rules for pushed content.
//!
//! One publisher makes releases 1, 2, 3... one after the other. A release whose outcome it never learnt may take effect
//! at any later time, so no rule holds such a release against a node.

use std::collections::{BTreeMap, BTreeSet};

use super::seconds;
use crate::chaos::{
    checker::{Coverage, findings::Findings},
    history::{Event, Found, Micros, Push, PushRead, Pushed, RELEASE_FILES},
};

/// A run with pushes is inconclusive with fewer acknowledged ones.
const ACKNOWLEDGED_MIN: usize = 4;

#[derive(Default)]
struct Pushes<'a> {
    acknowledged: BTreeSet<Pushed>,
    /// By node: when a receipt said that it has a release. Version 0 stands for an old disk, which forgets them.
    applied: BTreeMap<&'a str, BTreeMap<Micros, u64>>,
    old_disks: BTreeMap<&'a str, Vec<(Micros, Micros)>>,
}

/// Applies the rules `durable` and `atomic`.
pub fn pushed(events: &[Event], findings: &mut Findings, coverage: &mut Coverage) {
    let pushes = Pushes::new(events);
    let mut count = |name: &str| *coverage.counts.entry(name.to_owned()).or_default() += 1;
    let mut final_release = None;
    for event in events {
        match event {
            Event::Push(Push { error: None, .. }) => count("pushes_acknowledged"),
            Event::Push(_) => count("pushes_failed"),
            Event::PushRead(read) => {
                count(if matches!(read.found, Found::Intact(_)) {
                    "push_reads"
                } else {
                    "push_reads_failed"
                });
                if let Some((rule, why)) = pushes.judge(read, &mut final_release) {
                    let PushRead { node, path, at_us, found, .. } = read;
                    findings.add(rule, *at_us, || format!("{node} answers {path} with {found:?}: {why}"));
                }
            }
            Event::PushListing { node, at_us, releases } => {
                count("push_listings");
                let is_whole =
                    releases.len() == RELEASE_FILES && releases.iter().all(|one| *one == releases[0]);
                if !releases.is_empty() && !is_whole {
                    findings
                        .add("atomic", *at_us, || format!("{node} lists files of the releases {releases:?}"));
                }
            }
            _ => {}
        }
    }
    let acknowledged = pushes.acknowledged.len();
    if acknowledged < ACKNOWLEDGED_MIN && events.iter().any(|event| matches!(event, Event::Push(_))) {
        coverage.lacks.push(format!("pushes_acknowledged: {acknowledged} of at least {ACKNOWLEDGED_MIN}"));
    }
}

impl<'a> Pushes<'a> {
    fn new(events: &'a [Event]) -> Self {
        let mut pushes = Self::default();
        for event in events {
            if let Event::Fault { fault, nodes, at_us, done_us, .. } = event
                && fault.loses_data()
            {
                for node in nodes {
                    pushes.applied.entry(node).or_default().insert(*at_us, 0);
                    pushes.old_disks.entry(node).or_default().push((*at_us, *done_us));
                }
            }
        }
        for event in events {
            let Event::Push(push @ Push { error: None, .. }) = event else { continue };
            pushes.acknowledged.insert(push.what);
            let Pushed::Release(version) = push.what else { continue };
            for node in &push.applied {
                let mut old_disks = pushes.old_disks.get(node.as_str()).into_iter().flatten();
                if !old_disks.any(|(from, to)| *from <= push.done_us && push.at_us <= *to) {
                    pushes.applied.entry(node).or_default().insert(push.done_us, version);
                }
            }
        }
        pushes
    }

    /// The rule that a read breaks, and why. `final_release` is the first release that was read after healing.
    fn judge(&self, read: &PushRead, final_release: &mut Option<u64>) -> Option<(&'static str, String)> {
        let version = match read.found {
            Found::Damaged => return Some(("durable", "nobody pushed these bytes".to_owned())),
            Found::Absent | Found::Failed(_) if read.is_last => {
                return Some(("durable", "it was acknowledged, and all faults are healed".to_owned()));
            }
            Found::Failed(_) | Found::Intact(Pushed::File(_)) => return None,
            Found::Absent => 0,
            Found::Intact(Pushed::Release(version)) => version,
        };
        let is_ordered = version == 0 || self.acknowledged.contains(&Pushed::Release(version));
        if read.is_last {
            let later = self.acknowledged.range(Pushed::Release(version + 1)..).next_back();
            if let Some(later) = later.filter(|_| is_ordered) {
                return Some(("durable", format!("{later:?} was acknowledged")));
            }
            let first = *final_release.get_or_insert(version);
            return (first != version).then(|| ("atomic", format!("other answers are of release {first}")));
        }
        let applied = self.applied.get(read.node.as_str())?;
        let (since_us, known) = applied.range(..=read.at_us).next_back()?;
        (is_ordered && version < *known)
            .then(|| ("atomic", format!("it had release {known} at {}", seconds(*since_us))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::Fault;
    use crate::{chaos::checker::judge, faults::Nodes};

    fn release(version: u64, error: Option<&str>) -> Event {
        Event::Push(Push {
            node: "a".into(),
            what: Pushed::Release(version),
            at_us: version * 10,
            done_us: version * 10 + 5,
            applied: vec!["a".into()],
            error: error.map(str::to_owned),
        })
    }

    fn read(node: &str, at_us: Micros, found: Found) -> Event {
        Event::PushRead(PushRead {
            node: node.into(),
            path: "0".into(),
            at_us,
            done_us: at_us,
            is_last: at_us >= 100,
            found,
        })
    }

    #[test]
    fn lost_bytes_and_half_releases_are_found_and_nothing_else() {
        let of = |version| Found::Intact(Pushed::Release(version));
        let listing =
            |releases: &[u64]| Event::PushListing { node: "a".into(), at_us: 50, releases: releases.into() };
        let fault = Fault::OldDisk(Nodes("a".into()));
        let old_disk = Event::Fault { at_us: 40, done_us: 41, fault, nodes: vec!["a".into()], error: None };
        for (seen, rules) in [
            (vec![read("a", 34, of(1)), read("b", 50, of(1)), read("a", 100, of(3)), listing(&[3; 4])], ""),
            (
                vec![read("a", 50, Found::Failed("503".into())), read("a", 60, of(2)), read("a", 100, of(2))],
                "",
            ),
            (vec![old_disk, read("a", 50, of(1))], ""),
            (vec![read("a", 35, of(1))], "atomic"),
            (vec![read("a", 35, Found::Absent)], "atomic"),
            (vec![read("a", 100, of(3)), read("b", 100, of(2))], "atomic"),
            (vec![listing(&[3, 3, 1, 1])], "atomic"),
            (vec![listing(&[3, 3, 3])], "atomic"),
            (vec![read("b", 100, of(1))], "durable"),
            (vec![read("b", 100, Found::Absent)], "durable"),
            (vec![read("b", 50, Found::Damaged)], "durable"),
        ] {
            let pushes = [release(1, None), release(2, Some("timed out")), release(3, None)];
            let violations = judge(&[&pushes[..], &seen].concat()).violations;
            assert_eq!(violations.into_iter().map(|found| found.rule).collect::<String>(), rules, "{seen:?}");
        }
    }
}
