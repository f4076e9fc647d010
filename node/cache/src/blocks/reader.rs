//! Streams a stored body, and has its gaps filled ahead of it.
//!
//! If a gap cannot be filled, the stream ends in an error, so a download is never silently truncated.

use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use starling_base::{access_log::without_query, handler::BodyError};
use starling_proto::ring::Hop;
use starling_store::{BodyReader, Object, ReadError, Supplier};
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{Instant, sleep},
};

use super::{
    fetch::Refill,
    joining::{Repeatable, SMALL_BYTES_MAX, is_resumable},
    pace::{LANES_MAX, Pace},
    patience::Patience,
    pump::BAD_RESPONSE,
};
use crate::state::FIRST_BYTES_MAX;

/// How many fetches in a row may fail, or bring less than a block.
const FAILURES_MAX: u32 = 16;
/// The window of a reader whose blocks wait in memory.
const TRANSIT_BYTES_MAX: u64 = 8 << 20;

pub struct FillingReader {
    object: Arc<Object>,
    pub(super) reader: BodyReader,
    pub(super) end: u64,
    /// `None` if gaps must not be filled.
    refill: Option<Arc<Refill>>,
    pub(super) pace: Pace,
    repeatable: Repeatable,
    can_resume: bool,
    /// The position at which it looks ahead again.
    look_at: u64,
    /// The end of what its own fetches have claimed.
    fetched_until: u64,
    /// Failures in a row, and where the last one was.
    failures: u32,
    failed_at: u64,
    /// The response's head waits for the reader, so a failure can still become a miss.
    is_before_head: bool,
    /// Accounts for what [`Self::start`] read.
    first: Option<OwnedSemaphorePermit>,
}

impl FillingReader {
    /// A reader of `range` of the object's body; an end of `u64::MAX` means the end of the body. Without a
    /// refill nothing is waited for.
    pub fn new(object: Arc<Object>, range: Range<u64>, refill: Option<Arc<Refill>>) -> Self {
        let hop = refill.as_ref().map_or(Hop::Origin, |refill| refill.requester.hop);
        let range = range.start..range.end.min(object.body.total().unwrap_or(u64::MAX));
        let mut reader = object.body.reader_at(range.clone(), hop);
        let can_resume = refill.as_ref().is_some_and(|refill| is_resumable(&refill.service, &object));
        if !can_resume {
            reader.protect_from_eviction();
        }
        Self {
            reader,
            pace: refill
                .as_ref()
                .map_or_else(|| Pace::new(false, Instant::now()), |refill| refill.pace(&range)),
            repeatable: refill.as_ref().map_or(Repeatable::Yes, |refill| refill.repeatable(&object)),
            can_resume,
            end: range.end,
            look_at: 0,
            fetched_until: 0,
            failures: 0,
            failed_at: range.start,
            is_before_head: false,
            first: None,
            object,
            refill,
        }
    }

    /// The next bytes; `None` at the end of the range.
    pub async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        let (asked, mut patience) = (Instant::now(), None);
        loop {
            self.look_ahead_if_due();
            match self.reader.next().await {
                Ok(chunk) => {
                    self.pace.note(chunk.as_ref().map_or(0, Bytes::len) as u64, asked, Instant::now());
                    return Ok(chunk);
                }
                Err(error) => Box::pin(self.recover(&error, &mut patience)).await.inspect_err(|error| {
                    tracing::debug!(%error, url = without_query(&self.object.url), "a read breaks off");
                })?,
            }
        }
    }

    /// Fails if the body would break off after its head.
    pub(super) fn check_slices(&self) -> Result<(), BodyError> {
        if !self.can_resume && self.reader.is_too_late() {
            return Err(BodyError("a part of it is evicted, and it cannot be resumed".into()));
        }
        Ok(())
    }

    /// Returns the stream once it is safe to send a head. After an error here, the request can still become a miss.
    ///
    /// That takes the first bytes, unless they are on their way.
    pub async fn start(mut self) -> Result<BoxStream<'static, Result<Bytes, BodyError>>, BodyError> {
        let (body, at) = (&self.object.body, self.reader.position());
        let is_arriving = self
            .refill
            .as_ref()
            .map(|refill| refill.requester.hop)
            .is_some_and(|hop| body.is_arriving_at(hop) && body.first_missing(at..at + 1, hop).is_none());
        let mut first = Vec::new();
        self.is_before_head = true;
        self.look_ahead();
        self.first = self.room_for_all();
        if self.first.is_some() {
            while let Some(chunk) = self.next().await? {
                first.push(chunk);
            }
        } else if !is_arriving && let Some(chunk) = self.next().await? {
            let budget = self.refill.as_ref().map(|refill| Arc::clone(&refill.cache.first_bytes));
            match budget.map(|budget| budget.try_acquire_many_owned(chunk.len() as u32)).transpose() {
                Ok(permit) => (self.first, first) = (permit, vec![chunk]),
                Err(_) => self.reader.unread(chunk),
            }
        }
        self.is_before_head = false;
        Ok(stream::iter(first).map(Ok).chain(self.into_stream()).boxed())
    }

    /// A small body that cannot be resumed is read whole before its head, so that a failing disk does not cut it short.
    /// Half of the budget stays for first pieces.
    pub(super) fn room_for_all(&self) -> Option<OwnedSemaphorePermit> {
        let (refill, bytes) = (self.refill.as_ref()?, self.end.saturating_sub(self.reader.position()));
        let budget = &refill.cache.first_bytes;
        let is_wanted = bytes <= SMALL_BYTES_MAX
            && budget.available_permits() >= FIRST_BYTES_MAX / 2 + bytes as usize
            && !self.can_resume
            && self.object.body.is_whole();
        is_wanted.then(|| Arc::clone(budget).try_acquire_many_owned(bytes as u32).ok())?
    }

    pub fn into_stream(self) -> BoxStream<'static, Result<Bytes, BodyError>> {
        let rest = stream::unfold(Some(Box::new(self)), |reader| async move {
            let mut reader = reader?;
            reader.first = None;
            match reader.next().await {
                Ok(Some(chunk)) => Some((Ok(chunk), Some(reader))),
                Ok(None) => None,
                Err(error) => Some((Err(error), None)),
            }
        });
        rest.fuse().boxed()
    }

    pub(super) fn look_ahead_if_due(&mut self) {
        if self.reader.position() >= self.look_at || self.pace.is_side_by_side() {
            self.look_ahead();
        }
    }

    /// Sees to the gaps in the window.
    pub fn look_ahead(&mut self) {
        let Some(refill) = &self.refill else { return };
        let (position, block) = (self.reader.position(), refill.cache.store.slice_bytes());
        self.look_at = (position + 1).next_multiple_of(block);
        let has_failed = refill.has_failed.load(Relaxed);
        if has_failed || self.may_be_link() {
            self.pace.use_few_lanes();
        }
        if self.object.body.is_in_transit() {
            self.pace.limit_window(TRANSIT_BYTES_MAX);
        }
        let horizon = position + self.pace.window().max(1);
        let mut at = position;
        while let Some(gap) = self.object.body.first_gap(at..horizon.min(self.end)) {
            // A response that ends within a block has yet to bring the start of that block.
            if gap.start < at && at > position {
                break;
            }
            if let Some(reach) = self.extend_fill(refill, gap.start) {
                at = reach;
                continue;
            }
            let fetches = Arc::strong_count(refill) as u64 - 1;
            if has_failed || (self.may_be_link() && fetches > 0) || !self.can_resume {
                break;
            }
            if gap.start < self.fetched_until {
                // Fetching it again so far ahead would only evict the next one.
                if gap.start > position {
                    break;
                }
                self.pace.note_eviction();
            }
            let blocks = refill.blocks(gap, self.pace.span(), self.end);
            let has_room = blocks.end <= position + self.pace.window() && fetches < LANES_MAX;
            if blocks.start > position && !has_room {
                break;
            }
            let Some(started) = refill.start(&self.object, blocks, self.end, 0) else { break };
            (at, self.fetched_until) = (started.end, started.end);
        }
        self.reader.follow(horizon);
    }

    fn may_be_link(&self) -> bool {
        self.repeatable == Repeatable::No
    }

    /// Lets a response in progress fill the gap at `at`, unless the blocks are to come over further connections.
    fn extend_fill(&self, refill: &Refill, at: u64) -> Option<u64> {
        let block = refill.cache.store.slice_bytes();
        let reach_max = if self.may_be_link() || refill.has_failed.load(Relaxed) {
            u64::MAX
        } else if refill.is_for_blocks {
            self.end
        } else if self.pace.is_side_by_side() {
            0
        } else {
            u64::MAX
        };
        // An origin may be slow on purpose, or refuse a second request. So it needs a reason to get more connections than its
        // visitors would open.
        let reach_max_of = |Supplier { hop, loses_packets }| {
            let may_split = hop != Hop::Origin
                || refill.service.is_immutable
                || (loses_packets && self.repeatable == Repeatable::Yes);
            if may_split { reach_max } else { u64::MAX }
        };
        let until = (self.reader.position() + self.pace.lead() + 1).min(self.end);
        self.reader.extend_fill(at, until.next_multiple_of(block), reach_max_of)
    }

    /// Handles a gap at the reader's position, which looking ahead has not prevented.
    async fn recover(&mut self, error: &ReadError, patience: &mut Option<Patience>) -> Result<(), BodyError> {
        if matches!(error, ReadError::Below { .. } | ReadError::Aborted { why: BAD_RESPONSE, .. }) {
            return Err(BodyError(error.to_string().into()));
        }
        let failed = |why: &str| BodyError(format!("{error}: {why}").into());
        let Some(refill) = self.refill.as_ref().filter(|_| self.can_resume) else {
            return Err(failed("the body cannot be resumed"));
        };
        let at = self.reader.position();
        let progress = at.abs_diff(std::mem::replace(&mut self.failed_at, at));
        // A slow reader may find the same block evicted several times.
        let progress_min =
            if matches!(error, ReadError::Gap { .. }) { 1 } else { refill.cache.store.slice_bytes() };
        self.failures = if progress < progress_min { self.failures + 1 } else { 1 };
        if self.failures > FAILURES_MAX {
            return Err(failed("too many fetches have failed"));
        }
        let gap = self
            .object
            .body
            .first_gap(at..at + 1)
            .filter(|gap| self.extend_fill(refill, gap.start).is_none());
        if let Some(gap) = gap {
            if matches!(error, ReadError::Gap { .. }) && at < self.fetched_until {
                self.pace.note_eviction();
            }
            refill.has_failed.store(false, Relaxed);
            if let Some(started) = refill.start(
                &self.object,
                refill.blocks(gap, self.pace.span(), self.end),
                self.end,
                self.failures,
            ) {
                self.fetched_until = started.end;
                self.reader.follow(at + self.pace.window().max(1));
                if let Err(why) = started.answer.await.map_err(|_| failed("the node is stopping"))? {
                    // The response that this fetch was to replace may still be there.
                    if self.extend_fill(refill, at).is_some() {
                        return Ok(());
                    }
                    let timeout =
                        (!self.is_before_head).then_some(refill.service.settings.pool.body_idle_timeout);
                    let patience = patience.get_or_insert_with(|| Patience::new(timeout, Instant::now()));
                    match patience.next_delay(why.retry_after(), Instant::now()) {
                        Some(delay) if why.is_temporary() => sleep(delay).await,
                        _ => return Err(failed(&why.to_string())),
                    }
                }
                return Ok(());
            }
        }
        self.look_at = 0;
        Ok(())
    }
}
