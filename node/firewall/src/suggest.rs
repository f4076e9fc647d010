//! Proposes exclusions for the matches that look like ordinary use.
//!
//! The text of a match cannot show that, since an article about SQL looks like an injection. So the clients are judged, and a
//! place needs several ordinary ones, or several writes of a site's only author. A place is a parameter at a path, or a rule at
//! a path if its match has no parameter.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    net::IpAddr,
    ops::Range,
    ptr,
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ClientCounts, Event, Exclusion, Match, Observed, history::client_of, policy::is_policy_rule};

/// The Core Rule Set recognises scanners with these rules.
const SCANNER_RULES: Range<u32> = 913_000..914_000;
/// A client that trips rules in more parameters than this is probing.
const PARTS_MAX: usize = 10;
/// A place needs so many ordinary clients, unless the operator says otherwise.
const CLIENTS_MIN: usize = 3;
/// An author has so many accepted writes with matches.
const WRITES_MIN: usize = 3;
/// A word with a digit is an id from this length on, like a hash or a UUID.
const ID_BYTES_MIN: usize = 16;
/// A prefix has at most so many segments.
const SEGMENTS_MAX: usize = 5;
/// An exclusion of these fields admits bodies that no parser reads, so it never covers more than one path.
const OF_THE_BODY: [&str; 2] = ["content-type", "content-encoding"];

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Suggestions {
    /// The one that concerns the most requests comes first.
    pub suggestions: Vec<Suggestion>,
    /// The recorded requests that reach the threshold with the present exclusions.
    pub requests: usize,
    /// How many of them all suggestions together free.
    pub freed: usize,
    /// How many of the others there are, by the reason why they do not look like ordinary use.
    pub left: BTreeMap<String, usize>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "WafSuggestion")]
pub struct Suggestion {
    pub service: String,
    pub exclusion: Exclusion,
    /// The ordinary clients with these matches.
    pub clients: usize,
    /// The address of the site's only author, if the suggestion rests on that client alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<IpAddr>,
    /// The recorded requests with these matches.
    pub requests: usize,
    /// How many of them fall below the threshold with this exclusion alone.
    pub frees: usize,
    /// The message of each rule.
    pub messages: Vec<String>,
    /// A matching text, unless all may be secret.
    pub example: Option<String>,
}

type Client<'a> = (&'a str, IpAddr);
type Found<'a> = (&'a Event, &'a Match, &'a Exclusion);
type Places<'a> = Vec<(Exclusion, Vec<Found<'a>>)>;

/// `present` gives the exclusions that a service has already. With `clients_min`, a place needs so many ordinary clients,
/// also on a site with one author.
pub fn suggest(
    observed: &Observed,
    present: impl Fn(&str) -> Vec<Exclusion>,
    clients_min: Option<usize>,
) -> Suggestions {
    let (mut result, scanners) = (Suggestions::default(), scanners(observed));
    let mut services = BTreeMap::<_, Vec<_>>::new();
    observed.events.iter().for_each(|event| services.entry(&*event.service).or_default().push(event));
    for (service, mut events) in services {
        let present = present(service);
        let is_ordinary = |event: &&Event| objection(event, &scanners).is_none();
        let author =
            only_author(events.iter().copied().filter(is_ordinary)).filter(|_| clients_min.is_none());
        events.retain(|event| !is_freed(event, present.iter()));
        let mut open: Vec<_> = (events.iter().copied().filter(is_ordinary))
            .flat_map(|event| event.matches.iter().map(move |found| (event, found)))
            .filter_map(|(event, found)| Some((event, found, found.exclusion.as_ref()?)))
            .filter(|(.., narrowest)| !present.iter().any(|known| known.covers(narrowest)))
            .collect();
        let has_clients = |group: &[Found<'_>]| clients(group) >= clients_min.unwrap_or(CLIENTS_MIN);
        let shared = take_places(&mut open, |place, group| has_clients(group) && !admits_bodies(place));
        let of_bodies = take_places(&mut open, |_, group| has_clients(group));
        open.retain(|(event, _, narrowest)| {
            Some(client(event).1) == author && is_write(event) && narrowest.parameter.is_some()
        });
        let of_author = take_places(&mut open, |_, group| requests(group) >= WRITES_MIN);
        let proposed: Vec<_> = [(shared, None), (of_author, author)]
            .into_iter()
            .flat_map(|(places, author)| places.into_iter().map(move |place| (place, author)))
            .map(|((place, group), author)| Suggestion {
                author,
                ..Suggestion::new(place, &group, &events, &present)
            })
            .collect();
        let mut advice = HashMap::new();
        for (place, group) in &of_bodies {
            let text = advise_on_bodies(place, group);
            advice.extend(group.iter().map(|(event, ..)| (ptr::from_ref(*event), text.clone())));
        }
        result.requests += events.len();
        for event in events {
            if is_freed(event, present.iter().chain(proposed.iter().map(|one| &one.exclusion))) {
                result.freed += 1;
            } else {
                let advice = advice.get(&ptr::from_ref(event)).map(String::as_str);
                let reason = objection(event, &scanners).or(advice).unwrap_or(
                    match event.matches.iter().all(|found| found.exclusion.is_some()) {
                        true => "too few ordinary clients have such a match; `--clients 1` needs only one",
                        false => "the body is malformed, or the path or name is too unusual for an exclusion",
                    },
                );
                *result.left.entry(reason.to_owned()).or_default() += 1;
            }
        }
        result.suggestions.extend(proposed);
    }
    result.suggestions.sort_by_key(|one| std::cmp::Reverse(one.requests));
    result
}

impl Suggestion {
    fn new(place: Exclusion, group: &[Found<'_>], events: &[&Event], present: &[Exclusion]) -> Self {
        let rules =
            BTreeMap::from_iter(group.iter().map(|(_, found, _)| (found.rule, found.message.clone())));
        let exclusion = Exclusion { rules: rules.keys().copied().collect(), ..place };
        let is_concerned = |event: &&&Event| event.matches.iter().any(|found| prevents(&exclusion, found));
        let concerned: Vec<_> = events.iter().filter(is_concerned).collect();
        Self {
            service: group[0].0.service.clone(),
            clients: clients(group),
            author: None,
            requests: concerned.len(),
            frees: concerned
                .iter()
                .filter(|event| is_freed(event, present.iter().chain([&exclusion])))
                .count(),
            messages: rules.into_values().collect(),
            example: group.iter().find_map(|(_, found, _)| found.value.clone()),
            exclusion,
        }
    }
}

/// Why a request does not look like ordinary use.
fn objection(event: &Event, scanners: &HashSet<Client<'_>>) -> Option<&'static str> {
    // A request that only the set's lists have stopped shows no sign of an attack, so it needs no verdict of the origin.
    let is_only_policy = event.matches.iter().all(|found| is_policy_rule(found.rule));
    if scanners.contains(&client(event)) {
        Some("the client behaves like a scanner")
    } else if event.blocked && !is_only_policy {
        Some("blocked, so the origin's response is unknown")
    } else if !event.blocked && event.status.is_none_or(|status| status >= 400) {
        Some("the origin did not accept the request")
    } else if !event.has_session {
        Some("no cookie, credentials or page of the site is behind the request")
    } else {
        None
    }
}

fn scanners(observed: &Observed) -> HashSet<Client<'_>> {
    let mut counts = HashMap::<Client<'_>, ClientCounts>::new();
    for (service, address, at_node) in &observed.clients {
        let sum = counts.entry((service, *address)).or_default();
        (sum.clean, sum.others) = (sum.clean + at_node.clean, sum.others + at_node.others);
    }
    let (mut scanners, mut parts) = (HashSet::new(), HashMap::<_, HashSet<_>>::new());
    for event in &observed.events {
        let parts = parts.entry(client(event)).or_default();
        parts.extend(event.matches.iter().map(|found| without_indices(&found.variable)));
        if parts.len() > PARTS_MAX
            || event.matches.iter().any(|found| SCANNER_RULES.contains(&found.rule))
            || counts.get(&client(event)).is_none_or(|counts| counts.others > counts.clean)
        {
            scanners.insert(client(event));
        }
    }
    scanners
}

/// The client that keeps writing, if there is just one. Of several, any may be an attacker.
fn only_author<'a>(ordinary: impl Iterator<Item = &'a Event>) -> Option<IpAddr> {
    let mut writes = HashMap::<_, usize>::new();
    ordinary
        .filter(|event| is_write(event))
        .for_each(|event| *writes.entry(client(event).1).or_default() += 1);
    writes.retain(|_, count| *count >= WRITES_MIN);
    writes.keys().next().copied().filter(|_| writes.len() == 1)
}

fn is_write(event: &Event) -> bool {
    matches!(&*event.method, "POST" | "PUT" | "PATCH")
}

/// Takes the matches out of `open` that have a place which `is_enough`, each under its narrowest one.
fn take_places<'a>(
    open: &mut Vec<Found<'a>>,
    is_enough: impl Fn(&Exclusion, &[Found<'a>]) -> bool,
) -> Places<'a> {
    let mut places = Vec::new();
    for segments in (0..=SEGMENTS_MAX + 2).rev() {
        let mut groups = BTreeMap::<Exclusion, Vec<_>>::new();
        for found @ (.., narrowest) in std::mem::take(open) {
            groups.entry(place(narrowest, segments)).or_default().push(found);
        }
        for (place, group) in groups {
            if is_enough(&place, &group) { places.push((place, group)) } else { open.extend(group) }
        }
    }
    places
}

/// With fewer `segments` it is the path up to its first id, then ever shorter prefixes, and at last all paths, which is only
/// for cookies and fields. The fields of a body begin with the whole path.
fn place(narrowest: &Exclusion, segments: usize) -> Exclusion {
    let path = narrowest.path.as_deref().unwrap_or_default();
    // The first slash would make it all paths.
    let end = path.match_indices('/').enumerate().skip(1).find(|(count, (at, _))| {
        (*count == segments && segments <= SEGMENTS_MAX) || begins_with_id(&path[at + 1..])
    });
    let path = match end {
        _ if segments > SEGMENTS_MAX + 1 && is_of_body(narrowest) => Some(path.to_owned()),
        _ if segments == 0 && (narrowest.cookie.is_some() || narrowest.header.is_some()) => None,
        Some((_, (at, _))) => Some(format!("{}*", &path[..=at])),
        None => Some(path.to_owned()),
    };
    let rules = if narrowest.part().is_some() { Vec::new() } else { narrowest.rules.clone() };
    Exclusion {
        rules,
        path,
        parameter: narrowest.parameter.as_deref().map(without_indices),
        ..narrowest.clone()
    }
}

/// Such as `6`, `6.json`, `6-a-title`, a UUID or a hash.
fn begins_with_id(path: &str) -> bool {
    let name = path.split(['/', '.']).next().unwrap_or_default();
    let is_number = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_digit());
    let is_long = |word: &str| word.len() >= ID_BYTES_MIN && word.bytes().any(|byte| byte.is_ascii_digit());
    name.split('-').next().is_some_and(is_number)
        || name.split(['-', '_']).any(is_long)
        || (is_long(name) && name.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-'))
}

fn is_of_body(exclusion: &Exclusion) -> bool {
    exclusion.header.as_deref().is_some_and(|name| OF_THE_BODY.contains(&name))
}

fn admits_bodies(place: &Exclusion) -> bool {
    is_of_body(place) && place.path.as_ref().is_none_or(|path| path.ends_with('*'))
}

fn advise_on_bodies(place: &Exclusion, group: &[Found<'_>]) -> String {
    let rules = BTreeSet::from_iter(group.iter().map(|(_, found, _)| found.rule.to_string()));
    format!(
        "rule {} refuses the {} of requests for {}; this needs a written exclusion, since such bodies are not inspected",
        Vec::from_iter(rules).join(", "),
        place.header.as_deref().unwrap_or_default(),
        place.path.as_deref().unwrap_or("several paths"),
    )
}

/// The items of a list are one parameter: `posts[*][text]`, `json.posts.array_*.text`, or by their ids `json.posts.*.text`.
fn without_indices(name: &str) -> String {
    let mut pattern = String::new();
    for c in name.chars() {
        match c.is_ascii_digit() {
            true if pattern.ends_with('*') => {}
            true if pattern.ends_with(['[', '.']) || pattern.ends_with("array_") => pattern.push('*'),
            _ => pattern.push(c),
        }
    }
    pattern
}

fn is_freed<'a>(event: &Event, exclusions: impl Iterator<Item = &'a Exclusion> + Clone) -> bool {
    let (gone, rest): (Vec<&Match>, Vec<_>) =
        event.matches.iter().partition(|found| exclusions.clone().any(|one| prevents(one, found)));
    let score = event.score.saturating_sub(gone.iter().map(|found| found.score).sum());
    !gone.is_empty() && score < event.threshold && rest.iter().all(|found| found.score > 0)
}

fn prevents(exclusion: &Exclusion, found: &Match) -> bool {
    found.exclusion.as_ref().is_some_and(|narrowest| exclusion.covers(narrowest))
}

fn client(event: &Event) -> Client<'_> {
    (&event.service, client_of(event.client))
}

fn clients(group: &[Found<'_>]) -> usize {
    BTreeSet::from_iter(group.iter().map(|(event, ..)| client(event))).len()
}

fn requests(group: &[Found<'_>]) -> usize {
    BTreeSet::from_iter(group.iter().map(|(event, ..)| ptr::from_ref(*event))).len()
}

#[cfg(test)]
pub(crate) mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    /// An accepted request with a critical match for each rule and parameter.
    pub fn event(client: u32, path: &str, matches: &[(u32, &str)]) -> Event {
        let convert = |&(rule, name): &(u32, &str)| Match {
            rule,
            message: String::new(),
            score: 5,
            variable: format!("ARGS:{name}"),
            value: None,
            exclusion: Some(exclusion(&[rule], path, name)),
        };
        Event {
            time: String::new(),
            request_id: String::new(),
            service: "site".to_owned(),
            client: Ipv4Addr::from(client).into(),
            method: "POST".to_owned(),
            path: path.to_owned(),
            has_session: true,
            blocked: false,
            status: Some(200),
            score: 5 * matches.len() as u32,
            threshold: 5,
            matches: matches.iter().map(convert).collect(),
        }
    }

    fn exclusion(rules: &[u32], path: &str, name: &str) -> Exclusion {
        let (path, parameter) = (Some(path.to_owned()), Some(name.to_owned()));
        Exclusion { rules: rules.to_vec(), path, parameter, ..Exclusion::default() }
    }

    fn suggested(events: impl IntoIterator<Item = Event>, clean: u64, present: &[Exclusion]) -> Suggestions {
        suggested_for(Some(3), events, clean, present)
    }

    fn suggested_for(
        clients_min: Option<usize>,
        events: impl IntoIterator<Item = Event>,
        clean: u64,
        present: &[Exclusion],
    ) -> Suggestions {
        let events = Vec::from_iter(events);
        let counts = |event: &Event| (event.service.clone(), event.client, ClientCounts { clean, others: 1 });
        suggest(
            &Observed { clients: events.iter().map(counts).collect(), events },
            |_| present.to_vec(),
            clients_min,
        )
    }

    #[test]
    fn the_narrowest_place_with_enough_clients_is_proposed() {
        let events = [
            event(1, "/a/edit", &[(941100, "text")]),
            event(2, "/a/edit", &[(942100, "text")]),
            event(3, "/a/edit", &[(942100, "text"), (942100, "title")]),
            event(3, "/a/edit", &[(942100, "text")]),
            event(1, "/a/posts/1/save", &[(932100, "blocks[0][html]")]),
            event(2, "/a/posts/2/save", &[(932100, "blocks[12][html]")]),
            event(3, "/a/posts/3", &[(932100, "blocks[0][html]")]),
            event(1, "/x", &[(942100, "q")]),
            event(2, "/y", &[(942100, "q")]),
            event(3, "/z", &[(942100, "q")]),
        ];
        let found = suggested(events.clone(), 1, &[]);
        let wanted = [
            (exclusion(&[941100, 942100], "/a/edit", "text"), 4, 3),
            (exclusion(&[932100], "/a/posts/*", "blocks[*][html]"), 3, 3),
        ];
        let proposed = found.suggestions.into_iter().map(|one| (one.exclusion, one.requests, one.frees));
        assert_eq!(Vec::from_iter(proposed), wanted);
        assert_eq!((found.requests, found.freed), (10, 6));
        let after = suggested(events, 1, &wanted.map(|(exclusion, ..)| exclusion));
        assert_eq!((after.suggestions.len(), after.requests), (0, 4));
    }

    #[test]
    fn a_place_ends_before_the_first_id_of_its_path() {
        for (path, wanted) in [
            ("/wp-json/wp/v2/posts/6", "/wp-json/wp/v2/posts/*"),
            ("/a/b/c/d/e/f/g/6/autosaves/7", "/a/b/c/d/e/f/g/*"),
            ("/node/12/edit", "/node/*"),
            ("/posts/6.json", "/posts/*"),
            ("/posts/6-we-bake", "/posts/*"),
            ("/pages/f47ac10b-58cc-4372-a567-0e02b2c3d479/", "/pages/*"),
            ("/pages/page_01ARZ3NDEKTSV4RRFFQ69G5FAV", "/pages/*"),
            ("/api/v2/save", "/api/v2/save"),
            ("/account/2fa", "/account/2fa"),
            ("/account/oauth2-authorization", "/account/oauth2-authorization"),
            ("/6/edit", "/6/edit"),
        ] {
            let found = suggested_for(Some(1), [event(1, path, &[(941180, "json.posts.6.text")])], 1, &[]);
            assert_eq!(found.suggestions[0].exclusion, exclusion(&[941180], wanted, "json.posts.*.text"));
        }
    }

    #[test]
    fn only_the_repeated_writes_of_a_lone_author_stand_in_for_other_clients() {
        let writes = |client| {
            ["a", "b", "c"].map(|page| event(client, &format!("/wiki/{page}"), &[(941180, "text")])).to_vec()
        };
        let proposed = |clients_min, events: Vec<Event>| {
            let found = suggested_for(clients_min, events, 1, &[]).suggestions;
            Vec::from_iter(found.into_iter().map(|one| (one.exclusion, one.author)))
        };
        let attack =
            |client| event(client, "/comment", &[(942100, "text"), (941100, "text"), (941110, "text")]);
        assert_eq!(
            proposed(None, [writes(1), vec![attack(1), attack(2), attack(2)]].concat()),
            [(exclusion(&[941180], "/wiki/*", "text"), Some(Ipv4Addr::from(1).into()))]
        );
        let changed = |change: fn(Event) -> Event| Vec::from_iter(writes(1).into_iter().map(change));
        for (clients_min, events) in [
            (Some(3), writes(1)),
            (None, writes(1)[..2].to_vec()),
            (None, [writes(1), vec![attack(2); 3]].concat()),
            (None, changed(|one| Event { method: "GET".to_owned(), ..one })),
            (None, changed(|one| Event { status: Some(401), ..one })),
            (None, changed(|one| Event { has_session: false, ..one })),
        ] {
            assert_eq!(proposed(clients_min, events), []);
        }
    }

    #[test]
    fn the_type_of_a_body_is_excluded_only_path_by_path() {
        let outcome = |name: &str, paths: [&str; 3]| {
            let events = (1..).zip(paths).map(|(client, path)| {
                let mut one = event(client, path, &[(920420, name)]);
                let narrowest = one.matches[0].exclusion.as_mut().unwrap();
                narrowest.header = narrowest.parameter.take();
                one
            });
            suggested(events, 1, &[])
        };
        let several = ["/a/1", "/a/2", "/a/3"];
        let found = [("content-type", ["/a/1"; 3]), ("content-type", several), ("accept", several)];
        assert_eq!(found.map(|(name, paths)| outcome(name, paths).freed), [3, 0, 3]);
        let left = outcome("content-type", ["/dav/ann/1/1", "/dav/bob/2/1", "/dav/cat/3/1"]).left;
        let reason =
            "rule 920420 refuses the content-type of requests for /dav/*; this needs a written exclusion";
        assert!(left.iter().all(|(text, count)| text.starts_with(reason) && *count == 3), "{left:?}");
    }

    #[test]
    fn each_sign_of_a_scanner_prevents_a_suggestion() {
        let count = |clean, change: fn(Event) -> Event| {
            suggested((1..=3).map(|client| change(event(client, "/", &[(942100, "q")]))), clean, &[]).freed
        };
        assert_eq!((count(1, |event| event), count(0, |event| event)), (3, 0));
        let signs: [fn(Event) -> Event; 6] = [
            |one| Event { status: Some(404), ..one },
            |one| Event { blocked: true, ..one },
            |one| Event { has_session: false, ..one },
            |one| Event { client: Ipv4Addr::LOCALHOST.into(), ..one },
            |one| Event { client: one.client, ..event(0, "/", &[(913100, "q")]) },
            |one| {
                let matches = Vec::from_iter("a b c d e f g h i j k".split(' ').map(|name| (942100, name)));
                Event { client: one.client, ..event(0, "/", &matches) }
            },
        ];
        assert_eq!(signs.map(|sign| count(1, sign)), [0; 6]);
    }
}
