//! The store's errors, one enum per operation.

use std::{io, path::PathBuf};

use starling_proto::purge::{Region, Version};

/// Why the store could not be opened. Nothing was changed on disk.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A directory could not be made or read.
    #[error("cannot use {}: {source}; make it a directory that this user may write", path.display())]
    Directory { path: PathBuf, source: io::Error },
    /// Another process has the index open.
    #[error("{} is in use by another process; stop that one, or give this node another data directory ({detail})", path.display())]
    Locked {
        path: PathBuf,
        /// RocksDB's message.
        detail: String,
    },
    /// A later release has changed it.
    #[error(
        "the index {} was written by a later release of starling, and this one cannot read it: start that release, or \
         give this node another data directory",
        path.display()
    )]
    Later { path: PathBuf },
    /// The disk has no room for the index's files.
    #[error("the disk of {} is full: free some space, and start the node again; nothing is damaged ({detail})", path.display())]
    Full {
        path: PathBuf,
        /// RocksDB's message.
        detail: String,
    },
    /// The index cannot be read.
    #[error(
        "the index {0} is damaged: {detail}; move {0} away, and nothing else, to start with an empty cache (cached bodies \
         are fetched again; the purges, services and tokens that no other node has are lost with it)",
        path.display()
    )]
    Damaged {
        path: PathBuf,
        /// RocksDB's message, or the unreadable record.
        detail: String,
    },
}

/// Why a log could not be changed or read. Nothing was applied, except possibly after [`Stalled`](Self::Stalled), which
/// calls for a retry.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("a purge needs at least one selector")]
    NoSelectors,
    #[error("the change could not be written to disk and was not applied: {0}")]
    NotDurable(#[source] IndexError),
    /// The entries are not consecutive.
    #[error("the batch of log {region} is torn at entry {at}")]
    Torn {
        region: Region,
        /// The position of the wrong entry.
        at: u64,
    },
    /// Earlier entries must be fetched and applied first.
    #[error("entries between {applied} and {after} of log {region} are missing")]
    Gap {
        region: Region,
        /// The last entry applied.
        applied: u64,
        /// The index that the batch follows.
        after: u64,
    },
    /// A log could not be read.
    #[error("the purge log could not be read: {0}")]
    Unreadable(#[source] IndexError),
    /// The disk is stalled. The change may still be applied later.
    #[error("the disk does not answer, so the outcome of the write is not known")]
    Stalled,
    #[error("the store is closed")]
    Closed,
}

#[derive(Debug, thiserror::Error)]
pub enum IndexError {
    #[error("index: {0}")]
    Rocks(#[from] rocksdb::Error),
    /// An earlier write failed with this error, and the index has not been reopened since.
    #[error("index: {0}")]
    Failing(String),
    /// The index was not reopened because the probe write failed.
    #[error("{}: {source}", path.display())]
    Disk { path: PathBuf, source: io::Error },
    /// The reopened index lacks acknowledged entries.
    #[error("the disk lost entries of log {region}, which is applied up to {at}; restart the node")]
    Lost {
        region: Region,
        /// The last entry applied.
        at: Version,
    },
    /// The index has lost writes.
    #[error("index: {0}")]
    Incomplete(String),
    /// A record could not be encoded or decoded.
    #[error("index record: {0}")]
    Codec(#[from] super::codec::CodecError),
}

impl IndexError {
    /// Whether the index is corrupt and must be recreated.
    pub(super) fn is_damage(&self) -> bool {
        match self {
            Self::Rocks(error) => starling_rocksdb::synced::is_damage(error),
            Self::Incomplete(_) => true,
            _ => false,
        }
    }
}

/// Why a body read failed. Bytes returned earlier remain valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No fill covers these bytes. Fetch them by range.
    #[error("bytes from {at} on are neither stored nor being fetched")]
    Gap {
        /// The first byte that is missing.
        at: u64,
    },
    /// The fill that this reader was following failed.
    #[error("the fill was aborted at byte {at}: {why}")]
    Aborted {
        /// The first byte that is missing.
        at: u64,
        why: &'static str,
    },
    /// The fill for these bytes is not fed from above the reader's hop, so waiting could deadlock.
    #[error("bytes from {at} on come from below")]
    Below {
        /// The first byte that is missing.
        at: u64,
    },
}

/// Why a body writer ended. The bytes that arrived stay readable; the fill is aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// More bytes than were announced.
    #[error("the body is longer than the {announced} bytes announced")]
    TooLong {
        /// The end that was announced, as an offset in the body.
        announced: u64,
    },
    /// Fewer bytes than were announced.
    #[error("the body ended at byte {at}, before the {announced} bytes announced")]
    TooShort {
        /// Where it ended.
        at: u64,
        /// The end that was announced, as an offset in the body.
        announced: u64,
    },
    /// Larger than `object_bytes_max`.
    #[error("the body is larger than the {limit} bytes an object may have")]
    TooLarge { limit: u64 },
    /// An earlier push failed, or was dropped before it was done.
    #[error("the fill was already aborted")]
    Broken,
}
