//! What an operator may set about buckets.

use std::{path::PathBuf, time::Duration};

/// The settings of a node: `[buckets]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Where the blocks are kept.
    pub dir: PathBuf,
    /// The node takes no data blocks beyond this.
    pub disk_bytes_max: u64,
    /// A block is deleted after it has not been needed for this long.
    pub gc_grace: Duration,
}

/// The settings of a service: `[services.bucket]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketSettings {
    /// An upload is acknowledged when this many nodes have it on disk.
    pub copies: usize,
    /// The number of releases that are kept, the current one included.
    pub releases_kept: usize,
    /// The file that answers for a directory.
    pub index: String,
    /// The file that is the body of a 404.
    pub not_found: String,
}

impl Default for BucketSettings {
    fn default() -> Self {
        Self { copies: 2, releases_kept: 5, index: "index.html".to_owned(), not_found: "404.html".to_owned() }
    }
}
