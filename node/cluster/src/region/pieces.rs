//! Splits entries that take longer than a heartbeat to send.
//!
//! Raft resends a message that is unanswered after one heartbeat interval. On a slow link a large purge would never
//! arrive, and would block all later entries. Large entries therefore travel ahead in pieces, and the message only
//! refers to them. The member keeps received pieces, so an interrupted transfer resumes.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    codec,
    types::{Entry, LogId},
};

/// The limit of entry bytes per message. A single entry may exceed it.
pub(super) const MESSAGE_BYTES_MAX: usize = 64 << 10;
/// The bounds of the adaptive piece size.
const PIECE_BYTES: (usize, usize) = (4 << 10, 512 << 10);
/// The limit of reassembled entries, whatever length the sender declares.
const ENTRIES_BYTES_MAX: usize = 4 << 20;

/// A chunk of encoded entries.
#[derive(Serialize, Deserialize)]
pub(super) struct Piece {
    /// The checksum of the entries.
    pub id: u64,
    pub at: u64,
    pub bytes: Vec<u8>,
}

/// Entries on their way to a member.
pub(super) struct Outgoing {
    pub id: u64,
    first: LogId,
    pub last: LogId,
    bytes: Vec<u8>,
    /// The bytes that the member has.
    held: usize,
}

/// The pieces received so far.
#[derive(Default)]
pub(super) struct Incoming {
    id: u64,
    bytes: Vec<u8>,
}

/// Estimates the bytes that fit into one heartbeat interval.
pub(super) struct PieceSizer {
    pub bytes: usize,
    /// A send is pending. If this is still set at the next send, it timed out.
    is_waiting: bool,
}

impl Outgoing {
    /// Returns `None` for an empty list.
    pub fn new(entries: &[Entry]) -> Result<Option<Self>, String> {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return Ok(None) };
        let bytes = codec::encode(&entries)?;
        Ok(Some(Self { id: xxh3_64(&bytes), first: first.log_id, last: last.log_id, bytes, held: 0 }))
    }

    /// Whether `entries` starts with the outgoing entries.
    pub fn begins(&self, entries: &[Entry]) -> bool {
        entries.first().is_some_and(|first| first.log_id == self.first)
            && entries.iter().any(|entry| entry.log_id == self.last)
    }

    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// The next piece, or `None` if the member has all.
    pub fn next(&self, bytes_max: usize) -> Option<Piece> {
        let rest = self.bytes.get(self.held..).filter(|rest| !rest.is_empty())?;
        let bytes = rest[..rest.len().min(bytes_max)].to_vec();
        Some(Piece { id: self.id, at: self.held as u64, bytes })
    }

    /// Records the byte count that the member reported.
    pub fn has(&mut self, held: u64) {
        self.held = usize::try_from(held).map_or(0, |held| held.min(self.bytes.len()));
    }
}

impl Incoming {
    /// Appends a piece if it is the next one, and returns the bytes received.
    pub fn add(&mut self, piece: &Piece) -> u64 {
        if self.id != piece.id {
            *self = Self { id: piece.id, bytes: Vec::new() };
        }
        if piece.at == self.held(piece.id) && self.bytes.len() + piece.bytes.len() <= ENTRIES_BYTES_MAX {
            self.bytes.extend_from_slice(&piece.bytes);
        }
        self.held(piece.id)
    }

    /// The bytes received for this id.
    pub fn held(&self, id: u64) -> u64 {
        if self.id == id { self.bytes.len() as u64 } else { 0 }
    }

    /// The entries with this id, if they are complete.
    pub fn entries(&self, id: u64) -> Option<Vec<Entry>> {
        (self.id == id && xxh3_64(&self.bytes) == id).then(|| codec::decode(&self.bytes).ok())?
    }
}

impl Default for PieceSizer {
    fn default() -> Self {
        Self { bytes: MESSAGE_BYTES_MAX, is_waiting: false }
    }
}

impl PieceSizer {
    /// Records the start of a send.
    pub fn begin(&mut self) {
        if std::mem::replace(&mut self.is_waiting, true) {
            self.bytes = (self.bytes / 2).max(PIECE_BYTES.0);
        }
    }

    /// Records that a send of this size was answered.
    pub fn end(&mut self, bytes: usize) {
        self.is_waiting = false;
        if bytes >= self.bytes {
            self.bytes = (2 * self.bytes).min(PIECE_BYTES.1);
        }
    }
}
