//! Copies of the most requested large bodies in anonymous memory files, which `sendfile` sends without copying.
//!
//! Copies are keyed by body id, and bodies are immutable. So purges can ignore them: a purged object's copy is
//! unreachable and expires. A full table neither admits nor evicts, so no workload can cause repeated copying.

use std::{
    collections::HashMap,
    fs::File,
    io::Write,
    ops::RangeInclusive,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::RwLock;
use rustix::fs::{MemfdFlags, memfd_create};

use super::{body::Body, tiers::Tiers};

/// Shorter bodies are sent quicker together with their head. Copying a longer one would hold up other requests.
const BODY_BYTES: RangeInclusive<u64> = (48 << 10)..=(4 << 20);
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
    bytes: u64,
    was_used: AtomicBool,
}

impl HotFiles {
    pub fn new(tiers: Arc<Tiers>) -> Self {
        Self { tiers, files: RwLock::default() }
    }

    /// Counts a request for a whole body, and returns its copy if it has or deserves one.
    pub fn get(&self, body: &Body) -> Option<Arc<File>> {
        let bytes = body.total().filter(|bytes| BODY_BYTES.contains(bytes))?;
        let is_due = body.count_request().is_multiple_of(REQUESTS_PER_TRY);
        // This also tells the memory tier that the slices of a copied body are still in use.
        let pieces = if is_due { body.pieces_in_memory() } else { None };
        if let Some(hot) = self.files.read().get(&body.id()) {
            hot.was_used.store(true, Relaxed);
            return Some(Arc::clone(&hot.file));
        }
        let pieces = pieces.filter(|_| self.has_room(&self.files.read(), bytes))?;
        let mut file = File::from(memfd_create("starling-body", MemfdFlags::CLOEXEC).ok()?);
        pieces.iter().try_for_each(|piece| file.write_all(piece)).ok()?;
        let mut files = self.files.write();
        if !self.has_room(&files, bytes) {
            return None;
        }
        let hot = HotFile { file: Arc::new(file), bytes, was_used: AtomicBool::new(true) };
        let file = Arc::clone(&files.entry(body.id()).or_insert(hot).file);
        self.tiers.memory.leave_to_files(total_bytes(&files));
        Some(file)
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
