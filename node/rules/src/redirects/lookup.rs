//! Finds the redirect of a request.
//!
//! 1. A filter of one bit for each path ends the search for nearly all requests that have no redirect.
//! 2. The hash of host, path and query leads to some lines, by a binary search.
//! 3. Each of those lines is compared with the request, and the most specific match wins.

use std::{borrow::Cow, iter::once, sync::Arc};

use starling_inputs::redirects::entry::{Line, Options, Source, is_below};
use starling_proto::cache::{
    key::{encode, split_query},
    path::resolved,
};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::facts::Facts;

/// One in so many requests without a redirect passes the filter.
const FILTER_BITS_PER_PATH: usize = 32;

/// The redirects of a list.
#[derive(Debug, Default)]
pub struct Redirects {
    segments: Vec<Arc<Segment>>,
    /// The spellings that any source needs.
    spellings: Vec<Spelling>,
    /// So many folders at the start of a path may have a redirect for their subpaths.
    folders_max: usize,
    filter: Vec<u64>,
}

/// Some lines with their index. A change of a list shares the segments that it leaves alone.
#[derive(Debug, Default)]
pub struct Segment {
    text: String,
    /// Sorted by key.
    slots: Vec<Slot>,
    spellings: Vec<Spelling>,
    folders_max: usize,
}

#[derive(Debug)]
struct Slot {
    key: u64,
    path_hash: u32,
    line_start: u32,
}

/// The form in which a source and a request are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Spelling {
    is_raw: bool,
    is_lower_case: bool,
}

/// A redirect that matches a request.
pub(crate) struct Found<'a> {
    pub specificity: Specificity,
    line: Line<'a>,
    /// What follows the source's path in that of the request.
    suffix: &'a str,
}

/// The greatest wins, by the first field that differs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Specificity {
    path_bytes: usize,
    has_query: bool,
    is_for_one_host: bool,
    host_bytes: usize,
    has_scheme: bool,
    is_for_one_path: bool,
    heeds_case: bool,
}

impl Segment {
    /// Indexes the lines of [`Redirect`](super::Redirect)s.
    pub fn new(text: String) -> Self {
        let mut segment = Self::default();
        let mut line_start = 0;
        for line in text.split_terminator('\n') {
            if let Ok(parsed) = Line::parse(line) {
                segment.index(&parsed, line_start);
            }
            line_start += line.len() as u32 + 1;
        }
        segment.slots.sort_by_key(|slot| slot.key);
        Self { text, ..segment }
    }

    pub fn lines(&self) -> impl Iterator<Item = &str> {
        self.text.split_terminator('\n')
    }

    fn index(&mut self, line: &Line<'_>, line_start: u32) {
        let spelling = Spelling::of(line.options);
        if !self.spellings.contains(&spelling) {
            self.spellings.push(spelling);
        }

        let source = Source::split(line.source);
        let mut path = &*spelling.path_of_source(source.path);
        if line.options.subpath_matching {
            path = path.trim_end_matches('/');
            self.folders_max = self.folders_max.max(path.split('/').count());
        }
        let path_hash = xxh3_64(path.as_bytes());
        let key = key_of(path_hash, source.host, &spelling.fold(source.query.unwrap_or_default()));
        self.slots.push(Slot { key, path_hash: path_hash as u32, line_start });
    }

    fn lines_at(&self, key: u64) -> impl Iterator<Item = Line<'_>> {
        let slots = &self.slots[self.slots.partition_point(|slot| slot.key < key)..];
        let slots = slots.iter().take_while(move |slot| slot.key == key);
        slots.filter_map(|slot| Line::parse(self.text[slot.line_start as usize..].lines().next()?).ok())
    }
}

impl Redirects {
    pub fn new(segments: Vec<Arc<Segment>>) -> Self {
        let mut spellings = Vec::from_iter(segments.iter().flat_map(|segment| segment.spellings.clone()));
        spellings.sort_unstable();
        spellings.dedup();
        let folders_max = segments.iter().map(|segment| segment.folders_max).max().unwrap_or(0);
        let redirects = Self { segments, spellings, folders_max, filter: Vec::new() };

        let words = (redirects.count() * FILTER_BITS_PER_PATH).div_ceil(64).next_power_of_two();
        let mut filter = vec![0; words];
        for segment in &redirects.segments {
            for slot in &segment.slots {
                let (word, bit) = place_in_filter(slot.path_hash, words);
                filter[word] |= bit;
            }
        }
        Self { filter, ..redirects }
    }

    pub fn count(&self) -> usize {
        self.segments.iter().map(|segment| segment.slots.len()).sum()
    }

    /// Whether a path without escapes passes the filter.
    #[inline]
    pub(crate) fn may_have(&self, path: &str) -> bool {
        let mut passes = false;
        for spelling in &self.spellings {
            self.probe(&spelling.fold(path), |_| passes = true);
        }
        passes
    }

    /// Replaces `best` with each match that is more specific.
    #[inline]
    pub(crate) fn search<'a>(&'a self, facts: &Facts<'a>, best: &mut Option<Found<'a>>) {
        for &spelling in &self.spellings {
            self.probe(&spelling.path_of_request(facts), |path_hash| {
                self.search_path(path_hash, spelling, facts, best)
            });
        }
    }

    /// Calls `visit` with the hashes of the path and its folders that pass the filter.
    #[inline]
    fn probe(&self, path: &str, mut visit: impl FnMut(u64)) {
        let mut probe = |path: &str| {
            let hash = xxh3_64(path.as_bytes());
            let (word, bit) = place_in_filter(hash as u32, self.filter.len());
            if self.filter[word] & bit != 0 {
                visit(hash);
            }
        };
        probe(path);
        if self.folders_max > 0 {
            for (end, _) in path.match_indices('/').take(self.folders_max) {
                probe(&path[..end]);
            }
        }
    }

    #[inline(never)]
    fn search_path<'a>(
        &'a self,
        path_hash: u64,
        spelling: Spelling,
        facts: &Facts<'a>,
        best: &mut Option<Found<'a>>,
    ) {
        let query = encode(spelling.target(facts).1);
        let query = spelling.fold(&query);
        let domains = facts.host.match_indices('.').map(|(dot, _)| &facts.host[dot + 1..]);
        for host in ["", facts.host].into_iter().chain(domains) {
            for query in once("").chain((!query.is_empty()).then_some(&*query)) {
                let key = key_of(path_hash, host, query);
                let lines = self.segments.iter().flat_map(|segment| segment.lines_at(key));
                for found in lines.filter_map(|line| Found::of(line, facts)) {
                    if best.as_ref().is_none_or(|best| best.specificity < found.specificity) {
                        *best = Some(found);
                    }
                }
            }
        }
    }
}

fn key_of(path_hash: u64, host: &str, query: &str) -> u64 {
    xxh3_64_with_seed(query.as_bytes(), xxh3_64_with_seed(host.as_bytes(), path_hash))
}

/// The word and the bit of a hash. The number of words is a power of two.
#[inline]
fn place_in_filter(hash: u32, words: usize) -> (usize, u64) {
    ((hash / 64) as usize & (words - 1), 1 << (hash % 64))
}

impl Spelling {
    fn of(options: Options) -> Self {
        Self { is_raw: options.raw, is_lower_case: options.ignore_case }
    }

    #[inline]
    fn fold(self, text: &str) -> Cow<'_, str> {
        if self.is_lower_case { Cow::Owned(text.to_ascii_lowercase()) } else { Cow::Borrowed(text) }
    }

    /// The path and the query of a request, with their escapes.
    #[inline]
    fn target<'a>(self, facts: &Facts<'a>) -> (&'a str, &'a str) {
        let (path, query) =
            if self.is_raw { split_query(&facts.request.target) } else { (facts.path, facts.query) };
        (path, query.unwrap_or_default())
    }

    #[inline]
    fn path_of_request<'a>(self, facts: &Facts<'a>) -> Cow<'a, str> {
        if !self.is_raw {
            return self.fold(facts.reading.path());
        }
        // A source has escapes for `|` and its kin, which clients may leave out.
        match encode(self.target(facts).0) {
            Cow::Borrowed(path) => self.fold(path),
            Cow::Owned(path) => Cow::Owned(self.fold(&path).into_owned()),
        }
    }

    fn path_of_source(self, path: &str) -> Cow<'_, str> {
        if self.is_raw { self.fold(path) } else { Cow::Owned(self.fold(&resolved(path)).into_owned()) }
    }
}

impl<'a> Found<'a> {
    pub(super) fn of(line: Line<'a>, facts: &Facts<'a>) -> Option<Self> {
        let options = line.options;
        let source = Source::split(line.source);
        let spelling = Spelling::of(options);
        let (escaped_path, query) = spelling.target(facts);

        let is_subdomain = facts.host.strip_suffix(source.host).is_some_and(|start| start.ends_with('.'));
        let has_host = source.host.is_empty()
            || source.host == facts.host
            || (options.include_subdomains && is_subdomain);
        let has_scheme = source.scheme.is_empty() || source.scheme == facts.request.scheme.as_str();
        let has_query =
            source.query.is_none_or(|wanted| spelling.fold(wanted) == spelling.fold(&encode(query)));
        if !(has_host && has_scheme && has_query) {
            return None;
        }

        let wanted = spelling.path_of_source(source.path);
        let path = spelling.path_of_request(facts);
        let mut suffix = "";
        if path != wanted {
            if !(options.subpath_matching && is_below(&path, &wanted)) {
                return None;
            }
            let depth = source.path.trim_end_matches('/').matches('/').count();
            suffix = &escaped_path[escaped_path.match_indices('/').nth(depth)?.0..];
        }

        let specificity = Specificity {
            path_bytes: wanted.len(),
            has_query: source.query.is_some(),
            is_for_one_host: !source.host.is_empty() && !options.include_subdomains,
            host_bytes: source.host.len(),
            has_scheme: !source.scheme.is_empty(),
            is_for_one_path: !options.subpath_matching,
            heeds_case: !options.ignore_case,
        };
        Some(Self { specificity, line, suffix })
    }

    pub fn status(&self) -> u16 {
        self.line.status
    }

    pub fn location(&self, facts: &Facts<'_>) -> String {
        let Line { target, options, .. } = self.line;
        let (url, fragment) = target.split_at(target.find('#').unwrap_or(target.len()));
        let (url, own_query) = split_query(url);

        let mut location = url.to_owned();
        if options.preserve_path_suffix && !self.suffix.is_empty() {
            location = [url.trim_end_matches('/'), self.suffix].concat();
        }
        if url.starts_with("//") && !url.trim_matches('/').is_empty() {
            location = format!("{}:{location}", facts.request.scheme.as_str());
        } else if location.starts_with("//") {
            // The request must not turn a path into a host.
            location = format!("/{}", location.trim_start_matches('/'));
        }

        let own_query = own_query.unwrap_or_default();
        let (_, request_query) = Spelling::of(options).target(facts);
        let queries = if options.preserve_query_string {
            ["", request_query]
        } else if options.append_query_string {
            [own_query, request_query]
        } else {
            [own_query, ""]
        };
        for (query, separator) in queries.into_iter().filter(|query| !query.is_empty()).zip(["?", "&"]) {
            location.extend([separator, query]);
        }
        encode(&(location + fragment)).into_owned()
    }
}
