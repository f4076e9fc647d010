//! The rules for what must outlive machines.

use std::collections::BTreeMap;

use crate::chaos::{
    checker::{Coverage, findings::Findings},
    history::{Event, RecordChange, kind_of},
    run::ItemKind,
};

/// **P9 and P14.** After time to recover, a node has each item whose creation was acknowledged, in working order, and none whose
/// deletion was, unless it reports a conflict. An item whose last change has an unknown outcome may be there or not. The rule is
/// P9 for whole services, tokens and certificates.
///
/// A correct mesh cannot break this. Each item is created once, and deleted at most once, by a node that listed it. A node is taken
/// away only when another has all of its records.
pub fn outlived(events: &[Event], findings: &mut Findings, coverage: &mut Coverage) {
    let changes: Vec<&RecordChange> = events
        .iter()
        .filter_map(|event| match event {
            Event::Record(change) => Some(change),
            _ => None,
        })
        .collect();
    let mut checked: BTreeMap<&str, u64> = changes.iter().map(|change| (kind_of(&change.name), 0)).collect();
    for event in events {
        let Event::Records(listing) = event else { continue };
        let begun = changes.iter().filter(|change| change.at_us <= listing.at_us);
        let last: BTreeMap<_, _> = begun.map(|change| (&change.name, change)).collect();
        for change in
            last.values().filter(|change| change.error.is_none() && change.done_us <= listing.since_us)
        {
            let kind = kind_of(&change.name);
            *checked.entry(kind).or_default() += 1;
            let Some(defect) = listing.defect(&change.name, change.is_deleted) else { continue };
            let rule = if ItemKind::BASIC.iter().any(|basic| basic.name() == kind) { "P9" } else { "P14" };
            let did = if change.is_deleted { "deleted" } else { "created" };
            findings.add(rule, listing.at_us, || {
                format!(
                    "{} {defect}, which {} {did} at {}",
                    listing.node,
                    change.node,
                    super::seconds(change.at_us)
                )
            });
        }
    }
    for (kind, count) in checked {
        *coverage.counts.entry("records_checked".to_owned()).or_default() += count;
        coverage
            .lacks
            .extend((count == 0).then(|| format!("no acknowledged item of the kind {kind} was looked up")));
    }
}

/// **Procedure.** What an operator does by the manual finishes, and the mesh is whole afterwards.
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
    use crate::chaos::{checker::judge, history::Listing};

    #[test]
    fn a_lost_a_returned_and_a_broken_item_are_found_unless_that_was_unknown_or_reported() {
        let name = || "host-1".to_owned();
        let created = || RecordChange { name: name(), at_us: 1, done_us: 2, ..RecordChange::default() };
        let deleted = |at_us, done_us| RecordChange { is_deleted: true, at_us, done_us, ..created() };
        let without = || Listing { since_us: 10, at_us: 20, ..Listing::default() };
        let with = || Listing { names: [name()].into(), ..without() };
        for (changes, listing, expected) in [
            (vec![created()], with(), ""),
            (vec![created()], without(), "P14"),
            (vec![RecordChange { name: "token-1".into(), ..created() }], without(), "P9"),
            (vec![created()], Listing { broken: [(name(), "503".into())].into(), ..with() }, "P14"),
            (vec![created()], Listing { conflicts: vec!["host".into()], ..without() }, ""),
            (vec![created(), deleted(3, 4)], without(), ""),
            (vec![created(), deleted(3, 4)], with(), "P14"),
            (vec![created(), RecordChange { error: Some("?".into()), ..deleted(3, 4) }], with(), ""),
            (vec![created(), deleted(9, 11)], with(), ""),
            (vec![created(), deleted(19, 21)], without(), ""),
            (vec![created(), deleted(21, 22)], without(), "P14"),
        ] {
            let events =
                Vec::from_iter(changes.into_iter().map(Event::Record).chain([Event::Records(listing)]));
            let rules: String = judge(&events).violations.into_iter().map(|found| found.rule).collect();
            assert_eq!(rules, expected, "{events:?}");
        }
    }
}
