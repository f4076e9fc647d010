//! Entries that are longer than a heartbeat can carry.
//!
//! Raft waits for the answer to a message as long as lies between two heartbeats, then it begins anew. A large purge
//! would never come over a slow way like that, and hold up all that is written after it. So long entries go ahead of
//! their message, piece by piece, over as many heartbeats as it takes; the message itself then only names them. What
//! arrived stays at the member, and is gone on with after a pause.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    codec,
    types::{Entry, LogId},
};

/// Entries that go to a member in one message have so many bytes at most, but for a single one.
pub(super) const MESSAGE_BYTES_MAX: usize = 64 << 10;
/// A piece is as long as came through before: at least this, and at most.
const PIECE_BYTES: (usize, usize) = (4 << 10, 512 << 10);
/// No entries are longer, whatever is announced.
const ENTRIES_BYTES_MAX: usize = 4 << 20;

/// A part of entries in bytes.
#[derive(Serialize, Deserialize)]
pub(super) struct Piece {
    /// Names the entries: their checksum.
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
    /// What the member has.
    held: usize,
}

/// What arrived of entries.
#[derive(Default)]
pub(super) struct Incoming {
    id: u64,
    bytes: Vec<u8>,
}

/// How much comes through between two heartbeats.
pub(super) struct PieceSizer {
    pub bytes: usize,
    /// Something is under way. If it still is when the next begins, it took too long.
    is_waiting: bool,
}

impl Outgoing {
    /// None of no entries.
    pub fn new(entries: &[Entry]) -> Result<Option<Self>, String> {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return Ok(None) };
        let bytes = codec::encode(&entries)?;
        Ok(Some(Self { id: xxh3_64(&bytes), first: first.log_id, last: last.log_id, bytes, held: 0 }))
    }

    /// Whether these are the same entries, or the same and more.
    pub fn begins(&self, entries: &[Entry]) -> bool {
        entries.first().is_some_and(|first| first.log_id == self.first)
            && entries.iter().any(|entry| entry.log_id == self.last)
    }

    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// What is to be sent next; none when the member has all.
    pub fn next(&self, bytes_max: usize) -> Option<Piece> {
        let rest = self.bytes.get(self.held..).filter(|rest| !rest.is_empty())?;
        let bytes = rest[..rest.len().min(bytes_max)].to_vec();
        Some(Piece { id: self.id, at: self.held as u64, bytes })
    }

    /// The member says that it has so much.
    pub fn has(&mut self, held: u64) {
        self.held = usize::try_from(held).map_or(0, |held| held.min(self.bytes.len()));
    }
}

impl Incoming {
    /// Adds a piece, if it is the next one; answers how much is there.
    pub fn add(&mut self, piece: &Piece) -> u64 {
        if self.id != piece.id {
            *self = Self { id: piece.id, bytes: Vec::new() };
        }
        if piece.at == self.held(piece.id) && self.bytes.len() + piece.bytes.len() <= ENTRIES_BYTES_MAX {
            self.bytes.extend_from_slice(&piece.bytes);
        }
        self.held(piece.id)
    }

    /// How much is there of the entries with this name.
    pub fn held(&self, id: u64) -> u64 {
        if self.id == id { self.bytes.len() as u64 } else { 0 }
    }

    /// The entries with this name, if all of them are there.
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
    /// Something is sent now.
    pub fn begin(&mut self) {
        if std::mem::replace(&mut self.is_waiting, true) {
            self.bytes = (self.bytes / 2).max(PIECE_BYTES.0);
        }
    }

    /// It was answered, and had so many bytes.
    pub fn end(&mut self, bytes: usize) {
        self.is_waiting = false;
        if bytes >= self.bytes {
            self.bytes = (2 * self.bytes).min(PIECE_BYTES.1);
        }
    }
}
