//! Reads a body during or after its arrival.

mod files;

use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use bytes::Bytes;
use starling_proto::ring::Hop;

use super::{super::errors::ReadError, Body, Extents, ReadState, lead::Lead};
use crate::disk::Download;

/// Where a response in progress comes from.
#[doc(hidden)]
pub struct Supplier {
    pub hop: Hop,
    /// It is known only for an origin.
    pub loses_packets: bool,
}

/// Reads a range of a body. It can be dropped at any time.
#[derive(Debug)]
pub struct BodyReader {
    body: Body,
    position: u64,
    end: u64,
    /// The number of fills that failed before this reader was created. It sees those as gaps.
    born: u64,
    /// The reader waits only for fills fed from above this hop.
    hop: Hop,
    lead: Option<Lead>,
    /// The fills that it needs, and its position when it chose them.
    followed: Vec<Arc<()>>,
    followed_at: u64,
    /// It is among the body's `followers`.
    is_follower: bool,
    /// The end of the last block that it has counted a request for.
    counted_until: u64,
    sent: files::Sent,
    download: Option<Arc<Download>>,
}

impl Drop for BodyReader {
    fn drop(&mut self) {
        self.hold(Vec::new());
        self.body.0.readers.fetch_sub(1, Relaxed);
        self.body.with_extents(|extents| {
            extents.followers -= u32::from(self.is_follower);
            extents.was_read = true;
        });
        self.body.yield_transit();
    }
}

impl BodyReader {
    pub(super) fn new(body: Body, range: Range<u64>, (born, hop): (u64, Hop), lead: Option<Lead>) -> Self {
        body.0.readers.fetch_add(1, Relaxed);
        let mut reader = Self {
            body,
            position: range.start,
            end: range.end,
            born,
            hop,
            lead,
            followed: Vec::new(),
            followed_at: range.start,
            is_follower: false,
            counted_until: 0,
            sent: files::Sent::default(),
            download: None,
        };
        if reader.lead.is_none() {
            reader.secure();
        }
        reader
    }

    /// Keeps what only memory has of an irreplaceable body, and has the fill write the rest to the disk.
    fn secure(&mut self) {
        self.body.with_extents(|extents| {
            if extents.is_irreplaceable {
                self.is_follower = true;
                extents.followers += 1;
                extents.changed.notify_waiters();
            }
        });
        let Some(tiers) = self.body.0.tiers.upgrade().filter(|_| self.is_follower) else { return };
        let (id, mut slices) = (self.body.id(), self.body.unwritten(self.position..self.end));
        if tiers.transit.of(id).is_crowded() {
            // What the memory tier lacks would end with the readers that hold it now. Keeping that takes no further memory.
            slices.retain(|(start, _)| !tiers.memory.has_slice(id, *start));
        }
        let loans = slices
            .iter()
            .map(|(start, buf)| (start + buf.as_slice().len() as u64, self.body.lend(&tiers, *start, buf)));
        self.lead = Some(Lead::of(loans.collect()));
    }

    /// Has eviction spare what this reader has yet to read, because nothing can fill a gap for it.
    #[doc(hidden)]
    pub fn protect_from_eviction(&mut self) {
        if self.body.is_inline() {
            return;
        }
        let disk = self.body.0.tiers.upgrade().and_then(|tiers| tiers.disk(self.body.id()));
        self.download = disk.map(|disk| disk.downloads.begin(self.body.clone(), self.position..self.end));
    }

    /// Whether the reader has begun too late for some of its slices. Eviction and the other readers spare it only what they had not given
    /// up by then, which a lookup before it cannot know.
    #[doc(hidden)]
    pub fn is_too_late(&self) -> bool {
        let evicted = |extents: &mut Extents| {
            let disk = self.body.0.tiers.upgrade().and_then(|tiers| tiers.disk(self.body.id()));
            let first_spared = disk.map_or(0, |disk| disk.downloads.first_spared_segment());
            extents.has_evicted(self.position..self.end, first_spared.max(self.body.oldest_segment()))
        };
        self.body.with_extents(evicted) == Some(true)
    }

    /// Returns the next bytes, at most one shared slice, or `None` at the end. After an error, the position is the
    /// first missing byte, and the call can be repeated once a fill covers it.
    ///
    /// This method is cancel-safe.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ReadError> {
        loop {
            if let Some(lead) = &mut self.lead {
                lead.pass(self.position);
            }
            match self.look() {
                ReadState::Bytes(bytes) => return Ok(Some(self.advance(bytes))),
                ReadState::End => return Ok(None),
                ReadState::Gap => return Err(ReadError::Gap { at: self.position }),
                ReadState::Below => return Err(ReadError::Below { at: self.position }),
                ReadState::Aborted(why) => return Err(ReadError::Aborted { at: self.position, why }),
                ReadState::Stored { start, len, live, place } => {
                    if let Some(tiers) = self.body.0.tiers.upgrade()
                        && let Some(slice) = tiers.slice(&self.body, start, len, live, place).await
                    {
                        let to = self.end.min(start + u64::from(len)) - start;
                        let bytes = slice.slice((self.position - start) as usize..to as usize);
                        return Ok(Some(self.advance(bytes)));
                    }
                    self.body.lose(start, place);
                }
                ReadState::Coming(changed) => {
                    let notified = changed.notified();
                    tokio::pin!(notified);
                    notified.as_mut().enable();
                    // Check again: bytes that arrived before the registration trigger no wake-up.
                    if matches!(self.look(), ReadState::Coming(_)) {
                        notified.await;
                    }
                }
            }
        }
    }

    /// Lets a response in progress fill the gap at `at` up to `until`, unless it goes on beyond the `reach_max` of its
    /// supplier. Returns how much of the gap it can fill, as an offset.
    #[doc(hidden)]
    pub fn extend_fill(&self, at: u64, until: u64, reach_max: impl FnOnce(Supplier) -> u64) -> Option<u64> {
        self.body.with_extents(|extents| extents.extend(at, until, reach_max, self.hop))?
    }

    /// Keeps the fills running that bring its bytes up to `until`, and lets go of what lies behind it.
    #[doc(hidden)]
    pub fn follow(&mut self, until: u64) {
        let followed = self.body.with_extents(|extents| extents.follow(self.position..until, self.end));
        self.hold(followed.unwrap_or_default());
    }

    fn hold(&mut self, followed: Vec<Arc<()>>) {
        let read = std::mem::replace(&mut self.followed_at, self.position)..self.position;
        let before = std::mem::replace(&mut self.followed, followed);
        self.body.with_extents(|extents| {
            if before.into_iter().filter_map(Arc::into_inner).count() > 0 {
                extents.changed.notify_waiters();
            }
            if let Some(tiers) = extents.is_in_transit.then(|| self.body.0.tiers.upgrade()).flatten() {
                tiers.transit.of(self.body.id()).pass(
                    self.body.id(),
                    read.clone(),
                    self.body.0.readers.load(Relaxed) > 1,
                );
                extents.forget_evicted(read, 0);
            }
        });
    }

    /// The offset in the body of the next byte.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Takes back the bytes that the last call of [`Self::next`] returned, so that the caller need not hold them.
    pub fn unread(&mut self, bytes: Bytes) {
        self.position -= bytes.len() as u64;
    }

    fn look(&self) -> ReadState {
        self.body.look(self.position, self.end, (self.born, self.hop))
    }

    fn advance(&mut self, bytes: Bytes) -> Bytes {
        self.pass(bytes.len() as u64);
        bytes
    }

    /// Moves on, and counts a request for each block that it enters.
    fn pass(&mut self, bytes: u64) {
        // The caller may still take these bytes back.
        if let Some(download) = &self.download {
            download.advance_to(self.position);
        }
        let uncounted = self.position.max(self.counted_until)..self.position + bytes;
        self.position += bytes;
        if !uncounted.is_empty()
            && let Some(tiers) = self.body.0.tiers.upgrade()
        {
            self.counted_until = self.position.next_multiple_of(tiers.settings.slice_bytes.into());
            self.body.count_read(uncounted);
        }
    }
}
