//! How readers drive fills.
//!
//! A fill writes only the bytes that it has *claimed*, up to `until`. Its response may reach further. Those bytes remain a gap,
//! which a reader either adds to the claim or gives to another fill. So no byte has two fills, and none arrives unasked.

use std::{
    ops::Range,
    sync::{Arc, Weak},
};

use starling_proto::ring::Hop;

use super::{Extents, Fill};
use crate::body::Supplier;

/// A claim grows over this many bytes that a reader does not need, which is cheaper than another fetch.
const NEAR_BYTES: u64 = 512 << 10;
/// Only the origin feeds a fill from above this hop.
const LAST_NODE: Hop = Hop::Shield;

impl Extents {
    /// The first gap that overlaps `range`, in all of its length but not before the block that `range` begins in.
    pub fn first_gap(&self, range: Range<u64>, block_bytes: u64) -> Option<Range<u64>> {
        let mut at = range.start - range.start % block_bytes;
        while at < range.end {
            at = match self.present_from(at).or_else(|| self.coming_until(at)) {
                Some(end) if end > at => end,
                _ => match self.gap_in(at..u64::MAX)? {
                    gap if gap.end > range.start => return Some(gap),
                    gap => gap.end,
                },
            };
        }
        None
    }

    /// The first byte of `range` that is not here, and that no response in progress brings to a reader at `hop`.
    pub fn first_missing(&self, range: Range<u64>, hop: Hop) -> Option<u64> {
        let mut at = range.start;
        while at < range.end.min(self.total.unwrap_or(u64::MAX)) {
            let claimed = || self.claimant(at, hop).filter(|fill| fill.is_answered).map(|fill| fill.until);
            match self
                .present_from(at)
                .or_else(claimed)
                .or_else(|| Some(self.reaching(at, hop, NEAR_BYTES)?.1))
            {
                Some(end) => at = end,
                None => return Some(at),
            }
        }
        None
    }

    /// Whether the fill of the byte at `at` waits for its response.
    pub fn is_asked_for(&self, at: u64, hop: Hop) -> bool {
        self.claimant(at, hop).is_some_and(|fill| !fill.is_answered)
    }

    /// Whether a response in progress brings bytes on both sides of `at`, or has brought them.
    pub fn has_response_across(&self, at: u64) -> bool {
        self.fills.iter().any(|fill| fill.is_answered && fill.start < at && at < fill.reach)
    }

    fn claimant(&self, at: u64, hop: Hop) -> Option<&Fill> {
        self.fills.iter().find(|fill| fill.fed_by > hop && (fill.at..fill.until).contains(&at))
    }

    /// The index of the fill whose claim ends at most `near_bytes` before `at` and can grow over it, and how far it can grow.
    fn reaching(&self, at: u64, hop: Hop, near_bytes: u64) -> Option<(usize, u64)> {
        self.fills.iter().enumerate().find_map(|(index, fill)| {
            (fill.fed_by > hop && at.checked_sub(fill.until)? <= near_bytes).then_some(())?;
            let end = self.gap_in(fill.until..fill.reach)?.end;
            (at < end).then_some((index, end))
        })
    }

    /// Lets the claim before the gap at `at` grow towards `until`, unless it could grow beyond the `reach_max` of its
    /// supplier. Returns how far it could.
    pub fn extend(
        &mut self,
        at: u64,
        until: u64,
        reach_max: impl FnOnce(Supplier) -> u64,
        hop: Hop,
    ) -> Option<u64> {
        let (index, end) = self.reaching(at, hop, NEAR_BYTES)?;
        let fill = &mut self.fills[index];
        if end > reach_max(Supplier { hop: fill.fed_by, loses_packets: fill.loses_packets }) {
            return None;
        }
        if until > fill.until {
            fill.until = until.min(end);
            self.changed.notify_waiters();
        }
        Some(end)
    }

    pub fn claim_from_origin(&mut self, until: u64, bytes_max: u64) {
        if let Some((index, _)) =
            until.checked_sub(1).and_then(|last| self.reaching(last, LAST_NODE, bytes_max))
        {
            self.fills[index].until = until;
            self.changed.notify_waiters();
        }
    }

    /// Notes the response of a fill that has written nothing, and limits its claim to `until`.
    pub fn answer(&mut self, id: u64, until: u64, reach: u64) {
        if let Some(fill) = self.fill_mut(id) {
            (fill.until, fill.reach, fill.is_answered) = (fill.until.min(until).min(reach), reach, true);
        }
        self.changed.notify_waiters();
    }

    pub fn note_packet_loss(&mut self, id: u64) {
        if let Some(fill) = self.fill_mut(id) {
            fill.loses_packets = true;
        }
    }

    /// How many bytes a fill may write now; `None` if it will never write more.
    pub fn room(&self, id: u64) -> Option<u64> {
        let fill = self.fills.iter().find(|fill| fill.id == id)?;
        // Another fill that has only claimed the next byte may yet fail.
        (fill.at < fill.reach && self.present_from(fill.at).is_none()).then(|| fill.until - fill.at)
    }

    /// Whether readers need a fill; `None` before the first of them.
    pub fn is_followed(&self, id: u64) -> Option<bool> {
        Some(self.fills.iter().find(|fill| fill.id == id)?.followers.as_ref()?.strong_count() > 0)
    }

    /// What a reader holds of the fills in its `window`, and of those that it may extend before `end`.
    pub fn follow(&mut self, window: Range<u64>, end: u64) -> Vec<Arc<()>> {
        let is_needed = |fill: &&mut Fill| {
            fill.until >= window.start && fill.at < if fill.reach > fill.until { end } else { window.end }
        };
        let hold = |fill: &mut Fill| {
            let held = fill.followers.as_ref().and_then(Weak::upgrade).unwrap_or_default();
            fill.followers = Some(Arc::downgrade(&held));
            held
        };
        self.fills.iter_mut().filter(is_needed).map(hold).collect()
    }

    /// Whether both tiers have dropped a part of `range`, or will have once `oldest_segment` is the oldest.
    pub fn has_evicted(&self, range: Range<u64>, oldest_segment: u32) -> bool {
        self.slices[self.overlapping(&range)].iter().any(|slice| slice.is_evicted(oldest_segment))
            || (self.failed == 0 && self.first_missing(range, Hop::Client).is_some())
    }

    /// Turns the slices in `range` into gaps if both tiers have evicted them.
    pub fn forget_evicted(&mut self, range: Range<u64>, oldest_segment: u32) {
        let indexes = self.overlapping(&range);
        let evicted = self.slices.extract_if(indexes, |slice| slice.is_evicted(oldest_segment));
        self.sealed_bytes -= evicted.map(|slice| u64::from(slice.len)).sum::<u64>();
    }
}
