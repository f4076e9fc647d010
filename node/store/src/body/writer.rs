//! Writes the bytes of a body.

mod sealing;

use std::{
    collections::VecDeque,
    ops::Range,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use starling_base::memory::{Lease, Use, budget};
use tokio::time::Instant;

use super::{
    super::{Admission, errors::WriteError, memory::SliceBuf, tiers::Tiers},
    Body,
    lead::Feed,
};

/// A body of unknown length may never end, so its fill goes on without readers only for this long.
const UNREAD_MAX: Duration = Duration::from_secs(10);

/// A fill yields after so many bytes. Hits then need not wait for a whole body, and its readers find the bytes in the CPU's cache.
const TURN_BYTES: u64 = 256 << 10;

/// Writes one contiguous range of a body. Dropping it before [`finish`](Self::finish) aborts the fill.
#[derive(Debug)]
pub struct BodyWriter {
    body: Body,
    tiers: Arc<Tiers>,
    fill: u64,
    range: Range<u64>,
    position: u64,
    /// Whether this is a new body rather than a gap in an existing one.
    first: bool,
    /// A push failed or was dropped half-way: nothing can follow it.
    broken: bool,
    /// Another fill took over the rest of the range.
    is_relieved: bool,
    ended: bool,
    unread_since: Option<Instant>,
    /// The last slices, kept for followers while the disk cannot keep them.
    window: VecDeque<Arc<SliceBuf>>,
    pub(super) feed: Option<Feed>,
    is_paced: bool,
    /// For the slice that is being filled or sealed.
    lease: Lease,
    admission: Admission,
    is_resumable: bool,
    /// The disk has refused some of it for that reason.
    was_unpopular: bool,
    /// Whether the open slice was requested before this fill; `None` while none is open.
    is_repeated: Option<bool>,
    /// Set if readers drive the fill: the tiers keep its bytes before this offset.
    kept_until: Option<u64>,
}

impl BodyWriter {
    pub(super) fn new(body: Body, tiers: Arc<Tiers>, fill: u64, range: Range<u64>, first: bool) -> Self {
        tiers.counters.fills.add(1);
        let position = range.start;
        let window = VecDeque::new();
        Self {
            body,
            tiers,
            fill,
            range,
            position,
            first,
            broken: false,
            is_relieved: false,
            ended: false,
            unread_since: None,
            window,
            feed: None,
            is_paced: false,
            lease: budget().lease(Use::Bodies),
            admission: Admission::Prefill,
            is_resumable: false,
            was_unpopular: false,
            is_repeated: None,
            kept_until: None,
        }
    }

    /// The range to fetch. An end of `u64::MAX` means the end of the body.
    pub fn range(&self) -> Range<u64> {
        self.range.clone()
    }

    /// The body offset of the next byte to write.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// While the disk keeps nothing, stays within a few slices of the body's first reader, which thus gets all of it.
    pub fn pace_by_first_reader(&mut self) {
        self.is_paced = true;
    }

    /// Lets readers drive the fill, whose response ends at `reach`. It claims no more than the bytes before `until` by itself.
    /// What it has written stays if it fails. Unless it `is_kept`, that only passes through memory.
    #[doc(hidden)]
    pub fn drive(&mut self, until: u64, reach: u64, is_kept: bool) {
        let stored = self.body.with_extents(|extents| {
            extents.answer(self.fill, until, reach);
            if extents.sealed_bytes() + (reach - self.position) > self.tiers.settings.object_bytes_max {
                extents.forget_evicted(0..u64::MAX, self.tiers.oldest_segment(self.body.id()));
            }
            extents.sealed_bytes()
        });
        let room = self.tiers.settings.object_bytes_max.saturating_sub(stored.unwrap_or_default());
        self.kept_until = Some(if is_kept { self.position.saturating_add(room) } else { 0 });
        (self.range.end, self.first, self.feed) = (reach, false, None);
    }

    /// Tells readers that the response arrives over a path that loses packets.
    #[doc(hidden)]
    pub fn note_packet_loss(&self) {
        self.body.with_extents(|extents| extents.note_packet_loss(self.fill));
    }

    /// How many bytes readers have claimed and not got yet; `None` if the fill is over.
    #[doc(hidden)]
    pub fn room(&self) -> Option<u64> {
        self.body.with_extents(|extents| extents.room(self.fill))?
    }

    /// Waits while there is no [`room`](Self::room).
    #[doc(hidden)]
    pub async fn claimed(&self) {
        self.body.wait(|extents| extents.room(self.fill) != Some(0)).await;
    }

    /// Whether a reader follows the fill.
    #[doc(hidden)]
    pub fn is_followed(&self) -> bool {
        self.body.with_extents(|extents| extents.is_followed(self.fill)) == Some(Some(true))
    }

    /// Waits until the fill has had readers, and all have left.
    #[doc(hidden)]
    pub async fn deserted(&self) {
        self.body.wait(|extents| extents.is_followed(self.fill) == Some(false)).await;
    }

    /// Keeps further fills from completing a body whose bytes cannot be trusted.
    #[doc(hidden)]
    pub fn mark_corrupt(&self) {
        self.body.with_extents(|extents| extents.is_corrupt = true);
    }

    /// Ends a driven fill where it is. Its readers learn of a `failure`.
    #[doc(hidden)]
    pub async fn stop(mut self, failure: Option<&'static str>) {
        self.end(None, failure).await;
    }

    /// Whether the writer can finish early because another fill took over the rest.
    pub fn is_relieved(&self) -> bool {
        self.is_relieved
    }

    /// Whether the body has no known end, and no call for [`UNREAD_MAX`] has found a reader.
    pub fn is_abandoned(&mut self) -> bool {
        if self.range.end != u64::MAX || self.body.0.readers.load(Relaxed) > 0 {
            self.unread_since = None;
            return false;
        }
        self.unread_since.get_or_insert_with(Instant::now).elapsed() >= UNREAD_MAX
    }

    /// Appends bytes, which readers see immediately. It may wait for the disk, as its admission says.
    ///
    /// After an error, or when the future was dropped, the fill can only be given up.
    pub async fn push(&mut self, mut chunk: Bytes) -> Result<(), WriteError> {
        if std::mem::replace(&mut self.broken, true) {
            return Err(WriteError::Broken);
        }
        let end = self.position.saturating_add(chunk.len() as u64);
        if end > self.range.end {
            return Err(WriteError::TooLong { announced: self.range.end });
        }
        if self.kept_until.is_none() && end > self.tiers.settings.object_bytes_max {
            return Err(WriteError::TooLarge { limit: self.tiers.settings.object_bytes_max });
        }
        let slice_bytes = u64::from(self.tiers.settings.slice_bytes);
        self.lease.set((end - self.range.start).min(slice_bytes));
        while !chunk.is_empty() {
            self.open();
            let room = slice_bytes - self.position % slice_bytes;
            let piece = chunk.split_to(room.min(chunk.len() as u64) as usize);
            let wanted = piece.len();
            let taken =
                self.body.with_extents(|extents| extents.append(self.fill, piece)).unwrap_or_default();
            self.position += taken as u64;
            if taken < wanted {
                self.is_relieved = true;
                self.range.end = self.position;
                break;
            }
            if self.position.is_multiple_of(slice_bytes) {
                self.seal(None).await;
                if self.position < self.range.end && self.position.is_multiple_of(TURN_BYTES) {
                    tokio::task::yield_now().await;
                }
            }
        }
        self.broken = false;
        Ok(())
    }

    /// Ends the fill. A committed object is recorded on disk from here on. A body that is not as long as was
    /// announced is an error, and aborts.
    pub async fn finish(mut self) -> Result<(), WriteError> {
        if self.broken {
            return Err(WriteError::Broken);
        }
        let open_ended = self.range.end == u64::MAX;
        if !open_ended && self.position != self.range.end {
            return Err(WriteError::TooShort { at: self.position, announced: self.range.end });
        }
        self.end(open_ended.then_some(self.position), None).await;
        Ok(())
    }

    async fn end(&mut self, total: Option<u64>, failure: Option<&'static str>) {
        self.seal(total).await;
        self.ended = true;
        let committed = self.body.with_extents(|extents| {
            match failure {
                Some(why) => extents.abort_fill(self.fill, why),
                None => extents.end_fill(self.fill, total),
            }
            // A block that only passed through memory changes no record, unless it begins a new version.
            let is_kept = self.kept_until.is_none_or(|until| until > self.range.start);
            extents
                .committed
                .upgrade()
                .filter(|object| is_kept || extents.is_whole() || object.is_new.load(Relaxed))
        });
        let committed = committed.flatten();
        self.tiers.body_arrived(&self.body, committed.clone()).await;
        if let Some(object) = committed {
            self.admit_if_promoted(&object);
        }
    }

    /// Aborts the fill. Readers get `why` where the bytes end, and lookups no longer find a new body.
    pub fn abort(mut self, why: &'static str) {
        self.give_up(why);
    }

    fn give_up(&mut self, why: &'static str) {
        if std::mem::replace(&mut self.ended, true) {
            return;
        }
        let committed = self.body.with_extents(|extents| {
            extents.abort_fill(self.fill, why);
            extents.committed.upgrade()
        });
        if let (Some(object), true) = (committed.flatten(), self.first) {
            self.tiers.drop_from_memory(&object);
        }
    }
}

impl Drop for BodyWriter {
    fn drop(&mut self) {
        self.give_up("the fill was dropped");
        self.tiers.counters.fills.sub(1);
    }
}
