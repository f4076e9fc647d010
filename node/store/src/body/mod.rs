//! A body whose bytes may be present, arriving or missing.
//!
//! A small complete body is a single buffer. Any other consists of [`extents`]: slices in memory or on disk, running
//! fills, and gaps. Readers may trail a fill by any distance. Dropping a reader or writer does not harm the others.

mod extents;
mod lead;
mod reader;
mod writer;

use std::{
    ops::Range,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use parking_lot::Mutex;
use starling_proto::ring::Hop;

pub use reader::{BodyReader, Supplier};
pub use writer::BodyWriter;

pub(super) use extents::{Extents, ReadState};

use super::{
    memory::SliceBuf,
    object::{ALLOCATION, NewObject, Object},
    record::{SliceLocation, SliceRecord},
    tiers::Tiers,
    transit::Loan,
};

/// A cheap handle to the bytes of one representation, shared by all heads it has had.
#[derive(Clone)]
pub struct Body(Arc<Shared>);

pub(super) struct WeakBody {
    pub id: u64,
    shared: Weak<Shared>,
}

impl WeakBody {
    pub fn upgrade(&self) -> Option<Body> {
        self.shared.upgrade().map(Body)
    }
}

struct Shared {
    /// Unique on this node, across restarts: names its slices in memory and on disk.
    id: u64,
    tiers: Weak<Tiers>,
    /// The whole body, when it is small and complete: read without a lock by every hit.
    whole: OnceLock<Bytes>,
    /// `None` once `whole` is set.
    extents: Mutex<Option<Box<Extents>>>,
    /// Never written to disk. Its slices leave memory when it is dropped.
    transient: bool,
    /// Requests that could have used a copy in a file.
    requests: AtomicU32,
    readers: AtomicU32,
}

impl Drop for Shared {
    fn drop(&mut self) {
        let (true, Some(extents), Some(tiers)) =
            (self.transient, self.extents.get_mut(), self.tiers.upgrade())
        else {
            return;
        };
        if extents.is_in_transit {
            tiers.transit.of(self.id).pass(self.id, 0..u64::MAX, false);
        }
        for start in extents.slice_starts() {
            tiers.memory.remove_slice(self.id, start);
        }
    }
}

impl Body {
    pub(super) fn whole(id: u64, bytes: Bytes, tiers: &Arc<Tiers>) -> Self {
        Self(Arc::new(Shared {
            id,
            tiers: Arc::downgrade(tiers),
            whole: OnceLock::from(bytes),
            extents: Mutex::default(),
            transient: false,
            requests: AtomicU32::new(0),
            readers: AtomicU32::new(0),
        }))
    }

    /// Creates an empty body and its first fill.
    pub(super) fn arriving(
        id: u64,
        new: &NewObject,
        range: Range<u64>,
        tiers: &Arc<Tiers>,
    ) -> (Self, BodyWriter) {
        let mut extents = Extents::stored(new.total, &[]);
        let fill = extents.begin_fill(range.clone(), new.fed_by, true);
        let is_long = new.total.is_none_or(|total| total > u64::from(tiers.settings.slice_bytes));
        let (offer, feed) = (is_long && !new.transient).then(lead::offer).unzip();
        extents.offer = offer;
        let body = Self::sparse(id, extents, tiers, new.transient);
        let mut writer = BodyWriter::new(body.clone(), tiers.clone(), fill, range, true);
        writer.feed = feed;
        (body, writer)
    }

    pub(super) fn sparse(id: u64, extents: Extents, tiers: &Arc<Tiers>, transient: bool) -> Self {
        Self(Arc::new(Shared {
            id,
            tiers: Arc::downgrade(tiers),
            whole: OnceLock::new(),
            extents: Mutex::new(Some(Box::new(extents))),
            transient,
            requests: AtomicU32::new(0),
            readers: AtomicU32::new(0),
        }))
    }

    /// The length of the whole body, when it is known.
    pub fn total(&self) -> Option<u64> {
        self.on(|bytes| Some(bytes.len() as u64), |extents| extents.total)
    }

    pub fn is_whole(&self) -> bool {
        self.on(|_| true, |extents| extents.is_whole() && !extents.is_arriving())
    }

    /// Checks both in one step, since an arriving body may become whole at any moment.
    pub fn is_here_or_arriving(&self) -> bool {
        self.on(|_| true, |extents| extents.is_arriving() || extents.is_whole())
    }

    /// Whether each byte is here or coming. Unlike the above, this notices slices that both tiers have dropped.
    #[doc(hidden)]
    pub fn is_intact(&self) -> bool {
        self.first_gap(0..u64::MAX).is_none()
    }

    /// The whole body, if it is a single buffer in memory.
    pub fn inline(&self) -> Option<Bytes> {
        self.0.whole.get().cloned()
    }

    pub(super) fn is_inline(&self) -> bool {
        self.0.whole.get().is_some()
    }

    /// Counts a request; returns how many there were.
    pub(super) fn count_request(&self) -> u32 {
        self.0.requests.fetch_add(1, Relaxed).wrapping_add(1)
    }

    /// The bytes of `range`, if all of them are in memory. This counts as a use of their slices.
    pub fn pieces_in_memory(&self, range: Range<u64>) -> Option<Vec<Bytes>> {
        let (mut pieces, mut position) = (Vec::new(), range.start);
        loop {
            let piece = match self.look(position, range.end, (0, Hop::Origin)) {
                ReadState::End => return Some(pieces),
                ReadState::Bytes(bytes) => bytes,
                ReadState::Stored { start, len, .. } => {
                    let slice = self.0.tiers.upgrade()?.memory.slice(self.id(), start)?.bytes();
                    let part = (position - start) as usize..(range.end - start).min(len.into()) as usize;
                    (slice.len() == len as usize).then(|| slice.slice(part))?
                }
                _ => return None,
            };
            position += piece.len() as u64;
            pieces.push(piece);
        }
    }

    /// How many separate pieces of `range` are neither here nor coming.
    pub fn gaps(&self, range: Range<u64>) -> usize {
        self.with_extents(|extents| extents.gaps(range)).unwrap_or_default()
    }

    /// The first gap that overlaps `range`, from the start of a slice where that is missing too.
    #[doc(hidden)]
    pub fn first_gap(&self, range: Range<u64>) -> Option<Range<u64>> {
        self.without_evicted(range.clone(), |extents, tiers| {
            extents.first_gap(range, tiers.settings.slice_bytes.into())
        })
    }

    /// The first byte of `range` that is not here, and that no response in progress brings to a reader at `hop`.
    #[doc(hidden)]
    pub fn first_missing(&self, range: Range<u64>, hop: Hop) -> Option<u64> {
        self.without_evicted(range.clone(), |extents, _| extents.first_missing(range, hop))
    }

    /// Waits until the fill of the byte at `at` has its response, or has failed.
    #[doc(hidden)]
    pub async fn answered(&self, at: u64, hop: Hop) {
        self.wait(|extents| !extents.is_asked_for(at, hop)).await;
    }

    /// Whether a response in progress brings bytes on both sides of `at`, or has brought them.
    #[doc(hidden)]
    pub fn has_response_across(&self, at: u64) -> bool {
        self.with_extents(|extents| extents.has_response_across(at)).unwrap_or_default()
    }

    /// Lets a response of the origin go on to `until`, if that is at most `bytes_max` beyond its claim.
    #[doc(hidden)]
    pub fn claim_from_origin(&self, until: u64, bytes_max: u64) {
        self.with_extents(|extents| extents.claim_from_origin(until, bytes_max));
    }

    /// Whether some of its slices wait for their readers in memory instead of on the disk.
    #[doc(hidden)]
    pub fn is_in_transit(&self) -> bool {
        self.with_extents(|extents| extents.is_in_transit).unwrap_or_default()
    }

    fn without_evicted<T>(
        &self,
        range: Range<u64>,
        find: impl FnOnce(&Extents, &Tiers) -> Option<T>,
    ) -> Option<T> {
        self.with_extents(|extents| {
            let tiers = self.0.tiers.upgrade()?;
            extents.forget_evicted(range, tiers.oldest_segment(self.id()));
            find(extents, &tiers)
        })?
    }

    /// Waits until the condition holds, or the body is a single buffer.
    async fn wait(&self, holds: impl Fn(&Extents) -> bool) {
        let next_change =
            |extents: &mut Extents| (!holds(extents)).then(|| Arc::clone(&extents.changed).notified_owned());
        while let Some(change) = self.with_extents(next_change).flatten() {
            change.await;
        }
    }

    /// How many bytes must arrive before the one at `at`; `None` if no fill covers it.
    pub fn bytes_before(&self, at: u64) -> Option<u64> {
        self.with_extents(|extents| extents.bytes_before(at)).flatten()
    }

    /// The end of the fill that covers the byte at `at`, if any.
    pub fn coming_until(&self, at: u64) -> Option<u64> {
        self.with_extents(|extents| extents.coming_until(at)).flatten()
    }

    /// Whether all of `range` is present, ignoring any part beyond the end of the body.
    pub fn has(&self, range: Range<u64>) -> bool {
        self.on(|_| true, |extents| extents.has(range))
    }

    /// Reads `range`, waiting for fills. An end of `u64::MAX` means the end of the body.
    pub fn reader(&self, range: Range<u64>) -> BodyReader {
        self.reader_at(range, Hop::Client)
    }

    /// A reader that waits only for fills fed from above `hop`.
    pub fn reader_at(&self, range: Range<u64>, hop: Hop) -> BodyReader {
        let (born, offer) =
            self.with_extents(|extents| (extents.failed(), extents.offer.take())).unwrap_or_default();
        let lead = offer.and_then(|offer| offer.take(range.start));
        BodyReader::new(self.clone(), range, (born, hop), lead)
    }

    /// Starts filling the gap at `range.start`, up to the next byte that is present or coming (see
    /// [`BodyWriter::range`]). Returns `None` if there is no gap there.
    pub fn writer(&self, range: Range<u64>, fed_by: Hop) -> Option<BodyWriter> {
        let tiers = self.0.tiers.upgrade()?;
        let (fill, range) = self.with_extents(|extents| {
            if extents.slice_count() >= tiers.slices_max {
                extents.forget_evicted(0..u64::MAX, tiers.oldest_segment(self.id()));
            }
            let gap = extents
                .gap_in(range)
                .filter(|_| !extents.is_corrupt && extents.slice_count() < tiers.slices_max)?;
            Some((extents.begin_fill(gap.clone(), fed_by, false), gap))
        })??;
        Some(BodyWriter::new(self.clone(), tiers, fill, range, false))
    }

    /// Takes `range` over from a fill that is far behind, which then ends before it. Returns `None` and changes nothing
    /// if that is impossible.
    pub fn take_over(&self, range: Range<u64>, fed_by: Hop) -> Option<BodyWriter> {
        let is_whole = !self.0.transient && self.coming_until(range.start) == Some(range.end);
        let has_split = is_whole && self.with_extents(|extents| extents.split_fill(range.start))?;
        if has_split { self.writer(range, fed_by) } else { None }
    }

    #[doc(hidden)]
    pub fn id(&self) -> u64 {
        self.0.id
    }

    /// The reason that the latest aborted fill has given.
    #[doc(hidden)]
    pub fn last_failure(&self) -> Option<&'static str> {
        self.with_extents(|extents| extents.last_failure()).flatten()
    }

    /// Whether a fill is running.
    pub fn is_arriving(&self) -> bool {
        self.with_extents(|extents| extents.is_arriving()).unwrap_or_default()
    }

    /// Whether a fill is running that a reader at `hop` may wait for.
    pub fn is_arriving_at(&self, hop: Hop) -> bool {
        self.with_extents(|extents| extents.is_arriving_at(hop)).unwrap_or_default()
    }

    /// Whether the body stays off the disk.
    #[doc(hidden)]
    pub fn is_transient(&self) -> bool {
        self.0.transient
    }

    /// Links the body to its committed object. Returns whether fills are still running, in which case the last one
    /// writes the record.
    pub(super) fn commit(&self, object: &Arc<Object>) -> bool {
        let arriving = self.with_extents(|extents| {
            extents.committed = Arc::downgrade(object);
            extents.is_arriving()
        });
        arriving.unwrap_or_default()
    }

    /// Converts a small complete body to a single buffer and drops its extents. Returns whether it did.
    pub(super) fn settle(&self) -> bool {
        let mut extents = self.0.extents.lock();
        let Some(bytes) = extents.as_ref().and_then(|extents| extents.as_one_piece()) else { return false };
        // A reader that finds no extents under the lock must find `whole` set.
        self.0.whole.get_or_init(|| bytes);
        if let Some(extents) = extents.take() {
            extents.changed.notify_waiters();
        }
        true
    }

    /// The slices that reached the disk since the last call, or `all` that did. A settled body knows none.
    pub(super) fn take_unrecorded(&self, all: bool) -> Vec<SliceRecord> {
        self.with_extents(|extents| extents.take_unrecorded(all)).unwrap_or_default()
    }

    pub(super) fn slices_on_disk(&self, range: Range<u64>) -> Vec<SliceRecord> {
        self.with_extents(|extents| extents.slices_on_disk(range)).unwrap_or_default()
    }

    pub(super) fn relocate(&self, moved: &[SliceRecord]) {
        self.with_extents(|extents| moved.iter().for_each(|slice| extents.relocate(slice)));
    }

    pub(super) fn place(&self, start: u64, place: SliceLocation) {
        self.with_extents(|extents| extents.place(start, place));
    }

    /// The object that lookups find it under, until it settles.
    pub(super) fn object(&self) -> Option<Arc<Object>> {
        self.with_extents(|extents| extents.committed.upgrade())?
    }

    pub(super) fn service(&self) -> Option<Arc<str>> {
        self.object().map(|object| object.service.clone())
    }

    /// Counts a request for the blocks of `range`. A [`BodyReader`] does so by itself.
    #[doc(hidden)]
    pub fn count_read(&self, range: Range<u64>) {
        if let Some(object) = self.object()
            && let Some(tiers) = self.0.tiers.upgrade()
        {
            tiers.count_blocks(&object, range);
        }
    }

    pub(super) fn unwritten(&self, range: Range<u64>) -> Vec<(u64, Arc<SliceBuf>)> {
        let oldest = self.oldest_segment();
        self.with_extents(|extents| extents.unwritten(range, oldest)).unwrap_or_default()
    }

    /// Keeps a slice in memory for a reader. It counts once, however many wait for it.
    fn lend(&self, tiers: &Tiers, start: u64, buf: &Arc<SliceBuf>) -> Arc<Loan> {
        let lend = || tiers.transit.of(self.id()).lend(buf.clone());
        self.with_extents(|extents| extents.loan(start, lend)).flatten().unwrap_or_else(|| Arc::new(lend()))
    }

    pub(super) fn hold_for_disk(&self, start: u64) -> bool {
        let oldest = self.oldest_segment();
        self.with_extents(|extents| extents.hold_for_disk(start, oldest)).flatten().is_some()
    }

    pub(super) fn downgrade(&self) -> WeakBody {
        WeakBody { id: self.id(), shared: Arc::downgrade(&self.0) }
    }

    /// Whether a fill runs whose bytes cannot be fetched again.
    pub(super) fn has_irreplaceable_fill(&self) -> bool {
        self.with_extents(|extents| extents.is_irreplaceable && extents.is_arriving()).unwrap_or_default()
    }

    pub(super) fn has_readers(&self) -> bool {
        self.0.readers.load(Relaxed) > 0
    }

    /// Only the position of a lone reader is known.
    pub(super) fn may_have_reader_before(&self, offset: u64) -> bool {
        match self.0.readers.load(Relaxed) {
            0 => false,
            1 => self.with_extents(|extents| extents.read_at < offset) == Some(true),
            _ => true,
        }
    }

    /// Once its readers have left, its slices in transit give way to those that somebody waits for.
    fn yield_transit(&self) {
        let is_left =
            |extents: &mut Extents| extents.is_in_transit && extents.was_read && !self.has_readers();
        if self.with_extents(is_left) == Some(true)
            && let Some(tiers) = self.0.tiers.upgrade()
        {
            tiers.transit.of(self.id()).pass(self.id(), 0..u64::MAX, true);
        }
    }

    fn oldest_segment(&self) -> u32 {
        self.0.tiers.upgrade().map_or(0, |tiers| tiers.oldest_segment(self.id()))
    }

    pub(super) fn set_replaces_nothing(&self, holds: bool) {
        self.with_extents(|extents| extents.is_off_disk = holds && extents.slice_count() == 0);
    }

    pub(super) fn is_off_disk(&self) -> bool {
        self.with_extents(|extents| extents.is_off_disk).unwrap_or_default()
    }

    pub(super) fn release(&self, start: u64) {
        self.with_extents(|extents| extents.release(start));
    }

    /// The bytes of a slice, which later readers share while they are in use.
    pub(super) fn share(&self, start: u64, slice: &Arc<SliceBuf>) -> Bytes {
        self.with_extents(|extents| extents.revive(start, slice));
        slice.bytes()
    }

    pub(super) fn lose(&self, start: u64, place: Option<SliceLocation>) {
        self.with_extents(|extents| extents.lose(start, place));
    }

    /// The starts of slices that may be entries of the memory tier.
    pub(super) fn slice_starts(&self) -> Vec<u64> {
        self.with_extents(|extents| extents.slice_starts().collect()).unwrap_or_default()
    }

    /// Memory use, excluding slices in the memory tier.
    pub(super) fn weight(&self) -> u64 {
        // The bytes, their slice and its handle are three allocations.
        let bytes = |bytes: &Bytes| bytes.len() as u64 + 3 * ALLOCATION as u64;
        self.on(bytes, |extents| extents.weight()) + (size_of::<Shared>() + ALLOCATION) as u64
    }

    /// Runs the closure for the body's current form.
    fn on<T>(&self, whole: impl FnOnce(&Bytes) -> T, sparse: impl FnOnce(&mut Extents) -> T) -> T {
        if let Some(bytes) = self.0.whole.get() {
            return whole(bytes);
        }
        match self.0.extents.lock().as_deref_mut() {
            Some(extents) => sparse(extents),
            None => whole(self.0.whole.get().expect("extents go only when the whole is set")),
        }
    }

    fn with_extents<T>(&self, act: impl FnOnce(&mut Extents) -> T) -> Option<T> {
        self.on(|_| None, |extents| Some(act(extents)))
    }

    fn look(&self, position: u64, end: u64, (born, hop): (u64, Hop)) -> ReadState {
        let whole = |bytes: &Bytes| {
            let end = end.min(bytes.len() as u64);
            if position >= end {
                return ReadState::End;
            }
            ReadState::Bytes(bytes.slice(position as usize..end as usize))
        };
        self.on(whole, |extents| {
            extents.read_at = position;
            extents.look(position, end, (born, hop))
        })
    }
}

/// Prints the id and length, never the content.
impl std::fmt::Debug for Body {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Body").field("id", &self.id()).field("total", &self.total()).finish_non_exhaustive()
    }
}
