//! Purges that must stay in effect after their entries were dropped early from a log.
//!
//! The index keeps a *mark* for each of their selectors while the purge table has it. So purges survive a restart, and
//! the marks are bounded like the table. A selector that the table merged is kept here as a purge of its whole service,
//! which matches a superset.
//!
//! Earlier releases do not read marks. For them, every dropped purge is also written as a purge of its whole service.

use std::collections::BTreeMap;

use starling_proto::{
    UnixMs,
    purge::{Change, Entry, Mode, Purge, Region, Selector, Versions},
};

/// Purges of whole services that stand for dropped entries.
#[derive(Clone, Debug, Default)]
pub struct PinnedEntries {
    /// For selectors without a mark.
    pub unmarked: WholeServices,
    /// For all selectors.
    pub all: WholeServices,
    /// The last purge of each log that was dropped for its age. It acts as a floor, because a clock may be wrong.
    pub expired: Versions,
}

/// One purge per region, epoch, service and mode.
#[derive(Clone, Debug, Default)]
pub struct WholeServices(BTreeMap<(Region, u64, String, bool), Entry>);

impl PinnedEntries {
    /// `noted` is the value of `all` when `unmarked` was written. Any difference was dropped by an earlier release,
    /// without marks.
    pub fn restore(all: &[Entry], noted: &[Entry], unmarked: &[Entry]) -> Self {
        let [all, noted, mut unmarked] = [all, noted, unmarked].map(|entries| {
            let mut whole = WholeServices::default();
            entries.iter().for_each(|entry| whole.remember(entry));
            whole
        });
        let foreign = all.0.iter().filter(|(key, entry)| noted.0.get(key) != Some(entry));
        foreign.for_each(|(_, entry)| unmarked.remember(entry));
        Self { unmarked, all, expired: Versions::default() }
    }

    /// Drops purges that predate every usable object.
    pub fn sweep(&mut self, oldest_ms: UnixMs) {
        for whole in [&mut self.unmarked, &mut self.all] {
            let expired = whole.0.values().filter(|entry| entry.at_ms < oldest_ms);
            expired.for_each(|entry| self.expired.raise(&entry.region, entry.version));
            whole.0.retain(|_, entry| entry.at_ms >= oldest_ms);
        }
    }
}

impl WholeServices {
    /// Covers the purge of an entry.
    pub fn remember(&mut self, entry: &Entry) {
        let Some(purge) = entry.purge() else { return };
        let key =
            (entry.region.clone(), entry.version.epoch, purge.service.clone(), purge.mode == Mode::Hard);
        let whole = self.0.entry(key).or_insert_with(|| with_selector(entry, purge, Selector::Service));
        whole.version = whole.version.max(entry.version);
        whole.at_ms = whole.at_ms.max(entry.at_ms);
    }

    pub fn entries(&self) -> Vec<&Entry> {
        self.0.values().collect()
    }
}

/// A copy of the entry whose purge has only this selector.
pub(super) fn with_selector(entry: &Entry, purge: &Purge, selector: Selector) -> Entry {
    let change =
        Change::Purge(Purge { service: purge.service.clone(), selectors: vec![selector], mode: purge.mode });
    Entry { region: entry.region.clone(), key: 0, change, ..*entry }
}
