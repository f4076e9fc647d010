//! Proposes exclusions for the matches that look like ordinary use.
//!
//! The text of a match cannot show that, since an article about SQL looks like an injection. So these are the steps:
//!
//! 1. [`clients`] sets aside the requests of scanners, and those that the origin did not accept.
//! 2. [`places`] groups the other matches by parameter and path. A place needs several ordinary clients, or several writes of a
//!    site's only author. For a method or a content type, one authenticated client can be enough.
//! 3. [`mod@refused`] lists the accepted requests that all those exclusions do not free.

mod clients;
mod paths;
mod places;
mod refused;
#[cfg(test)]
pub(crate) mod tests;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap},
    net::IpAddr,
    ptr,
};

pub use starling_api::waf::{Refused, Suggestion, Suggestions};

pub use self::refused::refused;
use self::{
    clients::{Clients, WRITES_MIN, client, is_write, only_author},
    places::{Found, Places},
};
use crate::{Event, Exclusion, Exemptions, Observed, exclusion::Effect, policy};

/// A place needs so many ordinary clients, unless the operator says otherwise.
const CLIENTS_MIN: usize = 3;
/// A parameter in which ordinary writes look like so many kinds of attack holds free text, which may trip any other rule next.
const KINDS_MIN: usize = 3;
/// The rules of the Core Rule Set have this tag.
const ALL_RULES: &str = "OWASP_CRS";
const REFUSED_MAX: usize = 100;

#[derive(Clone, Copy, Debug, Default)]
pub struct Criteria {
    /// A place needs so many ordinary clients, also on a site with one author.
    pub clients_min: Option<usize>,
    /// Some node would ignore an exclusion that [is conditional](Exclusion::is_conditional).
    pub has_earlier_nodes: bool,
}

/// `present` gives the exemptions that a service has already.
pub fn suggest(observed: &Observed, present: impl Fn(&str) -> Exemptions, criteria: Criteria) -> Suggestions {
    let clients = Clients::of(observed);
    let mut services = BTreeMap::<_, Vec<_>>::new();
    for event in &observed.events {
        services.entry(&*event.service).or_default().push(event);
    }

    let mut result = Suggestions::default();
    for (service, events) in services {
        add_service(&mut result, events, &clients, &present(service), criteria);
    }
    result.suggestions.sort_by_key(|one| Reverse(one.requests));
    result.conditional.sort_by_key(|one| Reverse(one.requests));
    refused::sort(&mut result.refused);
    result.refused.truncate(REFUSED_MAX);
    result
}

fn add_service(
    all: &mut Suggestions,
    mut events: Vec<&Event>,
    clients: &Clients<'_>,
    present: &Exemptions,
    criteria: Criteria,
) {
    let is_ordinary = |event: &&Event| clients.objection(event).is_none();
    let author = only_author(events.iter().copied().filter(is_ordinary));
    events.retain(|event| !present.frees(event));
    let mut open = Vec::new();
    for event in events.iter().copied().filter(is_ordinary) {
        let found = |matched| Found::new(event, matched);
        open.extend(present.remaining(event).into_iter().filter_map(found));
    }
    let (places, of_bodies) = choose_places(open, clients, author, criteria.clients_min);

    let mut advice = HashMap::new();
    let mut advise = |group: &[Found<'_>], text: String| {
        advice.extend(group.iter().map(|found| (ptr::from_ref(found.event), text.clone())));
    };
    for (place, group) in &of_bodies {
        advise(group, advise_on_bodies(place, group));
    }
    let mut proposed = Vec::new();
    for (place, group) in places {
        if place.is_conditional() && criteria.has_earlier_nodes {
            advise(&group, advise_on_upgrade(&place));
            continue;
        }
        let mut suggestion = suggestion_of(place, &group, &events, present);
        if suggestion.clients == 1 && criteria.clients_min.is_none() {
            suggestion.author = Some(client(group[0].event).1);
        }
        proposed.push(suggestion);
    }

    let applied = present.with(proposed.iter().map(|one| &one.exclusion));
    all.requests += events.len();
    for event in &events {
        if applied.frees(event) {
            all.freed += 1;
            continue;
        }
        let advice = advice.get(&ptr::from_ref(*event)).map(String::as_str);
        let otherwise = if applied.remaining(event).iter().all(|found| found.exclusion.is_some()) {
            "too few ordinary clients have such a match; `--clients 1` needs only one"
        } else {
            "the body is malformed, or the path or name is too unusual for an exclusion"
        };
        let reason = clients.objection(event).or(advice).unwrap_or(otherwise);
        *all.left.entry(reason.to_owned()).or_default() += 1;
    }
    all.refused.extend(refused::of_events(events.into_iter(), clients, &applied));
    all.conditional.extend(proposed.extract_if(.., |one| one.exclusion.is_conditional()));
    all.suggestions.extend(proposed);
}

/// Returns the places to propose, and those that have enough clients but would admit any body.
fn choose_places<'a>(
    mut open: Vec<Found<'a>>,
    clients: &Clients<'_>,
    author: Option<IpAddr>,
    clients_min: Option<usize>,
) -> (Places<'a>, Places<'a>) {
    let has_clients = |group: &[Found<'_>]| match clients_min {
        Some(clients_min) => places::clients(group) >= clients_min,
        None => places::clients(group) >= CLIENTS_MIN || is_proven_protocol(group, clients),
    };
    let mut chosen = places::take_file_stores(&mut open, has_clients);
    let shared =
        places::take(&mut open, |place, group| has_clients(group) && !places::admits_any_body(place));
    let of_bodies = places::take(&mut open, |_, group| has_clients(group));

    open.retain(|found| {
        let is_by_author = clients_min.is_none() && Some(client(found.event).1) == author;
        is_by_author && is_write(found.event) && (found.narrowest.parameter.is_some() || found.is_of_type())
    });
    let of_author = places::take(&mut open, |_, group| places::requests(group) >= WRITES_MIN);
    for (place, group) in shared.into_iter().chain(of_author) {
        chosen.entry(place).or_default().extend(group);
    }
    (chosen, of_bodies)
}

/// Whether authenticated clients use a method, type or header that the origin has acted on. A careless origin answers anything
/// with 200, but not with 201 or 204.
fn is_proven_protocol(group: &[Found<'_>], clients: &Clients<'_>) -> bool {
    let is_authenticated_protocol = |found: &Found<'_>| {
        // An exclusion that cannot name the type would admit any.
        let is_named = found.matched.rule != policy::CONTENT_TYPE_RULE || found.is_of_type();
        is_named
            && policy::is_of_protocol(found.event, found.matched)
            && clients.is_authenticated(found.event)
    };
    group.iter().all(is_authenticated_protocol)
        && group.iter().any(|found| matches!(found.event.status, Some(201..300)))
}

fn suggestion_of(
    place: Exclusion,
    group: &[Found<'_>],
    events: &[&Event],
    present: &Exemptions,
) -> Suggestion {
    let rules =
        BTreeMap::from_iter(group.iter().map(|found| (found.matched.rule, found.matched.message.clone())));
    let mut exclusion = Exclusion { rules: rules.keys().copied().collect(), ..place };
    if is_free_text(&exclusion, group) && present.rules_with_tag(ALL_RULES).next().is_some() {
        exclusion.tags.push(ALL_RULES.to_owned());
    }

    let is_concerned = |event: &&&Event| event.matches.iter().any(|found| exclusion.prevents(event, found));
    let concerned: Vec<_> = events.iter().filter(is_concerned).collect();
    let applied = present.with([&exclusion]);
    let types = places::content_types(group).into_iter().filter(|_| group[0].is_of_type());
    Suggestion {
        service: group[0].event.service.clone(),
        clients: places::clients(group),
        author: None,
        requests: concerned.len(),
        frees: concerned.iter().filter(|event| applied.frees(event)).count(),
        messages: rules.into_values().collect(),
        example: group.iter().find_map(|found| found.matched.value.clone()),
        content_types: types.map(str::to_owned).collect(),
        exclusion,
    }
}

fn is_free_text(exclusion: &Exclusion, group: &[Found<'_>]) -> bool {
    // The rules for one kind of attack share the first three digits of their ids.
    let kinds = BTreeSet::from_iter(exclusion.rules.iter().map(|rule| rule / 1_000));
    exclusion.parameter.is_some()
        && kinds.len() >= KINDS_MIN
        && places::clients(group) >= CLIENTS_MIN
        && group.iter().all(|found| is_write(found.event))
}

fn advise_on_bodies(place: &Exclusion, group: &[Found<'_>]) -> String {
    let rules = BTreeSet::from_iter(group.iter().map(|found| found.matched.rule.to_string()));
    format!(
        "rule {} refuses the {} of requests for {}; this needs a written exclusion, since such bodies are not inspected",
        Vec::from_iter(rules).join(", "),
        place.header.as_deref().unwrap_or_default(),
        place.path.as_deref().unwrap_or("several paths"),
    )
}

fn advise_on_upgrade(place: &Exclusion) -> String {
    let remedy = match (&place.rules[..], &place.method, &place.content_type) {
        ([policy::METHOD_RULE], Some(method), _) => format!(", or add {method:?} to `waf.allow_methods`"),
        ([policy::CONTENT_TYPE_RULE], _, name) => {
            format!(", or add {:?} to `waf.allow_content_types`", name.as_deref().unwrap_or("*"))
        }
        _ => String::new(),
    };
    format!("some nodes do not know exclusions by method or content type: upgrade them{remedy}")
}
