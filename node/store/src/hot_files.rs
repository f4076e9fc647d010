//! Copies of the most requested large bodies in anonymous memory files, which `sendfile` sends without copying.
//!
//! Copies are keyed by body id, and bodies are immutable. So purges can ignore them: a purged object's copy is
//! unreachable and expires. A full table neither admits nor evicts, so no workload can cause repeated copying.

use std::{
    collections::HashMap,
    fs::File,
    ops::Range,
    os::unix::fs::FileExt,
    sync::{
        Arc,
        atomic::{
            AtomicBool, AtomicU64,
            Ordering::{Acquire, Relaxed, Release},
        },
    },
    time::Duration,
};

use parking_lot::RwLock;
use rustix::fs::{MemfdFlags, memfd_create};

use super::{body::Body, tiers::Tiers};

/// Shorter parts are sent quicker together with their head.
const PART_BYTES_MIN: u64 = 48 << 10;
const BODY_BYTES_MAX: u64 = 64 << 20;
/// A copy grows by this much at a time. A longer step would hold up other requests.
const STEP_BYTES: u64 = 4 << 20;
/// Each copy takes a file descriptor.
const FILES_MAX: usize = 64;
/// All copies together take at most the memory budget divided by this.
const BUDGET_DIVISOR: u64 = 8;
/// A body is considered for a copy once per this many requests.
pub(super) const REQUESTS_PER_TRY: u32 = 32;
/// A copy that is unused for this long is dropped.
const IDLE: Duration = Duration::from_secs(10);

pub(super) struct HotFiles {
    tiers: Arc<Tiers>,
    files: RwLock<HashMap<u64, HotFile>>,
}

struct HotFile {
    file: Arc<File>,
    /// The length of the body.
    bytes: u64,
    /// So many of its first bytes are in the file.
    copied: AtomicU64,
    was_used: AtomicBool,
}

impl HotFiles {
    pub fn new(tiers: Arc<Tiers>) -> Self {
        Self { tiers, files: RwLock::default() }
    }

    pub fn is_worth_a_file(part: &Range<u64>) -> bool {
        part.end - part.start >= PART_BYTES_MIN
    }

    /// Counts a request for a part of a whole body, and returns a copy that holds the part, if it has or deserves one.
    pub fn get(&self, body: &Body, part: &Range<u64>) -> Option<Arc<File>> {
        if !Self::is_worth_a_file(part) {
            return None;
        }
        if body.count_request().is_multiple_of(REQUESTS_PER_TRY) {
            // This tells the memory tier that the slices of a copied body are still in use.
            body.pieces_in_memory(part.start..part.end.min(part.start + STEP_BYTES));
            self.grow(body);
        }
        let files = self.files.read();
        let hot = files.get(&body.id()).filter(|hot| part.end <= hot.copied.load(Acquire))?;
        hot.was_used.store(true, Relaxed);
        Some(Arc::clone(&hot.file))
    }

    /// Copies the next step of a body, if that is in memory. Two requests may do so at once, and write the same bytes.
    fn grow(&self, body: &Body) -> Option<()> {
        let bytes = body.total().filter(|bytes| *bytes <= BODY_BYTES_MAX)?;
        let start = match self.files.read().get(&body.id()) {
            Some(hot) => hot.copied.load(Acquire),
            None => 0,
        };
        let pieces = body.pieces_in_memory(start..start + STEP_BYTES).filter(|pieces| !pieces.is_empty())?;
        let (file, mut end) = (self.file_for(body, bytes)?, start);
        for piece in pieces {
            file.write_all_at(&piece, end).ok()?;
            end += piece.len() as u64;
        }
        let files = self.files.read();
        // The copy may have expired, and begun anew, since `start` was read.
        files.get(&body.id())?.copied.compare_exchange(start, end, Release, Relaxed).ok().map(drop)
    }

    fn file_for(&self, body: &Body, bytes: u64) -> Option<Arc<File>> {
        let mut files = self.files.write();
        if !files.contains_key(&body.id()) && self.has_room(&files, bytes) {
            let file = Arc::new(File::from(memfd_create("starling-body", MemfdFlags::CLOEXEC).ok()?));
            files.insert(
                body.id(),
                HotFile { file, bytes, copied: AtomicU64::new(0), was_used: AtomicBool::new(true) },
            );
            self.tiers.memory.leave_to_files(total_bytes(&files));
        }
        files.get(&body.id()).map(|hot| Arc::clone(&hot.file))
    }

    /// Drops unused copies, for ever.
    pub async fn expire(self: Arc<Self>) {
        loop {
            tokio::time::sleep(IDLE).await;
            self.drop_unused();
        }
    }

    /// Drops the copies that were not used since the last call. A copy that a slow client still reads keeps its place, so
    /// the limits hold for those, too.
    pub fn drop_unused(&self) {
        let mut files = self.files.write();
        files.retain(|_, hot| hot.was_used.swap(false, Relaxed) || Arc::strong_count(&hot.file) > 1);
        self.tiers.memory.leave_to_files(total_bytes(&files));
    }

    pub fn bytes(&self) -> u64 {
        total_bytes(&self.files.read())
    }

    fn has_room(&self, files: &HashMap<u64, HotFile>, bytes: u64) -> bool {
        files.len() < FILES_MAX
            && total_bytes(files) + bytes <= self.tiers.settings.memory_bytes_max / BUDGET_DIVISOR
    }
}

fn total_bytes(files: &HashMap<u64, HotFile>) -> u64 {
    files.values().map(|hot| hot.bytes).sum()
}
