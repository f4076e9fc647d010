//! Hands out a body as parts of segment files, for `sendfile`.
//!
//! A socket then refers to the file's pages until the client has them, so a write to the file also changes what was sent. If a file
//! changes, the reader therefore verifies its latest slices again before the response may go on.

use std::{collections::VecDeque, fs::File, ops::Range, time::SystemTime};

use super::BodyReader;
use crate::{disk::Disk, record::SliceRecord};

/// Bounds of what is verified and offered at once. A socket is offered twice what it took last.
const OFFER_BYTES: (u64, u64) = (128 << 10, 1 << 20);
/// More than the buffers of a connection hold.
const IN_FLIGHT_BYTES_MAX: u64 = 32 << 20;

#[derive(Debug, Default)]
pub(super) struct Sent {
    /// The latest slices, each with the change time of its segment.
    slices: VecDeque<(SliceRecord, SystemTime)>,
    last_bytes: Option<u64>,
}

impl BodyReader {
    /// Offers the next bytes to `send`, which advances the start of the range over those that it takes. Returns false if they are not
    /// intact in the page cache. The caller then gets them from [`Self::next`], and passes them on only after [`Self::confirm_sent`].
    #[doc(hidden)]
    pub fn send_file(&mut self, send: impl FnOnce(&File, &mut Range<u64>)) -> bool {
        let bytes =
            self.sent.last_bytes.map_or(u64::MAX, |last| 2 * last).clamp(OFFER_BYTES.0, OFFER_BYTES.1);
        self.offer(bytes, send).inspect(|taken| self.sent.last_bytes = Some(*taken)).is_some()
    }

    /// Whether [`Self::send_file`] would offer the next byte.
    #[doc(hidden)]
    pub fn has_file(&mut self) -> bool {
        self.offer(1, |_, _| ()).is_some()
    }

    /// Returns false if bytes that were sent from a file may have been damaged on their way.
    #[doc(hidden)]
    pub async fn confirm_sent(&mut self) -> bool {
        let (id, slices) = (self.body.id(), &mut self.sent.slices);
        let Some(disk) = self.body.0.tiers.upgrade().and_then(|tiers| tiers.disk(id)) else { return true };
        while let Some(index) = first_changed(&disk, slices) {
            let sent = slices[index];
            // The segment may be evicted during the read.
            if disk.read(id, sent.0).await.is_err() && has_changed(&disk, &sent) {
                return false;
            }
            slices.remove(index);
        }
        true
    }

    /// Returns how many bytes were taken.
    fn offer(&mut self, bytes: u64, send: impl FnOnce(&File, &mut Range<u64>)) -> Option<u64> {
        let (id, at) = (self.body.id(), self.position);
        let end = (at < self.end).then(|| self.end.min(at + bytes))?;
        let run = self.body.with_extents(|extents| extents.run_on_disk(at..end))?;
        let (first, tiers) = (run.first()?, self.body.0.tiers.upgrade()?);
        let disk = tiers.disk(id).filter(|disk| first_changed(disk, &self.sent.slices).is_none())?;
        let offset = u64::from(first.place.offset) + (at - first.start);
        let mut part = offset..offset + (end.min(run.last()?.end()) - at);
        let changed_at = disk.segments.if_open(first.place.segment, |segment| {
            disk.cached(|| segment.verify(id, &run, &part)).inspect(|_| send(&segment.file, &mut part))
        })?;
        let taken = part.start - offset;
        self.pass(taken);
        let slices = &mut self.sent.slices;
        for slice in run.into_iter().filter(|slice| slice.start.max(at) < self.position) {
            if slices.back() != Some(&(slice, changed_at)) {
                slices.push_back((slice, changed_at));
                tiers.counters.slices_from_disk.add(1);
            }
        }
        slices.drain(..slices.partition_point(|(slice, _)| slice.end() + IN_FLIGHT_BYTES_MAX < at));
        Some(taken)
    }
}

/// Asks once for neighbours from one segment.
fn first_changed(disk: &Disk, slices: &VecDeque<(SliceRecord, SystemTime)>) -> Option<usize> {
    let mut last = None;
    slices.iter().position(|sent| {
        let file = (sent.0.place.segment, sent.1);
        last.replace(file) != Some(file) && has_changed(disk, sent)
    })
}

/// Neither the eviction of a segment nor the failure of its disk changes pages that a socket holds.
fn has_changed(disk: &Disk, (slice, changed_at): &(SliceRecord, SystemTime)) -> bool {
    disk.segments.if_open(slice.place.segment, |segment| Some(segment.changed_at()? != *changed_at))
        == Some(true)
}
