//! Rules of the regions' logs.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use crate::chaos::{
    checker::{
        Coverage, Index,
        findings::Findings,
        index::{Committed, Node},
        knowledge::{Evidence, Id, Position, Source, Span},
    },
    history::Ended,
};

use super::{demands::describe, seconds};

/// **Recorded.** Ids parse as `REGION/EPOCH/INDEX` and versions as `EPOCH/INDEX`. Otherwise all other rules would pass
/// vacuously.
pub fn recorded(index: &Index<'_>, findings: &mut Findings) {
    for (at_us, what) in &index.unreadable {
        findings.add("recorded", *at_us, || what.clone());
    }
}

/// **One key, one purge.** All acknowledgements of a key in one epoch of one region name one id, and no id has two
/// keys.
///
/// A correct mesh cannot break this, because the leader looks a key up before it writes. Regions and epochs do not
/// share keys, so a retry may be committed in two logs. That is harmless and only counted.
pub fn one_purge(index: &Index<'_>, findings: &mut Findings, coverage: &mut Coverage) {
    let mut by_key: HashMap<(&str, &str, u64), (u64, u64)> = HashMap::new();
    let mut by_id: HashMap<Id<'_>, &str> = HashMap::new();
    let mut logs: HashMap<&str, BTreeSet<(&str, u64)>> = HashMap::new();
    for purge in &index.attempts {
        let Ended::Acknowledged { id, .. } = &purge.ended else { continue };
        let Some(id) = Id::parse(id) else { continue };
        let Position { epoch, index } = id.place;
        logs.entry(&purge.key).or_default().insert((id.region, epoch));
        let (first, at_us) = *by_key.entry((&purge.key, id.region, epoch)).or_insert((index, purge.done_us));
        if first != index {
            findings.add("one-purge", purge.done_us, || {
                let (region, key, node) = (id.region, &purge.key, &purge.node);
                let first = Id { region, place: Position { epoch, index: first } };
                let at = seconds(at_us);
                format!("key {key} is {id} at {node} by {}, but was {first} at {at}", seconds(purge.done_us))
            });
        }
        let key = *by_id.entry(id).or_insert(&purge.key);
        if key != purge.key {
            findings.add("one-purge", purge.done_us, || {
                format!("{id} is said to be of key {} by {}, but was of key {key}", purge.key, purge.node)
            });
        }
    }
    let twice = logs.values().filter(|logs| logs.len() > 1).count();
    coverage.counts.insert("keys_in_several_logs".to_owned(), twice as u64);
}

/// **Order.** A node never reports a lower version of a region than it was known to have before the request. A missing
/// region counts as lower.
///
/// A correct mesh cannot break this, because a node syncs its position before it reports it. Concurrent responses are
/// not compared. An old disk voids earlier evidence, as does a stop with unwritten entries. After a power cut, only the
/// last acknowledged purge that the node had is demanded.
pub fn in_order(index: &Index<'_>, findings: &mut Findings) {
    for (name, node) in &index.nodes {
        let acknowledged = |known: Position, region: &str, until_us: u64| {
            let first = Id { region, place: Position { epoch: known.epoch, index: 0 } };
            let last = Id { region, place: known };
            let purges = index.committed.range(first..=last).rev();
            let mut kept = purges.filter(|(_, purge)| purge.purge.done_us <= until_us);
            kept.next().map(|(id, _)| id.place)
        };
        let mut known: BTreeMap<&str, Evidence<'_>> = BTreeMap::new();
        let (mut generation, mut evidence, mut cuts) =
            (0, node.evidence.iter().peekable(), node.power_cuts.iter().peekable());
        for reported in &node.reported {
            let Some(generations) = node.generations.of(reported.span) else { continue };
            // Power cuts and evidence are merged in time order. A power cut weakens the evidence before it.
            loop {
                let cut = cuts.peek().filter(|cut| cut.from_us <= reported.span.from_us);
                let next = evidence.peek().filter(|next| next.span.to_us <= reported.span.from_us);
                match (cut, next) {
                    (Some(cut), next) if next.is_none_or(|next| cut.from_us <= next.span.to_us) => {
                        let cut = **cut;
                        cuts.next();
                        known = after_cut(&known, |place, region| acknowledged(place, region, cut.from_us));
                    }
                    (_, Some(_)) => {
                        let Some(next) = evidence.next() else { break };
                        let Some(generations) = node.generations.of(next.span) else { continue };
                        if generations > generation {
                            (generation, known) = (generations, BTreeMap::new());
                        }
                        let lost = cut_in(node, next.span).map(|cut| cut.from_us);
                        let kept =
                            lost.map_or(Some(next.place), |at| acknowledged(next.place, next.region, at));
                        let Some(place) = kept else { continue };
                        if known.get(next.region).is_none_or(|stands| stands.place < place) {
                            known.insert(next.region, Evidence { place, ..*next });
                        }
                    }
                    (_, None) => break,
                }
            }
            if generations > generation {
                (generation, known) = (generations, BTreeMap::new());
            }
            let during = cut_in(node, reported.span);
            for (region, before) in &known {
                let least = match during {
                    Some(cut) => acknowledged(before.place, region, cut.from_us),
                    None => Some(before.place),
                };
                let now =
                    reported.versions.iter().find(|(named, _)| named == region).map(|(_, place)| *place);
                if least.is_some_and(|least| now.is_none_or(|now| now < least)) {
                    findings.add("order", reported.span.from_us, || {
                        stepped_back(name, region, before, now, reported.span)
                    });
                }
            }
        }
    }
}

/// The evidence that survives a power cut.
fn after_cut<'a>(
    known: &BTreeMap<&'a str, Evidence<'a>>,
    acknowledged: impl Fn(Position, &str) -> Option<Position>,
) -> BTreeMap<&'a str, Evidence<'a>> {
    let kept = |(region, before): (&&'a str, &Evidence<'a>)| {
        Some((*region, Evidence { place: acknowledged(before.place, region)?, ..*before }))
    };
    known.iter().filter_map(kept).collect()
}

/// A power cut that overlaps the span.
fn cut_in(node: &Node<'_>, span: Span) -> Option<Span> {
    node.power_cuts.iter().copied().find(|cut| cut.meets(span))
}

fn stepped_back(
    name: &str,
    region: &str,
    before: &Evidence<'_>,
    now: Option<Position>,
    span: Span,
) -> String {
    let source = match before.source {
        Source::Reported => "it had told".to_owned(),
        Source::Listed(by) => format!("the receipt of {} had said", by.key),
    };
    let now = now.map_or("nothing".to_owned(), |now| now.to_string());
    format!(
        "{name} told {now} for {region} between {} and {}, but {source} {} by {}",
        seconds(span.from_us),
        seconds(span.to_us),
        before.place,
        seconds(before.span.to_us)
    )
}

/// **Converged** (`level`). After healing, all nodes reach the same log positions within the settle time. A run records a timeout
/// as a failed `heal`.
///
/// A correct mesh cannot break this, because nodes compare their logs every second.
pub fn converged(index: &Index<'_>, findings: &mut Findings) {
    for (at_us, why) in &index.unconverged {
        findings.add("level", *at_us, || why.lines().map(str::trim).collect::<Vec<_>>().join("; "));
    }
}

/// **Logged.** After healing, every node has every acknowledged purge, with the same selectors.
///
/// A correct mesh cannot break this, because an acknowledged purge survives every fault of the testbed. A purge from an
/// earlier epoch, or one that was never looked up, counts as missing coverage. A wrong date expires entries
/// early, and then only the rules for content apply (P10).
pub fn logged(index: &Index<'_>, findings: &mut Findings, coverage: &mut Coverage) {
    let names = index.names();
    let epochs: HashMap<&str, BTreeMap<&str, u64>> = names
        .iter()
        .filter_map(|name| {
            let reported = index.nodes.get(name)?.reported.last()?;
            Some((*name, reported.versions.iter().map(|(region, place)| (*region, place.epoch)).collect()))
        })
        .collect();
    let (mut found, mut named_at, mut unasked, mut elsewhere) = (0, 0, 0, 0);
    let at_us = index.healed_us.unwrap_or_else(|| index.over_us());
    for purge in index.committed.values() {
        let Committed { id, purge: attempt, .. } = purge;
        let Ended::Acknowledged { id: text, .. } = &attempt.ended else { continue };
        let mut selectors: Option<(&str, Vec<&str>)> = None;
        for name in &names {
            let Some((status, named)) = index.logged.get(&(text.as_str(), *name)) else {
                unasked += 1;
                continue;
            };
            if *status == 404 && index.has_wrong_date {
                continue;
            }
            if *status != 200 {
                let stands = epochs.get(name).and_then(|epochs| epochs.get(id.region));
                if stands.is_some_and(|epoch| *epoch != id.place.epoch) {
                    elsewhere += 1;
                    continue;
                }
                findings.add("logged", at_us, || format!("{name} answers {status} for {}", describe(purge)));
                continue;
            }
            found += 1;
            if named.is_empty() {
                continue;
            }
            named_at += 1;
            let mut named: Vec<&str> = named.iter().map(String::as_str).collect();
            named.sort_unstable();
            match &selectors {
                None => selectors = Some((name, named)),
                Some((first, other)) if *other != named => findings.add("logged", at_us, || {
                    let purge = describe(purge);
                    format!("{purge} names {named:?} at {name}, but {other:?} at {first}")
                }),
                Some(_) => {}
            }
        }
    }
    coverage.counts.insert("logged_found".to_owned(), found);
    // Receipts without selectors cannot be compared.
    coverage.counts.insert("logged_with_selectors".to_owned(), named_at);
    coverage.counts.insert("logged_unasked".to_owned(), unasked);
    coverage.counts.insert("logged_in_another_epoch".to_owned(), elsewhere);
}
