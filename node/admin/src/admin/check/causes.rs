//! Makes the outcomes that have one cause equal, so that they become one result.

use std::collections::{BTreeMap, BTreeSet};

use super::{outcome::Outcome, survey::Seen};
use crate::admin::ServiceViews;

pub(super) fn unify(all: &mut [Seen], services: &ServiceViews) {
    let service_of = |seen: &Seen| services.for_host(&seen.page.host).map(|service| service.name.as_str());
    let mut by_service = BTreeMap::<_, BTreeSet<Outcome>>::new();
    for seen in &*all {
        by_service.entry(service_of(seen)).or_default().insert(seen.outcome.clone());
    }
    for seen in all {
        let causes = by_service[&service_of(seen)].iter().filter(|other| explains(other, &seen.outcome));
        if let Some(cause) = causes.min_by_key(|cause| (is_open_circuit(cause), cause.detail.len())) {
            seen.outcome = cause.clone();
        }
    }
}

fn explains(cause: &Outcome, effect: &Outcome) -> bool {
    // A node that has seen enough failures of an origin no longer tries it.
    if is_open_circuit(effect) && cause.is_origin_failure() {
        return true;
    }
    // A redirect, as from HTTP to HTTPS, only adds a step before the same end.
    let ends_alike = (cause.state, &cause.code, cause.status, &cause.subject)
        == (effect.state, &effect.code, effect.status, &effect.subject);
    ends_alike && effect.detail.ends_with(&cause.detail)
}

fn is_open_circuit(outcome: &Outcome) -> bool {
    outcome.code == "circuit-open"
}
