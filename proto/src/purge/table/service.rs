//! The purges of one service.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::{
    Mark, Marks, Subject,
    fingerprints::{Fingerprints, NewRows},
    names::Kind,
};
use crate::{
    UnixMs,
    purge::{HiddenUrl, Region, Selector, Version},
};

/// A selector's overhead beyond its name and marks: a slot in a half-full map, and two allocations.
const SELECTOR_BYTES: usize = 128;

#[derive(Clone, Debug, Default)]
pub(super) struct ServiceTable {
    pub(super) whole: Marks,
    /// The selectors that have their text, for each [`Kind`].
    named: [HashMap<String, Marks>; Kind::ALL.len()],
    /// The memory that `named` takes.
    pub(super) named_bytes: usize,
    pub(super) fingerprints: Fingerprints,
    /// The lengths of all prefixes, in bytes. A lookup tries only these.
    prefix_lengths: BTreeSet<usize>,
    /// A [`HiddenUrl`] has been among the selectors. Until then, a lookup hashes no URL.
    has_hidden_urls: bool,
}

impl ServiceTable {
    pub(super) fn len(&self) -> usize {
        self.named_len() + self.fingerprints.len() + usize::from(!self.whole.0.is_empty())
    }

    pub(super) fn named_len(&self) -> usize {
        self.named.iter().map(HashMap::len).sum()
    }

    /// The memory that all selectors take, but for that of the whole service.
    pub(super) fn bytes(&self) -> usize {
        self.named_bytes + self.fingerprints.bytes()
    }

    pub(super) fn mark(&mut self, selector: &Selector, mark: &Mark) {
        let Some((kind, name)) = Kind::of(selector) else {
            self.whole.add(mark);
            return;
        };
        if kind == Kind::Prefix {
            self.prefix_lengths.insert(name.len());
        }
        self.has_hidden_urls |= HiddenUrl::of(selector).is_some();
        let named = &mut self.named[kind as usize];
        let is_new = match named.get_mut(name) {
            Some(marks) => marks.add(mark),
            None => {
                self.named_bytes += SELECTOR_BYTES + name.len();
                named.entry(name.to_owned()).or_default().add(mark)
            }
        };
        self.named_bytes += usize::from(is_new) * size_of::<Mark>();
    }

    pub(super) fn contains(&self, selector: &Selector) -> bool {
        let Some((kind, name)) = Kind::of(selector) else { return !self.whole.0.is_empty() };
        self.named[kind as usize].contains_key(name)
            || self.fingerprints.marks_of(kind, name).next().is_some()
    }

    /// Calls `visit` with the marks of all selectors that name the subject.
    pub(super) fn each_matching(&self, subject: Subject<'_>, mut visit: impl FnMut(&Mark)) {
        for mark in &self.whole.0 {
            visit(mark);
        }
        let mut visit_name = |kind: Kind, name: &str| {
            for mark in self.named[kind as usize].get(name).into_iter().flat_map(|marks| &marks.0) {
                visit(mark);
            }
            for mark in self.fingerprints.marks_of(kind, name) {
                visit(&mark);
            }
        };
        subject.each_name(&self.prefix_lengths, &mut visit_name);
        if self.has_hidden_urls
            && let Some(name) = HiddenUrl::name_of(subject.url)
        {
            visit_name(Kind::Url, &name);
        }
    }

    /// The selectors that have their text.
    pub(super) fn named(&self) -> impl Iterator<Item = (Kind, &String, &Marks)> {
        Kind::ALL
            .into_iter()
            .flat_map(|kind| self.named[kind as usize].iter().map(move |(name, marks)| (kind, name, marks)))
    }

    pub(super) fn named_marks(&self) -> impl Iterator<Item = &Mark> {
        self.named().flat_map(|(_, _, marks)| &marks.0)
    }

    /// Replaces the text of the older half of the selectors by fingerprints.
    pub(super) fn condense(&mut self) {
        let mut rows = NewRows::default();
        self.take_older_named(|kind, name, mark| rows.add(kind, name, mark));
        self.fingerprints.extend(rows);
        self.recount_prefix_lengths();
    }

    /// Turns the older half of the selectors into a purge of the whole service. Fingerprints are the older ones, so they go first.
    pub(super) fn widen(&mut self) {
        let mut widened = Marks(Vec::from_iter(self.fingerprints.take_older_half()));
        if widened.0.is_empty() {
            self.take_older_named(|_, _, mark| _ = widened.add(mark));
        }
        for mark in &widened.0 {
            self.whole.add(mark);
        }
        self.recount_prefix_lengths();
    }

    /// Removes the purges from before `oldest_ms`, and returns marks that cover them.
    pub(super) fn take_expired(&mut self, oldest_ms: UnixMs) -> Marks {
        let is_expired = |mark: &Mark| mark.at_ms < oldest_ms;
        let mut expired = self.fingerprints.take_expired(oldest_ms);
        for mark in self.whole.0.extract_if(.., |mark| is_expired(mark)) {
            expired.add(&mark);
        }
        self.take_named(is_expired, |_, _, mark| _ = expired.add(mark));
        if !expired.0.is_empty() {
            self.recount_prefix_lengths();
        }
        expired
    }

    /// Removes the older half of the named marks of the region that has the most, and passes each to `take`.
    fn take_older_named(&mut self, take: impl FnMut(Kind, &str, &Mark)) {
        let mut regions: BTreeMap<&Region, Vec<Version>> = BTreeMap::new();
        for mark in self.named_marks() {
            regions.entry(&mark.region).or_default().push(mark.version);
        }
        let Some((region, mut versions)) = regions.into_iter().max_by_key(|(_, versions)| versions.len())
        else {
            return;
        };
        let region = region.clone();
        let middle = (versions.len() - 1) / 2;
        let median = *versions.select_nth_unstable(middle).1;
        self.take_named(|mark| mark.region == region && mark.version <= median, take);
    }

    /// Removes named marks and passes each to `take`. A selector goes with its last mark.
    fn take_named(&mut self, is_taken: impl Fn(&Mark) -> bool, mut take: impl FnMut(Kind, &str, &Mark)) {
        for kind in Kind::ALL {
            let named = &mut self.named[kind as usize];
            named.retain(|name, marks| {
                for mark in marks.0.extract_if(.., |mark| is_taken(mark)) {
                    self.named_bytes -= size_of::<Mark>();
                    take(kind, name, &mark);
                }
                if marks.0.is_empty() {
                    self.named_bytes -= SELECTOR_BYTES + name.len();
                }
                !marks.0.is_empty()
            });
            named.shrink_to(2 * named.len());
        }
    }

    fn recount_prefix_lengths(&mut self) {
        let named = self.named[Kind::Prefix as usize].keys().map(String::len);
        self.prefix_lengths = named.chain(self.fingerprints.prefix_lengths().iter().copied()).collect();
    }
}
