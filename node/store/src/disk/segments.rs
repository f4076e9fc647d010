//! Segment files, which contain only body slices, and zeros that align them.
//!
//! One writer appends to a segment, and it is deleted as a whole. Slice locations are in the index, so opening the
//! store reads no segment. After a restart, writing starts in a new segment. Unrecorded slices are reclaimed with their
//! segment.

use std::{
    collections::BTreeMap,
    fs::{File, OpenOptions},
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;
use quick_cache::sync::Cache;
use starling_base::machine::Machine;

use super::{appender::Appender, segment::Segment};
use crate::record::{SliceLocation, SliceRecord};

/// Why a slice could not be read.
#[derive(Debug, thiserror::Error)]
pub enum SliceError {
    /// The file is not there, is too short, or the system failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// Checksum mismatch.
    #[error("the checksum differs")]
    Damaged,
    #[error("the disk does not answer")]
    Stalled,
}

/// The files, as readers see them.
pub(in super::super) struct Segments {
    dir: PathBuf,
    open: Cache<u32, Arc<Segment>>,
    /// Includes the active segment.
    sizes: Mutex<BTreeMap<u32, Size>>,
}

/// A segment's disk usage, in bytes.
#[derive(Clone, Copy, Default)]
pub(in super::super) struct Size {
    pub file: u64,
    /// The cost of the records written while it was active, which are deleted with it.
    pub records: u64,
}

impl Size {
    pub fn total(self) -> u64 {
        self.file + self.records
    }
}

impl Segments {
    /// Scans `dir`. Deletes segments before `oldest`, which were evicted before the last shutdown.
    pub fn open(dir: &Path, oldest: u32, cost: impl Fn(u32) -> u64) -> io::Result<Self> {
        std::fs::create_dir_all(dir)?;
        let mut sizes = BTreeMap::new();
        for entry in std::fs::read_dir(dir)? {
            let entry = entry?;
            let Some(id) = entry.file_name().to_str().and_then(id_of) else { continue };
            if id < oldest {
                std::fs::remove_file(entry.path())?;
            } else {
                sizes.insert(id, Size { file: entry.metadata()?.len(), records: cost(id) });
            }
        }
        Ok(Self { dir: dir.to_owned(), open: Cache::new(open_files_max()), sizes: Mutex::new(sizes) })
    }

    /// Reads a slice and verifies its checksum.
    pub fn read(&self, body: u64, start: u64, len: u32, place: SliceLocation) -> Result<Vec<u8>, SliceError> {
        let open = || File::open(self.path(place.segment)).map(|file| Segment::new(file.into()));
        self.open.get_or_insert_with(&place.segment, open)?.read(body, &SliceRecord { start, len, place })
    }

    /// Uses a segment if it is open, which takes no access to the disk.
    pub fn if_open<T>(&self, id: u32, act: impl FnOnce(&Segment) -> Option<T>) -> Option<T> {
        let segment = self.open.get(&id)?;
        let result = act(&segment);
        if let Some(last) = Arc::into_inner(segment) {
            // Closing a deleted file frees its blocks.
            tokio::task::spawn_blocking(move || drop(last));
        }
        result
    }

    /// A new segment after all others.
    pub(super) fn create(&self, oldest: u32) -> io::Result<(u32, Appender)> {
        // Requests take this lock, so it is not held while the disk may hang.
        let id = self.sizes.lock().last_key_value().map_or(oldest, |(last, _)| last + 1).max(oldest);
        let options = OpenOptions::new().read(true).write(true).create_new(true).clone();
        let file = Arc::new(options.open(self.path(id))?);
        self.set_size(id, Size::default());
        self.open.insert(id, Segment::new(file.clone()));
        Ok((id, Appender::new(file, &self.path(id))))
    }

    pub fn set_size(&self, id: u32, size: Size) {
        self.sizes.lock().insert(id, size);
    }

    /// The oldest segment, and its length.
    pub fn oldest(&self) -> Option<(u32, u64)> {
        self.sizes.lock().first_key_value().map(|(id, size)| (*id, size.file))
    }

    /// Deletes a segment. Open handles stay readable.
    pub fn delete(&self, id: u32) -> io::Result<()> {
        self.open.remove(&id);
        match std::fs::remove_file(self.path(id)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => self.sizes.lock().remove(&id),
        };
        Ok(())
    }

    pub fn bytes(&self) -> u64 {
        self.sizes.lock().values().map(|size| size.file).sum()
    }

    /// The bytes that count against the cap: files and their records.
    pub fn cost(&self) -> u64 {
        self.sizes.lock().values().map(|size| size.total()).sum()
    }

    pub fn count(&self) -> u64 {
        self.sizes.lock().len() as u64
    }

    fn path(&self, id: u32) -> PathBuf {
        self.dir.join(format!("{id:08}.seg"))
    }
}

/// Segment files that are kept open for reading.
fn open_files_max() -> usize {
    (Machine::current().open_files / 128).clamp(256, 8_192) as usize
}

fn id_of(name: &str) -> Option<u32> {
    name.strip_suffix(".seg")?.parse().ok()
}
