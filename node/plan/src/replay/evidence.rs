//! What a log shows about its content: where it is the same, what it varies by, and how long it lives.
//!
//! A log has no bodies, so responses count as the same content if they have the same size.

use std::io;

use super::{
    Map,
    log::{Class, Kind, Log, Reason, Tables, UNSTORED},
    spool::{Request, mix},
};

/// Each table of URLs has at most this many. The popular ones appear early.
const URLS_MAX: usize = 450_000;
/// The equal sizes that are needed as evidence.
const EQUAL_MIN: u64 = 10;
/// The same content has a size for each coding.
const CODINGS: usize = 4;
/// A variant is still stored after so many later ones.
const VARIANTS_KEPT: u32 = 32;

pub(super) struct Evidence {
    /// By the URL without tracking parameters.
    urls: Map<OfUrl>,
    paths: Map<OfPath>,
    pub sections: Vec<OfSection>,
    /// The requests by section and reason.
    counts: Map<u64>,
    /// Between responses whose URLs differ only in that parameter, and between those that differ in others too.
    parameters: Vec<[Comparisons; 2]>,
}

#[derive(Clone, Default)]
pub(super) struct OfSection {
    /// Between responses for one URL.
    repeats: Comparisons,
    /// Between responses for one path with different queries.
    queries: Comparisons,
    /// Between responses for one URL under different keys.
    pub split: Comparisons,
    /// The hits and the variant misses of user agents that were new to a varying URL.
    new_agents: (u64, u64),
    known_agent_misses: u64,
    /// Some URL has more variants than the two that `Accept-Encoding` makes.
    pub has_many_variants: bool,
    /// The requests that lacked a lifetime or had a cookie, for paths that also set cookies.
    pub in_sessions: u64,
    /// The shortest time after which an object had expired.
    expired_ms: Option<u64>,
}

/// The comparisons of sizes.
#[derive(Clone, Copy, Default)]
pub(super) struct Comparisons {
    pub equal: u64,
    different: u64,
}

#[derive(Default)]
struct OfUrl {
    /// The first key of a request without tracking parameters.
    key: Option<u64>,
    sizes: LastSizes,
}

#[derive(Default)]
struct OfPath {
    /// The greatest age of a hit.
    fresh_ms: u64,
    varies: bool,
    sets_cookies: bool,
}

#[derive(Default)]
struct OfKey {
    fetched_ms: u64,
    variant_misses: u32,
    losses: u32,
    first_agent: u32,
}

/// Hashes of the last distinct sizes, the latest first, each with a hash of what was requested. A free place has size 0.
#[derive(Default)]
struct LastSizes([(u16, u16); CODINGS]);

/// The tables that are needed only while the evidence is gathered.
#[derive(Default)]
struct Seen {
    without: Map<LastSizes>,
    keys: Map<OfKey>,
    /// The variant misses that a key had when a user agent first requested it.
    agents: Map<u32>,
}

impl Evidence {
    pub fn gather(log: &Log) -> io::Result<Self> {
        let Tables { sections, parameters, reasons, .. } = &log.tables;
        let kinds: Vec<_> = parameters.items.iter().map(|one| one.kind()).collect();
        let mut evidence = Self {
            urls: Map::default(),
            paths: Map::default(),
            sections: vec![OfSection::default(); sections.items.len()],
            counts: Map::default(),
            parameters: vec![Default::default(); kinds.len()],
        };
        let mut seen = Seen::default();
        log.spool.for_each(|request| {
            let reason = &reasons.items[usize::from(request.reason)];
            if !matches!(reason.class, Class::Hit | Class::Absent | Class::Unknown) {
                *evidence.counts.entry(cell(request.section as usize, request.reason.into())).or_default() +=
                    1;
            }
            evidence.compare_url(request, reason.class, &kinds);
            evidence.compare_queries(request, &kinds, &mut seen);
            if reason.class != Class::Unknown {
                evidence.follow_object(request, reason, &mut seen);
            }
        })?;
        Ok(evidence)
    }

    pub fn count(&self, section: usize, reason: usize) -> u64 {
        self.counts.get(&cell(section, reason)).copied().unwrap_or(0)
    }

    /// Whether the value of a parameter leaves the size as it is.
    pub fn is_idle(&self, parameter: usize) -> bool {
        let [alone, with_others] = self.parameters[parameter];
        alone.or(with_others).is_same_content()
    }

    /// The cache key of a URL without tracking parameters.
    pub fn key_of(&self, url: u64) -> u64 {
        self.urls.get(&url).and_then(|url| url.key).unwrap_or(url)
    }

    pub fn varies(&self, request: &Request<'_>) -> bool {
        self.paths.get(&request.path).is_some_and(|path| path.varies)
    }

    /// The shortest lifetime in the request's section, unless its path is known to live longer.
    pub fn lifetime_ms(&self, request: &Request<'_>) -> u64 {
        let fresh_ms = || self.paths.get(&request.path).map_or(0, |path| path.fresh_ms);
        self.sections[request.section as usize].expired_ms.map_or(u64::MAX, |ms| ms.max(fresh_ms()))
    }

    fn compare_url(&mut self, request: &Request<'_>, class: Class, kinds: &[Kind]) {
        let tracks = |name: u8| kinds[usize::from(name)] == Kind::Tracking;
        let Some(url) = entry(&mut self.urls, request.url(tracks)) else { return };
        let section = &mut self.sections[request.section as usize];
        let is_equal = url.sizes.compare(request.bytes, None);
        // A hit repeats a stored body, which says nothing about the origin.
        if class != Class::Hit {
            section.repeats.add(is_equal);
        }
        let is_bare = !request.parameters.iter().any(|[name, ..]| tracks(*name));
        if is_bare && *url.key.get_or_insert(request.key) != request.key && class == Class::Absent {
            section.split.add(is_equal);
        }
    }

    fn compare_queries(&mut self, request: &Request<'_>, kinds: &[Kind], seen: &mut Seen) {
        let kind = |name: u8| kinds[usize::from(name)];
        for &[name, low, high, ..] in
            request.parameters.iter().filter(|[name, ..]| kind(*name) == Kind::Unknown)
        {
            let mut compare = |rest| {
                let value = u16::from_le_bytes([low, high]);
                entry(&mut seen.without, mix(rest, name.into()))?.compare(request.bytes, Some(value))
            };
            let rest = request.url(|other| other == name || kind(other) == Kind::Tracking);
            let least = request.url(|other| kind(other) != Kind::Significant);
            let alone = compare(rest);
            let with_others = if least == rest { alone } else { compare(least) };
            self.parameters[usize::from(name)][0].add(alone);
            self.parameters[usize::from(name)][1].add(with_others);
            self.sections[request.section as usize].queries.add(with_others);
        }
    }

    fn follow_object(
        &mut self,
        request: &Request<'_>,
        Reason { class, label, .. }: &Reason,
        seen: &mut Seen,
    ) {
        let Some(path) = entry(&mut self.paths, request.path) else { return };
        let section = &mut self.sections[request.section as usize];
        path.sets_cookies |= label == "set-cookie";
        path.varies |= *class == Class::OtherVariant;
        section.in_sessions +=
            u64::from(path.sets_cookies && (label == "cookie" || UNSTORED.contains(&&**label)));
        if *class == Class::Uncacheable {
            return;
        }
        let Some(key) = entry(&mut seen.keys, request.key) else { return };
        let age_ms = request.time_ms.checked_sub(key.fetched_ms).filter(|_| key.fetched_ms > 0);
        match (class, age_ms) {
            (Class::Hit, Some(ms)) => path.fresh_ms = path.fresh_ms.max(ms),
            // A younger one has shared another request's fetch.
            (Class::Expired, Some(ms)) if ms >= path.fresh_ms => {
                section.expired_ms = Some(section.expired_ms.map_or(ms, |known| known.min(ms)));
            }
            _ => {}
        }
        if !matches!(class, Class::Hit | Class::OtherVariant) {
            key.fetched_ms = request.time_ms;
        }
        // A key that was absent has lost its variants, so all user agents are new to it again.
        if matches!(class, Class::Absent | Class::Refetched) {
            (key.variant_misses, key.losses) = (0, key.losses.wrapping_add(1));
        }
        let is_miss = *class == Class::OtherVariant;
        key.variant_misses = key.variant_misses.saturating_add(is_miss.into());
        section.has_many_variants |= key.variant_misses > 1;
        let agent = mix(request.key, u64::from(key.losses) << 32 | u64::from(request.agent));
        if key.variant_misses == 0 {
            key.first_agent = request.agent;
        } else if let Some(since) = entry(&mut seen.agents, agent) {
            if *since == 0 && request.agent != key.first_agent {
                *since = key.variant_misses;
                section.new_agents.0 += u64::from(*class == Class::Hit);
                section.new_agents.1 += u64::from(is_miss);
            } else if key.variant_misses.saturating_sub(*since) < VARIANTS_KEPT {
                section.known_agent_misses += u64::from(is_miss);
            }
        }
    }
}

impl OfSection {
    pub fn is_same_content(&self) -> bool {
        self.repeats.or(self.queries).is_same_content()
    }

    /// With `Vary: Cookie` new user agents miss too, but so do known ones.
    pub fn varies_by_agent(&self) -> bool {
        let (hits, misses) = self.new_agents;
        misses > 10 * hits.max(self.known_agent_misses)
    }
}

impl Comparisons {
    /// Updates change the size of the same content now and then.
    pub fn is_same_content(self) -> bool {
        self.equal >= EQUAL_MIN && self.equal >= 2 * self.different
    }

    fn add(&mut self, is_equal: Option<bool>) {
        self.equal += u64::from(is_equal == Some(true));
        self.different += u64::from(is_equal == Some(false));
    }

    /// The weaker evidence counts only if there is next to none of this.
    fn or(self, weaker: Self) -> Self {
        let count = |of: Self| of.equal + of.different;
        if count(self) < EQUAL_MIN.max(count(weaker) / 20) { weaker } else { self }
    }
}

impl LastSizes {
    /// Records a size, and returns whether it is a known one. With a value, only the sizes of other values count.
    fn compare(&mut self, bytes: Option<u32>, value: Option<u16>) -> Option<bool> {
        let size = (bytes? % u32::from(u16::MAX)) as u16 + 1;
        let is_other = |(size, known): (u16, u16)| size > 0 && value != Some(known);
        let found = self.0.iter().position(|(known, _)| *known == size);
        let is_equal = found.is_some_and(|at| is_other(self.0[at]));
        let result = (is_equal || is_other(self.0[0])).then_some(is_equal);
        self.0[..=found.unwrap_or(CODINGS - 1)].rotate_right(1);
        self.0[0] = (size, value.unwrap_or(0));
        result
    }
}

/// The entry of a key, unless the table has no room for it.
fn entry<T: Default>(map: &mut Map<T>, key: u64) -> Option<&mut T> {
    if map.len() < URLS_MAX { Some(map.entry(key).or_default()) } else { map.get_mut(&key) }
}

fn cell(section: usize, reason: usize) -> u64 {
    (section << 8 | reason) as u64
}
