//! Groups matches by their places. A place is an exclusion that lacks only the rules of its part.
//!
//! | a match of | its narrowest place | on all paths |
//! | --- | --- | --- |
//! | the list of methods | the method | always |
//! | the list of content types or of headers | that value, for a `GET` or `POST` at its path, and otherwise below the first segment | if the first segments differ |
//! | a cookie or header | that part at its path | if the first segments differ |
//! | a parameter | that part at its path | for one writing method, if the first segment names users |
//! | anything else | the rule at its path | the same, but never for a `POST` with parameters |
//!
//! A path ends before its first user or id.

use std::collections::{BTreeMap, BTreeSet};

use starling_api::waf::exclusion::is_word;

use super::{
    clients::client,
    paths::{self, SEGMENTS_MAX},
};
use crate::{
    Event, Exclusion, Match,
    policy::{self, CONTENT_TYPE_RULE, METHOD_RULE},
};

/// An exclusion of these fields admits bodies that no parser reads.
const OF_THE_BODY: [&str; 2] = ["content-type", "content-encoding"];
/// A place to which clients `PUT` so many types stores files of any type.
const TYPES_MIN: usize = 3;

/// A match that an exclusion can prevent.
#[derive(Clone, Copy)]
pub(super) struct Found<'a> {
    pub event: &'a Event,
    pub matched: &'a Match,
    pub narrowest: &'a Exclusion,
}

pub(super) type Places<'a> = BTreeMap<Exclusion, Vec<Found<'a>>>;

/// How much of a path a place keeps.
#[derive(Clone, Copy)]
enum Reach {
    /// The whole path with its ids, for the fields of a body. Other matches have no such place.
    WholePath,
    /// At most so many segments. With none it is all paths.
    Segments(usize),
}

/// Takes the matches out of `open` that have a place which `is_enough`, each under its narrowest one.
pub(super) fn take<'a>(
    open: &mut Vec<Found<'a>>,
    is_enough: impl Fn(&Exclusion, &[Found<'a>]) -> bool,
) -> Places<'a> {
    let mut taken = Places::new();
    let shorter = (0..=SEGMENTS_MAX).rev().map(Reach::Segments);
    for reach in [Reach::WholePath, Reach::Segments(usize::MAX)].into_iter().chain(shorter) {
        let mut groups = Places::new();
        for found in std::mem::take(open) {
            match found.place(reach) {
                Some(place) => groups.entry(place).or_default().push(found),
                None => open.push(found),
            }
        }
        for (place, group) in groups {
            if is_enough(&place, &group) && (place.path.is_some() || suits_all_paths(&group)) {
                taken.entry(place).or_default().extend(group);
            } else {
                open.extend(group);
            }
        }
    }
    merge_names(taken)
}

/// Takes the matches of the places to which enough clients `PUT` files of many types. The next file may have any other.
pub(super) fn take_file_stores<'a>(
    open: &mut Vec<Found<'a>>,
    is_enough: impl Fn(&[Found<'a>]) -> bool,
) -> Places<'a> {
    let mut stores = Places::new();
    for found in
        open.extract_if(.., |found| found.matched.rule == CONTENT_TYPE_RULE && found.event.method == "PUT")
    {
        let path = found.path(found.fixed_segments());
        let method = Some(found.event.method.clone());
        let place = Exclusion { rules: vec![CONTENT_TYPE_RULE], path, method, ..Exclusion::default() };
        stores.entry(place).or_default().push(found);
    }
    stores.retain(|_, group| {
        let is_store = content_types(group).len() >= TYPES_MIN && is_enough(group);
        if !is_store {
            open.append(group);
        }
        is_store
    });
    stores
}

/// Joins the places that differ only in the name of a user or an item, so that the next name is covered too. Each of them
/// has had enough clients, so one client cannot widen the place of others.
fn merge_names(places: Places<'_>) -> Places<'_> {
    let mut by_part = BTreeMap::<_, Vec<_>>::new();
    for (place, group) in places {
        by_part.entry(Exclusion { path: None, ..place.clone() }).or_default().push((place, group));
    }

    let mut merged = Places::new();
    for places in by_part.into_values() {
        let prefixes =
            paths::before_names(places.iter().flat_map(|(_, group)| group).map(|found| found.event));
        for (place, group) in places {
            for found in group {
                let own = place.path.as_deref().unwrap_or_default();
                let wider = (prefixes.iter().filter(|prefix| own.starts_with(**prefix)))
                    .filter_map(|prefix| found.place(Reach::Segments(prefix.matches('/').count() - 1)))
                    .find(|wider| !admits_any_body(wider));
                merged.entry(wider.unwrap_or_else(|| place.clone())).or_default().push(found);
            }
        }
    }
    merged
}

/// Unrelated pages may have parameters of the same name, so those need a sign that the first segment names users.
fn suits_all_paths(group: &[Found<'_>]) -> bool {
    group.iter().all(|found| found.is_independent_of_path() || found.fixed_segments() == 0)
        || paths::before_names(group.iter().map(|found| found.event)).contains("/")
}

/// Whether a place would let forms and JSON pass unparsed at more than one path.
pub(super) fn admits_any_body(place: &Exclusion) -> bool {
    is_of_body(place)
        && place.content_type.is_none()
        && place.path.as_ref().is_none_or(|path| path.ends_with('*'))
}

fn is_of_body(exclusion: &Exclusion) -> bool {
    exclusion.header.as_deref().is_some_and(|name| OF_THE_BODY.contains(&name))
}

impl<'a> Found<'a> {
    pub fn new(event: &'a Event, matched: &'a Match) -> Option<Self> {
        Some(Self { event, matched, narrowest: matched.exclusion.as_ref()? })
    }

    fn place(&self, reach: Reach) -> Option<Exclusion> {
        let everywhere = self.without_path()?;
        let count = match reach {
            Reach::WholePath if admits_any_body(&everywhere) => {
                return Some(Exclusion { path: self.narrowest.path.clone(), ..everywhere });
            }
            Reach::WholePath => return None,
            Reach::Segments(count) => count.min(self.fixed_segments()),
        };
        if count > 0 || self.is_independent_of_path() {
            return Some(Exclusion { path: self.path(count), ..everywhere });
        }

        // Scanners mostly send queries and forms, so these keep their rules on other paths.
        let method = &self.event.method;
        let has_part = self.narrowest.part().is_some();
        let content_type = self.opaque_type().filter(|_| !has_part);
        let is_read = matches!(&**method, "GET" | "HEAD" | "OPTIONS");
        let is_whole_form = method == "POST" && !has_part && content_type.is_none();
        if is_read || is_whole_form || !is_word(method) {
            return Some(Exclusion { path: self.path(1), ..everywhere });
        }
        Some(Exclusion { method: Some(method.clone()), content_type, ..everywhere })
    }

    /// The place but for its path. A method that no exclusion can name has none.
    fn without_path(&self) -> Option<Exclusion> {
        let Self { event, matched, narrowest } = self;
        let of_rule = Exclusion { rules: vec![matched.rule], ..Exclusion::default() };
        if matched.rule == METHOD_RULE {
            let method = Some(event.method.clone());
            return is_word(&event.method).then_some(Exclusion { method, ..of_rule });
        }
        if self.is_of_type() {
            return Some(Exclusion { content_type: event.content_type.clone(), ..of_rule });
        }
        if narrowest.part().is_none() {
            return Some(of_rule);
        }
        Some(Exclusion {
            content_type: self.opaque_type().filter(|_| is_of_body(narrowest)),
            parameter: narrowest.parameter.as_deref().map(without_indices),
            cookie: narrowest.cookie.clone(),
            header: narrowest.header.clone(),
            ..Exclusion::default()
        })
    }

    fn path(&self, segments: usize) -> Option<String> {
        (segments > 0).then(|| paths::shortened(&self.event.path, segments))
    }

    fn fixed_segments(&self) -> usize {
        let fixed = paths::fixed_segments(self.event);
        if self.matched.rule == METHOD_RULE {
            0
        } else if policy::is_of_protocol(self.event, self.matched)
            && !matches!(&*self.event.method, "GET" | "POST")
        {
            // With these methods the client chooses the name, and often its folders.
            fixed.min(1).min(paths::segments(&self.event.path).count().saturating_sub(1))
        } else {
            fixed
        }
    }

    fn is_independent_of_path(&self) -> bool {
        self.matched.rule == METHOD_RULE || self.narrowest.cookie.is_some() || self.narrowest.header.is_some()
    }

    /// Whether the list of content types has refused a type that an exclusion can name.
    pub fn is_of_type(&self) -> bool {
        self.matched.rule == CONTENT_TYPE_RULE && self.event.content_type.is_some()
    }

    /// The type of the body, unless that is a form, JSON or XML.
    fn opaque_type(&self) -> Option<String> {
        self.event.content_type.clone().filter(|name| !policy::has_parameters(name))
    }
}

/// The items of a list are one parameter: `posts[*][text]`, `json.posts.array_*.text`, or by their ids `json.posts.*.text`.
pub(super) fn without_indices(name: &str) -> String {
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

pub(super) fn content_types<'a>(group: &[Found<'a>]) -> BTreeSet<&'a str> {
    group.iter().filter_map(|found| found.event.content_type.as_deref()).collect()
}

pub(super) fn clients(group: &[Found<'_>]) -> usize {
    BTreeSet::from_iter(group.iter().map(|found| client(found.event))).len()
}

pub(super) fn requests(group: &[Found<'_>]) -> usize {
    BTreeSet::from_iter(group.iter().map(|found| std::ptr::from_ref(found.event))).len()
}
