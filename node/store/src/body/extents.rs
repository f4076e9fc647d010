//! The state of a body that is not one complete buffer: sealed slices, running fills and gaps.
//!
//! Invariants:
//! - Slices are ascending and disjoint; no fill's range overlaps a slice or another fill.
//! - A fill's bytes are contiguous from its start: sealed slices up to `sealed`, open chunks up to `at`.
//! - A byte is present iff a slice or the open part of a fill has it; else it is *coming* when a fill's range
//!   covers it, and a *gap* when none does.
//!
//! Nothing here waits or does IO.

mod claims;

use std::{
    ops::Range,
    sync::{Arc, Weak},
};

use bytes::{Bytes, BytesMut};
use starling_proto::ring::Hop;
use tokio::sync::Notify;

use super::super::{
    memory::SliceBuf,
    object::Object,
    record::{SliceLocation, SliceRecord},
    transit::Loan,
};

/// Chunks below this are joined to their neighbour, so that a body that trickles in costs no handle per byte.
const CHUNK_BYTES_MIN: usize = 1 << 10;

/// How many fill failures are remembered for their readers.
const FAILURES_MAX: usize = 4;

#[derive(Debug, Default)]
pub(in super::super) struct Extents {
    pub total: Option<u64>,
    slices: Vec<Slice>,
    /// The sum of their lengths.
    sealed_bytes: u64,
    fills: Vec<Fill>,
    failures: Vec<Failure>,
    failed: u64,
    next_fill: u64,
    /// The object that lookup finds this body under, if it was committed.
    pub committed: Weak<Object>,
    pub changed: Arc<Notify>,
    pub(super) offer: Option<super::lead::Offer>,
    /// Some of its slices have passed through `transit`.
    pub is_in_transit: bool,
    /// The position of the reader that looked last.
    pub read_at: u64,
    /// A reader has ended.
    pub was_read: bool,
    /// The disk has no slice of it and no record that it replaces, so it needs no record.
    pub is_off_disk: bool,
    /// It may pass the disk by, though a lost slice cannot be fetched again.
    pub is_irreplaceable: bool,
    /// The readers of an irreplaceable body that do not pace its fill.
    pub followers: u32,
    /// It failed a check that covers all of its bytes, so no fill may complete it.
    pub is_corrupt: bool,
    /// The slices that are on disk, but not yet in the index.
    unrecorded: Vec<SliceRecord>,
}

#[derive(Debug)]
struct Slice {
    start: u64,
    len: u32,
    /// Kept here until it is on disk.
    held: Option<Arc<SliceBuf>>,
    /// Lets later readers share a buffer that is still in use.
    live: Weak<SliceBuf>,
    /// The readers that wait for it in memory share this.
    loan: Weak<Loan>,
    place: Option<SliceLocation>,
}

#[derive(Debug)]
struct Fill {
    id: u64,
    start: u64,
    sealed: u64,
    at: u64,
    until: u64,
    /// Where its response ends. Readers may move `until` this far.
    reach: u64,
    /// Its response has begun, and is of this body.
    is_answered: bool,
    /// The readers that need it hold this. It is `None` before the first of them.
    followers: Option<Weak<()>>,
    /// The hop that supplies the bytes.
    fed_by: Hop,
    /// Its response arrives over a path that loses packets.
    loses_packets: bool,
    /// The chunks after `sealed`, each with its start offset.
    open: Vec<(u64, Bytes)>,
}

#[derive(Debug)]
struct Failure {
    seq: u64,
    at: u64,
    until: u64,
    why: &'static str,
}

/// The state of a body at a reader's position.
#[derive(Debug)]
pub(in super::super) enum ReadState {
    Bytes(Bytes),
    /// A slice that is not held here: ask the memory tier, then `live`, then the disk.
    Stored {
        start: u64,
        len: u32,
        live: Weak<SliceBuf>,
        place: Option<SliceLocation>,
    },
    /// A fill will write these bytes. Retry when notified.
    Coming(Arc<Notify>),
    /// A fill will write these bytes, but its source is not above the reader's hop.
    Below,
    End,
    /// The bytes are missing, and no fill covers them.
    Gap,
    /// The fill for these bytes failed.
    Aborted(&'static str),
}

impl Extents {
    /// A body as the index knows it.
    pub fn stored(total: Option<u64>, slices: &[SliceRecord]) -> Self {
        let sealed_bytes = slices.iter().map(|slice| u64::from(slice.len)).sum();
        let slices = slices
            .iter()
            .map(|s| Slice {
                start: s.start,
                len: s.len,
                held: None,
                live: Weak::new(),
                loan: Weak::new(),
                place: Some(s.place),
            })
            .collect();
        Self { total, slices, sealed_bytes, ..Self::default() }
    }

    /// The number of failed fills. A reader sees only the failures after its creation.
    pub fn failed(&self) -> u64 {
        self.failed
    }

    pub fn last_failure(&self) -> Option<&'static str> {
        self.failures.last().map(|failure| failure.why)
    }

    pub fn is_arriving(&self) -> bool {
        !self.fills.is_empty()
    }

    pub fn is_arriving_at(&self, hop: Hop) -> bool {
        self.fills.iter().any(|fill| fill.fed_by > hop)
    }

    /// The bytes of its slices.
    pub fn sealed_bytes(&self) -> u64 {
        self.sealed_bytes
    }

    pub fn slice_count(&self) -> usize {
        self.slices.len()
    }

    pub fn slice_starts(&self) -> impl Iterator<Item = u64> {
        self.slices.iter().map(|slice| slice.start)
    }

    pub fn bytes_before(&self, at: u64) -> Option<u64> {
        let fill = self.fills.iter().find(|fill| fill.at <= at && at < fill.until)?;
        Some(at - fill.at)
    }

    /// The end of the fill that covers the byte at `at`.
    pub fn coming_until(&self, at: u64) -> Option<u64> {
        let fill = self.fills.iter().find(|fill| fill.at <= at && at < fill.until)?;
        Some(fill.until.min(self.total.unwrap_or(u64::MAX)))
    }

    /// How many separate pieces of `range` are neither here nor coming.
    pub fn gaps(&self, range: Range<u64>) -> usize {
        let end = range.end.min(self.total.unwrap_or(u64::MAX));
        let slices = &self.slices[self.overlapping(&range)];
        let mut ours: Vec<Range<u64>> = slices.iter().map(|slice| slice.start..slice.end()).collect();
        ours.extend(self.fills.iter().map(|fill| fill.sealed..fill.until));
        ours.sort_by_key(|piece| piece.start);
        let (mut at, mut gaps) = (range.start, 0);
        for piece in ours.into_iter().filter(|piece| piece.end > range.start && piece.start < end) {
            gaps += usize::from(piece.start > at);
            at = at.max(piece.end);
        }
        gaps + usize::from(at < end)
    }

    pub fn is_whole(&self) -> bool {
        let open: u64 = self.fills.iter().map(|fill| fill.at - fill.sealed).sum();
        self.total.is_some_and(|total| self.sealed_bytes + open >= total)
    }

    /// Whether all of `range` is sealed or has arrived.
    pub fn has(&self, range: Range<u64>) -> bool {
        let end = range.end.min(self.total.unwrap_or(u64::MAX));
        let mut at = range.start;
        while at < end {
            match self.present_from(at) {
                Some(until) => at = until,
                None => return false,
            }
        }
        true
    }

    /// The end of the slice or fill that has the byte at `at`.
    fn present_from(&self, at: u64) -> Option<u64> {
        let slice = self.slice_at(at).map(|index| self.slices[index].end());
        slice.or_else(|| self.fills.iter().find(|f| f.sealed <= at && at < f.at).map(|f| f.at))
    }

    /// The indexes of the slices that overlap `range`.
    fn overlapping(&self, range: &Range<u64>) -> Range<usize> {
        let from = self.slices.partition_point(|slice| slice.end() <= range.start);
        from..self.slices.partition_point(|slice| slice.start < range.end).max(from)
    }

    fn slice_at(&self, at: u64) -> Option<usize> {
        let index = self.slices.partition_point(|slice| slice.start <= at).checked_sub(1)?;
        (at < self.slices[index].end()).then_some(index)
    }

    fn slice_mut(&mut self, start: u64) -> Option<&mut Slice> {
        let index = self.slices.binary_search_by_key(&start, |slice| slice.start).ok()?;
        Some(&mut self.slices[index])
    }

    fn fill_mut(&mut self, id: u64) -> Option<&mut Fill> {
        self.fills.iter_mut().find(|fill| fill.id == id)
    }

    /// The state at `position` for a reader at `hop` that was created after `born` fills had failed.
    pub fn look(&self, position: u64, end: u64, (born, hop): (u64, Hop)) -> ReadState {
        if position >= end.min(self.total.unwrap_or(u64::MAX)) {
            return ReadState::End;
        }
        if let Some(index) = self.slice_at(position) {
            return self.slices[index].look(position, end);
        }
        if let Some(fill) = self.fills.iter().find(|f| f.sealed <= position && position < f.until) {
            return fill.look(position, end).unwrap_or_else(|| match fill.fed_by > hop {
                true => ReadState::Coming(self.changed.clone()),
                false => ReadState::Below,
            });
        }
        let failure = self
            .failures
            .iter()
            .rev()
            .find(|failure| failure.seq > born && failure.at <= position && position < failure.until);
        failure.map_or(ReadState::Gap, |failure| ReadState::Aborted(failure.why))
    }

    /// The gap at `range.start`; `None` if that byte is present or coming.
    pub fn gap_in(&self, range: Range<u64>) -> Option<Range<u64>> {
        let start = range.start;
        let end = range.end.min(self.total.unwrap_or(u64::MAX));
        let covered = self.slice_at(start).is_some()
            || self.fills.iter().any(|fill| fill.sealed <= start && start < fill.until);
        if covered || start >= end {
            return None;
        }
        let slice = self.slices.get(self.slices.partition_point(|slice| slice.start < start));
        let fills = self.fills.iter().filter(|fill| start < fill.sealed && fill.sealed < fill.until);
        Some(start..fills.map(|fill| fill.sealed).chain(slice.map(|slice| slice.start)).fold(end, u64::min))
    }

    /// Starts a fill of the gap `range`, and returns its id.
    pub fn begin_fill(&mut self, range: Range<u64>, fed_by: Hop, is_answered: bool) -> u64 {
        self.next_fill += 1;
        let Range { start, end: until } = range;
        let open = Vec::new();
        self.fills.push(Fill {
            id: self.next_fill,
            start,
            sealed: start,
            at: start,
            until,
            reach: until,
            is_answered,
            followers: None,
            fed_by,
            loses_packets: false,
            open,
        });
        self.next_fill
    }

    /// Shortens the fill that covers `at` to end there. The rest becomes a gap that another fill can fetch sooner.
    pub fn split_fill(&mut self, at: u64) -> bool {
        let fill = self.fills.iter_mut().find(|fill| fill.at < at && at < fill.until);
        fill.map(|fill| (fill.until, fill.reach) = (at, at)).is_some()
    }

    /// Appends to a fill's open part, up to the end of its range. Returns the number of bytes taken.
    pub fn append(&mut self, fill: u64, mut chunk: Bytes) -> usize {
        let Some(fill) = self.fill_mut(fill) else { return 0 };
        chunk.truncate(usize::try_from(fill.until - fill.at).unwrap_or(usize::MAX));
        let taken = chunk.len();
        if taken == 0 {
            return 0;
        }
        fill.at += taken as u64;
        match fill.open.last_mut() {
            Some((_, last)) if last.len() < CHUNK_BYTES_MIN && chunk.len() < CHUNK_BYTES_MIN => {
                let mut joined = BytesMut::with_capacity(last.len() + chunk.len());
                joined.extend_from_slice(last);
                joined.extend_from_slice(&chunk);
                *last = joined.freeze();
            }
            _ => fill.open.push((fill.at - chunk.len() as u64, chunk)),
        }
        self.changed.notify_waiters();
        taken
    }

    /// A copy of exact size of a fill's open part, and where it starts.
    pub fn open_part(&mut self, fill: u64) -> Option<(u64, Arc<SliceBuf>)> {
        let fill = self.fill_mut(fill).filter(|fill| !fill.open.is_empty())?;
        let mut bytes = Vec::with_capacity((fill.at - fill.sealed) as usize);
        fill.open.iter().for_each(|(_, chunk)| bytes.extend_from_slice(chunk));
        Some((fill.sealed, SliceBuf::new(bytes)))
    }

    /// Makes a fill's open part a slice. `held`: it stays here until it is released.
    pub fn seal(&mut self, fill: u64, buf: &Arc<SliceBuf>, held: bool) {
        let Some(fill) = self.fill_mut(fill) else { return };
        let start = std::mem::replace(&mut fill.sealed, fill.at);
        fill.open = Vec::new();
        let slice = Slice {
            start,
            len: buf.as_slice().len() as u32,
            held: held.then(|| buf.clone()),
            live: Arc::downgrade(buf),
            loan: Weak::new(),
            place: None,
        };
        let index = self.slices.partition_point(|other| other.start < start);
        self.sealed_bytes += u64::from(slice.len);
        self.slices.insert(index, slice);
    }

    /// Ends a fill that completed its range.
    pub fn end_fill(&mut self, id: u64, total: Option<u64>) {
        self.total = self.total.or(total);
        self.fills.retain(|fill| fill.id != id);
        self.changed.notify_waiters();
    }

    /// Ends a failed fill. Its sealed slices stay, and its unsealed rest, `open`, becomes a slice.
    pub fn abort_fill(&mut self, id: u64, why: &'static str) {
        if let Some((_, rest)) = self.open_part(id) {
            self.seal(id, &rest, true);
        }
        let Some(index) = self.fills.iter().position(|fill| fill.id == id) else { return };
        let fill = self.fills.swap_remove(index);
        self.failed += 1;
        if self.failures.len() == FAILURES_MAX {
            self.failures.remove(0);
        }
        self.failures.push(Failure { seq: self.failed, at: fill.at, until: fill.until, why });
        self.changed.notify_waiters();
    }

    /// Records the slice's location on disk.
    pub fn place(&mut self, start: u64, place: SliceLocation) {
        if let Some(slice) = self.slice_mut(start) {
            slice.place = Some(place);
            let len = slice.len;
            self.unrecorded.push(SliceRecord { start, len, place });
        }
    }

    /// The first slices of `range`, as far as they follow each other in one segment.
    pub fn run_on_disk(&self, range: Range<u64>) -> Vec<SliceRecord> {
        let mut run: Vec<SliceRecord> = Vec::new();
        for &Slice { start, len, place, .. } in &self.slices[self.overlapping(&range)] {
            let follows = |place: &SliceLocation| match run.last() {
                Some(last) => {
                    (start, place.segment, place.offset)
                        == (last.end(), last.place.segment, last.place.offset + last.len)
                }
                None => start <= range.start,
            };
            let Some(place) = place.filter(follows) else { break };
            run.push(SliceRecord { start, len, place });
        }
        run
    }

    /// Follows a slice that eviction has moved.
    pub fn relocate(&mut self, moved: &SliceRecord) {
        if let Some(slice) = self.slice_mut(moved.start).filter(|slice| slice.len == moved.len) {
            slice.place = Some(moved.place);
        }
    }

    /// The slices in `range` that are in memory, and neither on the disk nor on their way there.
    pub fn unwritten(&self, range: Range<u64>, oldest_segment: u32) -> Vec<(u64, Arc<SliceBuf>)> {
        let is_unwritten =
            |s: &&Slice| s.held.is_none() && s.place.is_none_or(|place| place.segment < oldest_segment);
        let slices = self.slices[self.overlapping(&range)].iter().filter(is_unwritten);
        slices.filter_map(|slice| Some((slice.start, slice.live.upgrade()?))).collect()
    }

    /// The loan of the slice at `start`. If no reader has one, `lend` makes it.
    pub fn loan(&mut self, start: u64, lend: impl FnOnce() -> Loan) -> Option<Arc<Loan>> {
        let slice = self.slice_mut(start)?;
        let loan = slice.loan.upgrade().unwrap_or_else(|| Arc::new(lend()));
        slice.loan = Arc::downgrade(&loan);
        Some(loan)
    }

    /// Holds an unwritten slice until it is released; `None` if there is none.
    pub fn hold_for_disk(&mut self, start: u64, oldest_segment: u32) -> Option<()> {
        self.is_off_disk = false;
        let (_, buf) = self.unwritten(start..start + 1, oldest_segment).pop()?;
        self.slice_mut(start)?.held = Some(buf);
        Some(())
    }

    /// Stops holding the slice. Readers then get it from the tiers.
    pub fn release(&mut self, start: u64) {
        if let Some(slice) = self.slice_mut(start) {
            slice.held = None;
        }
    }

    /// Lets later readers share a slice that was read from disk.
    pub fn revive(&mut self, start: u64, buf: &Arc<SliceBuf>) {
        if let Some(slice) = self.slice_mut(start) {
            slice.live = Arc::downgrade(buf);
        }
    }

    /// Turns a missing or damaged slice into a gap. `place` is the location that was tried.
    pub fn lose(&mut self, start: u64, place: Option<SliceLocation>) {
        let is_lost = |s: &Slice| s.start == start && s.place == place && s.held.is_none();
        if let Some(index) = self.slice_at(start).filter(|index| is_lost(&self.slices[*index])) {
            self.sealed_bytes -= u64::from(self.slices.remove(index).len);
        }
    }

    pub fn take_unrecorded(&mut self, all: bool) -> Vec<SliceRecord> {
        let unrecorded = std::mem::take(&mut self.unrecorded);
        if all { self.slices_on_disk(0..u64::MAX) } else { unrecorded }
    }

    pub fn slices_on_disk(&self, range: Range<u64>) -> Vec<SliceRecord> {
        let placed = |s: &Slice| s.place.map(|place| SliceRecord { start: s.start, len: s.len, place });
        self.slices[self.overlapping(&range)].iter().filter_map(placed).collect()
    }

    /// The bytes of a body that is one held slice, or empty.
    pub fn as_one_piece(&self) -> Option<Bytes> {
        match (&self.slices[..], self.total?, self.is_arriving()) {
            ([], 0, false) => Some(Bytes::new()),
            ([slice], total, false) if u64::from(slice.len) == total => {
                slice.held.as_ref().map(SliceBuf::bytes)
            }
            _ => None,
        }
    }

    /// The memory this state takes, without slices that are held on their way to disk.
    pub fn weight(&self) -> u64 {
        let one = if self.slices.len() == 1 { u64::from(self.slices[0].len) } else { 0 };
        (size_of::<Self>() + 64 + self.slices.capacity() * (size_of::<Slice>() + 32)) as u64 + one
    }
}

impl Slice {
    fn is_evicted(&self, oldest_segment: u32) -> bool {
        self.place.is_none_or(|place| place.segment < oldest_segment) && self.live.strong_count() == 0
    }

    fn end(&self) -> u64 {
        self.start + u64::from(self.len)
    }

    fn look(&self, position: u64, end: u64) -> ReadState {
        match &self.held {
            Some(buf) => {
                let to = end.min(self.end()) - self.start;
                ReadState::Bytes(buf.bytes().slice((position - self.start) as usize..to as usize))
            }
            None => ReadState::Stored {
                start: self.start,
                len: self.len,
                live: self.live.clone(),
                place: self.place,
            },
        }
    }
}

impl Fill {
    fn look(&self, position: u64, end: u64) -> Option<ReadState> {
        let index = self.open.partition_point(|(start, _)| *start <= position).checked_sub(1)?;
        let (start, chunk) = &self.open[index];
        let from = (position - start) as usize;
        let to = (end - start).min(chunk.len() as u64) as usize;
        (from < to).then(|| ReadState::Bytes(chunk.slice(from..to)))
    }
}
