//! The purge table: for each selector, the last purge that named it.
//!
//! [`PurgeTable::check`] runs on an object's first hit after each purge. It rarely allocates.
//!
//! Invariants:
//! - Entries of a region are applied in order, once; a gap or another epoch is an [`ApplyError`].
//! - `seq` grows by one with every applied entry, so an object checked at the present `seq` needs no look.
//! - A mark is dropped only when the floor of its region, or a mark of the whole service, takes its place. So purged
//!   content stays purged whatever a clock says (P10).

mod fingerprints;
mod names;
mod orphans;
mod service;

use std::{borrow::Cow, collections::HashMap};

pub use self::orphans::Orphans;
use self::{fingerprints::ROW_BYTES, service::ServiceTable};
use super::{Entry, HiddenUrl, Mode, Purge, Region, Selector, Version, Versions};
use crate::{Authority, UnixMs, cache::key::encode};

/// The text of the latest selectors may always take the table's memory divided by this. Fingerprints get the rest.
const NAMED_PART: usize = 8;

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
        let mut purged = unknown;
        let mut judge = |mark: &Mark| purged = purged.max(mark.judge(stamp));
        service.each_matching(subject, &mut judge);
        for url in subject.part_urls() {
            service.each_matching(Subject { url: &url, tags: &[], ..subject }, &mut judge);
        }
        purged
    }

    /// Drops purges committed before `oldest_ms`, the fetch time of the oldest usable object. Returns the number of
    /// selectors removed. The floors rise over these purges, because the time may be wrong.
    pub fn sweep(&mut self, oldest_ms: UnixMs) -> usize {
        let before = self.len();
        for service in self.services.values_mut() {
            for mark in service.take_expired(oldest_ms).0 {
                self.floors.raise(&mark.region, mark.version);
            }
        }
        self.services.retain(|_, service| service.len() > 0);
        self.recount();
        before - self.len()
    }

    /// Brings the table within its limits, and returns the number of selectors that had to be widened for it.
    ///
    /// Older selectors first give up their text for [`fingerprints`], which costs no hit. As a last resort, the older half of the
    /// largest service's selectors becomes a purge of that whole service. This only purges more, and affects no other service. Each
    /// service keeps at least one selector.
    pub fn compact(&mut self, selectors_max: usize, bytes_max: usize) -> usize {
        let mut widened = 0;
        while self.len() > selectors_max || self.bytes() > bytes_max {
            let named_bytes: usize = self.services.values().map(|service| service.named_bytes).sum();
            let may_condense = self.bytes() > bytes_max && named_bytes > bytes_max / NAMED_PART;
            let size =
                |service: &ServiceTable| if may_condense { service.named_bytes } else { service.bytes() };
            let largest = self.services.values_mut().max_by_key(|service| size(service));
            let Some(service) = largest.filter(|service| size(service) > 0) else { break };
            if may_condense {
                service.condense();
            } else {
                let before = service.len();
                service.widen();
                widened += before.saturating_sub(service.len());
            }
            self.recount();
        }
        widened
    }

    /// How near the table is to widening selectors under these limits, which it does from 100 on.
    pub fn percent_full(&self, selectors_max: usize, bytes_max: usize) -> usize {
        let condensed =
            |service: &ServiceTable| service.fingerprints.bytes() + service.named_len() * ROW_BYTES;
        let condensed_bytes: usize = self.services.values().map(condensed).sum();
        let room_bytes = bytes_max - bytes_max / NAMED_PART;
        (100 * self.len() / selectors_max.max(1)).max(100 * condensed_bytes / room_bytes.max(1))
    }

    /// Whether a selector of a service still has a mark of its own: it is neither too old nor widened.
    pub fn contains(&self, service: &str, selector: &Selector) -> bool {
        self.services.get(service).is_some_and(|service| service.contains(selector))
    }

    fn recount(&mut self) {
        self.selectors = self.services.values().map(ServiceTable::len).sum();
        self.bytes = self.services.values().map(ServiceTable::bytes).sum();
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
        let (len, bytes) = (service.len(), service.bytes());
        for selector in selectors {
            service.mark(selector, &mark);
            if let Some(selector) = encoded(selector) {
                service.mark(&selector, &mark);
            }
        }
        self.selectors += service.len() - len;
        self.bytes += service.bytes() - bytes;
    }
}

/// Converts a first-release URL selector, which uses browser spelling, to the current key form.
fn encoded(selector: &Selector) -> Option<Selector> {
    match selector {
        _ if HiddenUrl::of(selector).is_some() => None,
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
