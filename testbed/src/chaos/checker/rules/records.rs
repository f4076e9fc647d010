//! The rules for what must outlive machines.

use std::collections::BTreeMap;

use crate::chaos::{
    checker::{Coverage, findings::Findings},
    history::{Event, RecordChange},
};

/// **P9.** After healing, every node lists each service, token and certificate whose creation was acknowledged, and none whose
/// deletion was. A name whose last change has an unknown outcome may be listed or not.
///
/// A correct mesh cannot break this, because a node is taken away only when another has all of its records.
pub fn outlived(events: &[Event], findings: &mut Findings, coverage: &mut Coverage) {
    let mut last: BTreeMap<&str, &RecordChange> = BTreeMap::new();
    let (mut changes, mut checked) = (0, 0);
    for event in events {
        match event {
            Event::Record(change) => {
                changes += 1;
                last.insert(&change.name, change);
            }
            Event::Records { node, at_us, names } => {
                for change in last.values().filter(|change| change.error.is_none()) {
                    checked += 1;
                    if names.contains(&change.name) == change.is_deleted {
                        let (name, by) = (&change.name, &change.node);
                        let (has, did) =
                            if change.is_deleted { ("has", "deleted") } else { ("lacks", "created") };
                        findings.add("P9", *at_us, || format!("{node} {has} {name}, which {by} {did}"));
                    }
                }
            }
            _ => {}
        }
    }
    if changes > 0 {
        coverage.counts.insert("records_checked".to_owned(), checked);
        coverage.lacks.extend((checked == 0).then(|| "no acknowledged record was looked up".to_owned()));
    }
}

/// **Procedure.** A restart, replacement or retirement that follows the manual finishes.
pub fn procedures_finish(events: &[Event], findings: &mut Findings) {
    for event in events {
        if let Event::Fault { fault, error: Some(error), done_us, .. } = event
            && fault.is_procedure()
        {
            findings.add("procedure", *done_us, || error.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_record_and_a_returned_one_are_found_unless_the_outcome_was_unknown() {
        let violations = |is_deleted, error: Option<&str>, is_listed: bool| {
            let (node, name) = ("a".to_owned(), "token-1".to_owned());
            let names = is_listed.then(|| name.clone()).into_iter().collect();
            let change =
                RecordChange { node: node.clone(), name, is_deleted, error: error.map(str::to_owned) };
            let mut findings = Findings::default();
            outlived(
                &[Event::Record(change), Event::Records { node, at_us: 1, names }],
                &mut findings,
                &mut Coverage::default(),
            );
            findings.into_sorted(&mut BTreeMap::new()).len()
        };
        assert_eq!([violations(false, None, false), violations(true, None, true)], [1, 1]);
        assert_eq!(
            [violations(false, None, true), violations(true, None, false), violations(true, Some("?"), true)],
            [0; 3]
        );
    }
}
