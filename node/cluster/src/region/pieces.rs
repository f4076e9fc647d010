//! Puts together what comes in several messages: snapshots, and the large entries of a leader of an earlier release.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    codec,
    types::{Entry, LogId, Members, Snapshot, SnapshotMeta, Vote},
};

/// A chunk of encoded entries.
#[derive(Serialize, Deserialize)]
pub(super) struct Piece {
    /// The checksum of the entries.
    pub id: u64,
    pub at: u64,
    pub bytes: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotChunk {
    pub vote: Vote,
    pub last_log_id: Option<LogId>,
    pub last_membership: Members,
    /// It is the same in all chunks of a transfer.
    pub transfer: String,
    pub at: u64,
    pub bytes: Vec<u8>,
    pub is_last: bool,
}

/// The bytes of one transfer that were received so far.
#[derive(Default)]
pub(super) struct Incoming {
    id: u64,
    bytes: Vec<u8>,
}

impl Incoming {
    /// Appends the bytes unless others are missing before them, and returns how many there are now.
    pub fn add(&mut self, id: u64, at: u64, bytes: &[u8]) -> u64 {
        if self.id != id {
            *self = Self { id, bytes: Vec::new() };
        }
        if let Some(at) = usize::try_from(at).ok().filter(|at| *at <= self.bytes.len())
            && at + bytes.len() <= codec::BYTES_MAX
        {
            self.bytes.truncate(at);
            self.bytes.extend_from_slice(bytes);
        }
        self.bytes.len() as u64
    }

    /// The entries with this id, or how many of their bytes have come.
    pub fn entries(&self, id: u64) -> Result<Vec<Entry>, u64> {
        if self.id != id {
            return Err(0);
        }
        if xxh3_64(&self.bytes) != id {
            return Err(self.bytes.len() as u64);
        }
        codec::decode(&self.bytes).map_err(|_| 0)
    }

    /// Returns the snapshot with its last chunk.
    pub fn add_chunk(&mut self, chunk: SnapshotChunk) -> Result<Option<Snapshot>, String> {
        let SnapshotChunk { last_log_id, last_membership, transfer, at, bytes, is_last, .. } = chunk;
        if self.add(xxh3_64(transfer.as_bytes()), at, &bytes) != at.saturating_add(bytes.len() as u64) {
            return Err("an earlier part of the snapshot is missing".to_owned());
        }
        let meta = SnapshotMeta { last_log_id, last_membership };
        Ok(is_last.then(|| Snapshot { meta, snapshot: std::mem::take(&mut self.bytes) }))
    }
}
