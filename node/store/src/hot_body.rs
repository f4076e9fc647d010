//! One core's handle to a body that is all in memory. It is part of a handle to a head, and ends with that.

use std::{
    fs::File,
    ops::Range,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
};

use bytes::Bytes;

use super::{body::Body, hot_files::HotFiles, memory::SliceBuf, tiers::Tiers};

/// More hits than eviction and popularity can tell apart.
pub(super) const HITS_MIN: u32 = 32;
/// Sending a longer body takes so long that shared locks hardly matter.
const SLICES_MAX: usize = 16;

pub struct HotBody {
    pub(super) id: u64,
    pub total: u64,
    /// All bytes in order, behind reference counts of this core.
    pub pieces: Vec<Bytes>,
    /// Recompression has taken the text, so it needs to hear of no further hits.
    pub is_taken_for_recompression: AtomicBool,
    /// The memory tier does not see this core's reads, so it must not evict these.
    pinned: Vec<Arc<SliceBuf>>,
    whole_reads: AtomicU32,
    /// A copy of the whole body. It does not expire while it is held here.
    file: OnceLock<Arc<File>>,
}

impl HotBody {
    /// No other core may use the reference count of `bytes`.
    pub(super) fn of_buffer(id: u64, bytes: Bytes) -> Self {
        let mut hot = Self::empty(id);
        hot.push(bytes);
        hot
    }

    /// `None` if the body is too long, or not all in memory.
    pub(super) fn of(body: &Body, tiers: &Tiers) -> Option<Self> {
        if let Some(bytes) = body.inline() {
            return Some(Self::of_buffer(body.id(), Bytes::from_owner(bytes)));
        }

        // Only the slices of long bodies count towards the limit of pinned bytes.
        let total = body.total().filter(|total| *total > u64::from(tiers.settings.slice_bytes))?;
        let mut hot = Self::empty(body.id());
        while hot.total < total && hot.pieces.len() < SLICES_MAX {
            let slice = tiers.memory.peek_slice(hot.id, hot.total)?;
            hot.push(slice.bytes());
            slice.residence.pin();
            hot.pinned.push(slice);
        }
        (hot.total == total && body.is_whole()).then_some(hot)
    }

    fn empty(id: u64) -> Self {
        Self {
            id,
            total: 0,
            pieces: Vec::new(),
            is_taken_for_recompression: AtomicBool::new(false),
            pinned: Vec::new(),
            whole_reads: AtomicU32::new(0),
            file: OnceLock::new(),
        }
    }

    fn push(&mut self, piece: Bytes) {
        self.total += piece.len() as u64;
        self.pieces.push(piece);
    }

    /// Counts a request for the blocks of `part`, until all blocks have the top score.
    pub fn count_read(&self, body: &Body, part: Range<u64>) {
        if self.whole_reads.load(Relaxed) < HITS_MIN {
            self.whole_reads.fetch_add(u32::from(part == (0..self.total)), Relaxed);
            body.count_read(part);
        }
    }

    /// What [`HotFiles::get`] returns, which is not asked again once it has the whole body.
    pub(super) fn file(&self, files: &HotFiles, body: &Body, part: &Range<u64>) -> Option<Arc<File>> {
        if let Some(file) = self.file.get() {
            return HotFiles::is_worth_a_file(part).then(|| Arc::clone(file));
        }
        let file = files.get(body, part)?;
        // A copy grows from its start, so one that has the last byte has all.
        if part.end == self.total {
            self.file.get_or_init(|| Arc::clone(&file));
        }
        Some(file)
    }
}

impl Drop for HotBody {
    fn drop(&mut self) {
        for slice in &self.pinned {
            slice.residence.unpin();
        }
    }
}
