//! Lists the recorded requests that the origin has accepted, and that a blocking service would refuse.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use starling_api::waf::Refused;

use super::{
    clients::{Clients, client},
    paths,
    places::without_indices,
};
use crate::{Event, Exemptions, Observed, event::is_accepted};

/// Judges the requests of one service. Ordinary use comes first, and then the most frequent.
pub fn refused(observed: &Observed, exemptions: &Exemptions) -> Vec<Refused> {
    of_events(observed.events.iter(), &Clients::of(observed), exemptions)
}

pub(super) fn of_events<'a>(
    events: impl Iterator<Item = &'a Event>,
    clients: &Clients<'_>,
    exemptions: &Exemptions,
) -> Vec<Refused> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for event in events.filter(|event| is_accepted(event) && !exemptions.frees(event)) {
        let path = paths::shortened(&event.path, paths::fixed_segments(event));
        groups.entry((&event.method, path, clients.objection(event))).or_default().push(event);
    }

    let mut all = Vec::new();
    for ((method, path, objection), events) in groups {
        let matches = Vec::from_iter(events.iter().flat_map(|event| exemptions.remaining(event)));
        all.push(Refused {
            service: events[0].service.clone(),
            method: method.clone(),
            path,
            rules: matches.iter().map(|found| found.rule).collect(),
            variables: matches.iter().map(|found| without_indices(&found.variable)).collect(),
            requests: events.len(),
            clients: BTreeSet::from_iter(events.iter().map(|event| client(event))).len(),
            objection: objection.map(str::to_owned),
        });
    }
    sort(&mut all);
    all
}

pub(super) fn sort(all: &mut [Refused]) {
    all.sort_by_key(|one| (one.objection.is_some(), Reverse(one.requests)));
}
