//! The entries that a node of a mesh has applied in memory while its index could not be written.
//!
//! They are durable in their regions' logs. The reopened index gets them, and a node that restarts first fetches them again.

use starling_proto::purge::{Entry, Stamp, Versions};

/// Beyond this, the entries count as skipped on disk. The table still has their purges until the next start.
const BYTES_MAX: usize = 16 << 20;

#[derive(Clone, Default)]
pub(super) struct Unwritten {
    /// How far the logs are on disk, if that is less than what is applied.
    pub written: Option<Stamp>,
    pub entries: Vec<Entry>,
    /// Counts all that was ever added, changes of the catalog too.
    pub changes: u64,
    bytes: usize,
    /// Up to here, some entries never reach the disk.
    skipped: Versions,
}

impl Unwritten {
    /// Adds entries that follow `applied`.
    pub fn add(&mut self, applied: Stamp, entries: &[Entry]) {
        self.written.get_or_insert(applied);
        self.changes += 1;
        self.entries.extend_from_slice(entries);
        self.bytes += entries.iter().map(|entry| size_of::<Entry>() + entry.text_bytes()).sum::<usize>();
        if self.bytes > BYTES_MAX {
            self.entries.drain(..).for_each(|entry| self.skipped.raise(&entry.region, entry.version));
            self.bytes = 0;
        }
    }

    /// The floors that belong on disk, given those of the table.
    pub fn floors(&self, mut floors: Versions) -> Versions {
        self.skipped.iter().for_each(|(region, at)| floors.raise(region, at));
        floors
    }

    /// The index has them now.
    pub fn clear(&mut self) {
        (self.written, self.entries, self.bytes) = (None, Vec::new(), 0);
    }
}
