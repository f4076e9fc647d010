//! The purge table: for each selector, the last purge that named it.
//!
//! [`PurgeTable::check`] runs on an object's first hit after each purge, and allocates nothing.
//!
//! Invariants:
//! - Entries of a region are applied in order, once; a gap or another epoch is an [`ApplyError`].
//! - `seq` grows by one with every applied entry, so an object checked at the present `seq` needs no look.
//! - A mark is dropped only when the floor of its region, or a mark of the whole service, takes its place. So purged
//!   content stays purged whatever a clock says (P10).

mod orphans;

use std::{
    borrow::Cow,
    collections::{BTreeMap, HashMap},
};

pub use self::orphans::Orphans;
use super::{Entry, Mode, Purge, Region, Selector, Version, Versions};
use crate::{Authority, UnixMs, cache::key::encode};

/// A selector's overhead beyond its name and marks: a slot in a half-full map, and two allocations.
const SELECTOR_BYTES: usize = 128;

/// Begins a tag that holds the URL of a part which the object was made from.
const PART_URL: &str = "starling-part:";

/// An object's purge status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purged {
    /// No purge after its stamp names it.
    No,
    /// Soft-purged: revalidate before use, or serve stale where allowed.
    Soft,
    /// The stamp is from another epoch of a log, or predates entries that this node skipped. Revalidate before use.
    Unknown,
    /// Hard-purged: the object must not be used.
    Hard,
}

/// Why an entry was not applied. The table is as it was before.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// Entries before this one have not been applied yet.
    #[error("{region}: entry {got} does not follow {applied}; the entries between are missing")]
    Gap {
        region: Region,
        /// The last entry applied.
        applied: u64,
        /// The entry that was given.
        got: u64,
    },
    /// This entry, or a later one, has been applied already.
    #[error("{region}: entry {got} has been applied already")]
    Old {
        region: Region,
        /// The entry that was given.
        got: u64,
    },
}

/// The identity of an object, as purges see it.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// The service it belongs to.
    pub service: &'a str,
    /// `host/path?query`, normalised as in [`Selector::Url`].
    pub url: &'a str,
    /// The tags its origin gave it.
    pub tags: &'a [String],
}

impl<'a> Subject<'a> {
    /// The host and its port, if it has one: what stands before the first `/` of the URL.
    pub fn authority(&self) -> &'a str {
        self.url.split('/').next().unwrap_or(self.url)
    }

    /// The host without its port.
    pub fn host(&self) -> &'a str {
        Authority::split(self.authority()).host()
    }

    /// The tag by which purges of `url` also cover an object that was made from it. A comma would end the tag, so `|` stands
    /// for it, which no normalised URL has.
    #[doc(hidden)]
    pub fn tag_for_part(url: &str) -> String {
        format!("{PART_URL}{}", url.replace(',', "|"))
    }

    /// The URLs that [`Self::tag_for_part`] has put among the tags.
    #[doc(hidden)]
    pub fn part_urls(self) -> impl Iterator<Item = Cow<'a, str>> {
        let escaped = self.tags.iter().filter_map(|tag| tag.strip_prefix(PART_URL));
        escaped.map(|url| if url.contains('|') { url.replace('|', ",").into() } else { url.into() })
    }

    /// What prefixes are compared with: the URL without its query.
    fn path(&self) -> &'a str {
        self.url.split('?').next().unwrap_or(self.url)
    }
}

/// The last purge of each selector, of every region.
#[derive(Clone, Debug, Default)]
pub struct PurgeTable {
    services: HashMap<String, ServiceTable>,
    applied: Versions,
    /// Entries up to these positions may be missing, so older objects are revalidated. A new epoch has a floor at its
    /// start, since the end of the previous one may never have arrived.
    floors: Versions,
    seq: u64,
    /// Sums over all services, kept here because every purge is checked against their limits.
    selectors: usize,
    bytes: usize,
}

/// The purges of one service, by the kind of their selector.
#[derive(Clone, Debug, Default)]
struct ServiceTable {
    whole: Marks,
    hosts: HashMap<String, Marks>,
    urls: HashMap<String, Marks>,
    tags: HashMap<String, Marks>,
    prefixes: HashMap<String, Marks>,
    /// How many prefix selectors have each length in bytes: a lookup tries only lengths that exist.
    prefix_lengths: BTreeMap<usize, usize>,
    /// The memory that all selectors take, but for that of the whole service.
    bytes: usize,
}

/// The last purges of one selector, per region, epoch and mode.
#[derive(Clone, Debug, Default)]
struct Marks(Vec<Mark>);

/// The last purge of one selector in one region, by mode.
#[derive(Clone, Debug)]
struct Mark {
    region: Region,
    mode: Mode,
    version: Version,
    at_ms: UnixMs,
}

impl PurgeTable {
    /// An empty table whose regions stand at `applied`, of which entries up to `floors` are left out.
    pub fn new(applied: Versions, floors: Versions) -> Self {
        Self { applied, floors, ..Self::default() }
    }

    /// The position up to which each region's entries were skipped, if any.
    pub fn floors(&self) -> &Versions {
        &self.floors
    }

    /// How far each region's log is applied.
    pub fn applied(&self) -> &Versions {
        &self.applied
    }

    /// Grows by one with every applied entry; an object checked at this number is not checked again.
    pub fn seq(&self) -> u64 {
        self.seq
    }

    /// The number of selectors in the table.
    pub fn len(&self) -> usize {
        self.selectors
    }

    /// The memory that the selectors take, as an estimate.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Applies the next entry of a region. The first entry of a later epoch starts that region anew.
    pub fn apply(&mut self, entry: &Entry) -> Result<(), ApplyError> {
        let Version { epoch, index: got } = entry.version;
        let old = || ApplyError::Old { region: entry.region.clone(), got };
        let stood = self.applied.get(&entry.region);
        let applied = match stood {
            Some(at) if at.epoch > epoch => return Err(old()),
            Some(at) if at.epoch == epoch => at.index,
            Some(_) | None => 0,
        };
        if got <= applied {
            return Err(old());
        }
        if got - applied > 1 {
            return Err(ApplyError::Gap { region: entry.region.clone(), applied, got });
        }
        if stood.is_some_and(|at| at.epoch < epoch) {
            self.floors.set(entry.region.clone(), Version { epoch, index: 0 });
        }
        self.mark(entry);
        self.applied.set(entry.region.clone(), entry.version);
        self.seq += 1;
        Ok(())
    }

    /// Moves a region's log on to `version` without its entries: what was fetched before them is revalidated. A
    /// later epoch starts the region anew; a step back is an error.
    pub fn skip(&mut self, region: &Region, version: Version) -> Result<(), ApplyError> {
        let stood = self.applied.get(region);
        let applied = stood.unwrap_or_default();
        if applied > version {
            return Err(ApplyError::Old { region: region.clone(), got: version.index });
        }
        let is_reborn = stood.is_some_and(|at| at.epoch < version.epoch);
        let known = if applied.epoch == version.epoch { applied.index } else { 0 };
        if is_reborn || version.index > known {
            self.floors.set(region.clone(), version);
        }
        self.applied.set(region.clone(), version);
        self.seq += 1;
        Ok(())
    }

    /// Puts back an entry that was applied before a restart, in any order; `applied` is not moved.
    pub fn restore(&mut self, entry: &Entry) {
        self.mark(entry);
        self.seq += 1;
    }

    /// Whether an object with this identity and stamp is purged.
    pub fn check(&self, subject: Subject<'_>, stamp: &Versions) -> Purged {
        let unknown =
            if self.is_reborn(stamp) || self.is_below_floor(stamp) { Purged::Unknown } else { Purged::No };
        let Some(service) = self.services.get(subject.service) else { return unknown };
        let judge = |subject: Subject<'_>| service.matching(subject).map(|mark| mark.judge(stamp)).max();
        let of_parts =
            subject.part_urls().filter_map(|url| judge(Subject { url: &url, tags: &[], ..subject }));
        let named = judge(subject).max(of_parts.max());
        named.map_or(unknown, |named| named.max(unknown))
    }

    /// Drops purges committed before `oldest_ms`, the fetch time of the oldest usable object. Returns the number of
    /// selectors removed. The floors rise over these purges, because the time may be wrong.
    pub fn sweep(&mut self, oldest_ms: UnixMs) -> usize {
        let before = self.len();
        for service in self.services.values_mut() {
            let expired = service.narrow().chain(&service.whole.0).filter(|mark| mark.at_ms < oldest_ms);
            expired.for_each(|mark| self.floors.raise(&mark.region, mark.version));
            service.sweep(oldest_ms);
        }
        self.services.retain(|_, service| service.len() > 0);
        self.recount();
        before - self.len()
    }

    /// While over `selectors_max` or `bytes_max`, widens the older half of the largest service's selectors into a purge
    /// of that whole service. This only purges more, and affects no other service. Each service keeps at least one
    /// selector. Returns the number removed.
    pub fn compact(&mut self, selectors_max: usize, bytes_max: usize) -> usize {
        let before = self.len();
        while self.len() > selectors_max || self.bytes() > bytes_max {
            let Some(service) = self.services.values_mut().max_by_key(|service| service.bytes) else { break };
            let Some((region, upto)) = service.older_half() else { break };
            service.widen(&region, upto);
            self.recount();
        }
        before.saturating_sub(self.len())
    }

    /// Whether a selector of a service still has a mark of its own: it is neither too old nor merged.
    pub fn contains(&self, service: &str, selector: &Selector) -> bool {
        self.services.get(service).is_some_and(|service| match selector {
            Selector::Service => !service.whole.0.is_empty(),
            Selector::Host(host) => service.hosts.contains_key(host),
            Selector::Url(url) => service.urls.contains_key(url),
            Selector::Tag(tag) => service.tags.contains_key(tag),
            Selector::Prefix(prefix) => service.prefixes.contains_key(prefix),
        })
    }

    fn recount(&mut self) {
        self.selectors = self.services.values().map(ServiceTable::len).sum();
        self.bytes = self.services.values().map(|service| service.bytes).sum();
    }

    /// Whether any region's log has begun a new epoch since the stamp (promise P6).
    fn is_reborn(&self, stamp: &Versions) -> bool {
        stamp.iter().any(|(region, at)| self.applied.get(region).is_some_and(|now| now.epoch != at.epoch))
    }

    /// Whether entries that are not in the table came after the stamp.
    fn is_below_floor(&self, stamp: &Versions) -> bool {
        self.floors.iter().any(|(region, floor)| {
            stamp.get(region).is_none_or(|at| at.epoch == floor.epoch && at.index < floor.index)
        })
    }

    fn mark(&mut self, entry: &Entry) {
        let Some(Purge { service, selectors, mode }) = entry.purge() else { return };
        let service = self.services.entry(service.clone()).or_default();
        let Entry { region, version, at_ms, .. } = entry;
        let mark = Mark { region: region.clone(), mode: *mode, version: *version, at_ms: *at_ms };
        let (len, bytes) = (service.len(), service.bytes);
        for selector in selectors {
            service.mark(selector, &mark);
            if let Some(selector) = encoded(selector) {
                service.mark(&selector, &mark);
            }
        }
        self.selectors += service.len() - len;
        self.bytes += service.bytes - bytes;
    }
}

/// Converts a first-release URL selector, which uses browser spelling, to the current key form.
fn encoded(selector: &Selector) -> Option<Selector> {
    match selector {
        Selector::Url(url) => owned(encode(url)).map(Selector::Url),
        Selector::Prefix(prefix) => owned(encode(prefix)).map(Selector::Prefix),
        _ => None,
    }
}

fn owned(text: Cow<'_, str>) -> Option<String> {
    match text {
        Cow::Borrowed(_) => None,
        Cow::Owned(text) => Some(text),
    }
}

impl ServiceTable {
    fn len(&self) -> usize {
        let named = self.hosts.len() + self.urls.len() + self.tags.len() + self.prefixes.len();
        named + usize::from(!self.whole.0.is_empty())
    }

    fn mark(&mut self, selector: &Selector, mark: &Mark) {
        let (kind, name) = match selector {
            Selector::Service => {
                self.whole.add(mark);
                return;
            }
            Selector::Host(host) => (&mut self.hosts, host),
            Selector::Url(url) => (&mut self.urls, url),
            Selector::Tag(tag) => (&mut self.tags, tag),
            Selector::Prefix(prefix) => {
                if !self.prefixes.contains_key(prefix) {
                    *self.prefix_lengths.entry(prefix.len()).or_default() += 1;
                }
                (&mut self.prefixes, prefix)
            }
        };
        let is_new = match kind.get_mut(name) {
            Some(marks) => marks.add(mark),
            None => {
                self.bytes += SELECTOR_BYTES + name.len();
                kind.entry(name.clone()).or_default().add(mark)
            }
        };
        self.bytes += usize::from(is_new) * size_of::<Mark>();
    }

    /// The marks of all selectors that name the subject.
    fn matching<'a>(&'a self, subject: Subject<'a>) -> impl Iterator<Item = &'a Mark> {
        let (authority, host, path) = (subject.authority(), subject.host(), subject.path());
        let has_port = authority != host && !self.prefixes.is_empty();
        let without_port =
            has_port.then(|| Cow::Owned([host, &path[authority.len().min(path.len())..]].concat()));
        let authority = self.hosts.get(authority).filter(|_| authority != host);
        let host = self.hosts.get(host);
        let url = self.urls.get(subject.url);
        let tags = subject.tags.iter().filter_map(|tag| self.tags.get(tag));
        let prefixes = std::iter::once(Cow::Borrowed(path)).chain(without_port).flat_map(move |path| {
            let lengths = self.prefix_lengths.range(..=path.len());
            lengths.filter_map(move |(length, _)| self.prefixes.get(path.get(..*length)?))
        });
        let whole = std::iter::once(&self.whole);
        whole.chain(authority).chain(host).chain(url).chain(tags).chain(prefixes).flat_map(|marks| &marks.0)
    }

    /// All marks but those of the whole service.
    fn narrow(&self) -> impl Iterator<Item = &Mark> {
        let kinds = [&self.hosts, &self.urls, &self.tags, &self.prefixes];
        kinds.into_iter().flat_map(HashMap::values).flat_map(|marks| &marks.0)
    }

    /// The region with the most marks, those of the whole service aside, and the place of the middle one.
    fn older_half(&self) -> Option<(Region, Version)> {
        let mut regions: BTreeMap<&Region, Vec<Version>> = BTreeMap::new();
        for mark in self.narrow() {
            regions.entry(&mark.region).or_default().push(mark.version);
        }
        let (region, mut places) = regions.into_iter().max_by_key(|(_, places)| places.len())?;
        let middle = (places.len() - 1) / 2;
        let (_, middle, _) = places.select_nth_unstable(middle);
        Some((region.clone(), *middle))
    }

    /// Turns a region's marks up to `upto` into marks on the whole service.
    fn widen(&mut self, region: &Region, upto: Version) {
        let mut widened = Marks::default();
        self.retain_narrow(|mark| {
            let keeps = mark.region != *region || mark.version > upto;
            if !keeps {
                widened.add(mark);
            }
            keeps
        });
        for mark in &widened.0 {
            self.whole.add(mark);
        }
    }

    fn sweep(&mut self, oldest_ms: UnixMs) {
        self.whole.0.retain(|mark| mark.at_ms >= oldest_ms);
        self.retain_narrow(|mark| mark.at_ms >= oldest_ms);
    }

    /// Drops marks, those of the whole service aside, and the selectors that have none left.
    fn retain_narrow(&mut self, mut keeps: impl FnMut(&Mark) -> bool) {
        let bytes = &mut self.bytes;
        let mut retain = |name: &str, marks: &mut Marks| {
            let before = marks.0.len();
            marks.0.retain(&mut keeps);
            let stays = !marks.0.is_empty();
            *bytes -= (before - marks.0.len()) * size_of::<Mark>();
            *bytes -= if stays { 0 } else { SELECTOR_BYTES + name.len() };
            stays
        };
        for kind in [&mut self.hosts, &mut self.urls, &mut self.tags] {
            kind.retain(|name, marks| retain(name, marks));
            kind.shrink_to(2 * kind.len());
        }
        let lengths = &mut self.prefix_lengths;
        self.prefixes.retain(|prefix, marks| {
            let stays = retain(prefix, marks);
            if !stays && let Some(count) = lengths.get_mut(&prefix.len()) {
                *count -= 1;
                if *count == 0 {
                    lengths.remove(&prefix.len());
                }
            }
            stays
        });
        self.prefixes.shrink_to(2 * self.prefixes.len());
    }
}

impl Marks {
    /// Returns whether the number of marks grew.
    fn add(&mut self, new: &Mark) -> bool {
        // Keep marks of other epochs: entries are restored in any order, and objects of both may exist.
        let same = |old: &&mut Mark| {
            old.region == new.region && old.mode == new.mode && old.version.epoch == new.version.epoch
        };
        match self.0.iter_mut().find(same) {
            Some(old) => {
                old.version.index = old.version.index.max(new.version.index);
                // The proposer's clock may have stepped back between the two; the sweep must not come early.
                old.at_ms = old.at_ms.max(new.at_ms);
                false
            }
            None => {
                // Most selectors only ever have one mark.
                self.0.reserve_exact(1);
                self.0.push(new.clone());
                true
            }
        }
    }
}

impl Mark {
    fn judge(&self, stamp: &Versions) -> Purged {
        // A stamp precedes all purges of later epochs, and all purges of regions that it does not list.
        let purged = stamp.get(&self.region).is_none_or(|at| at < self.version);
        match (purged, self.mode) {
            (false, _) => Purged::No,
            (true, Mode::Soft) => Purged::Soft,
            (true, Mode::Hard) => Purged::Hard,
        }
    }
}

#[cfg(test)]
mod tests;
