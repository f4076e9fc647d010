//! Pushed content: manifests, releases and their receipts.

pub mod block;
pub mod codec;
pub mod error;
pub mod file;
pub mod inventory;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::buckets::block::BlockId;

/// Ends the name of the bucket that has the code and the keys of a service's functions.
pub const FUNCTIONS_SUFFIX: &str = "+functions";

/// With their index they must fit into the blocks of one file.
pub const PACKAGE_FILES_MAX: usize = 50_000;

/// The number of files in one manifest.
pub const RELEASE_FILES_MAX: usize = 250_000;

/// The length of a release's message, which is one line.
pub const MESSAGE_BYTES_MAX: usize = 200;

/// All files of a release.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    /// The files, in any order.
    pub files: Vec<ManifestFile>,
    /// A note for the list of releases.
    #[serde(default)]
    pub message: String,
    /// Only report what would change.
    #[serde(default)]
    pub dry_run: bool,
}

/// One file of a [`Manifest`].
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ManifestFile {
    /// Its key.
    pub path: String,
    /// Its bytes.
    pub blocks: Vec<BlockId>,
}

/// How a release differs from the one that was served before it.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Changes {
    /// The paths that are new.
    pub added: Vec<String>,
    /// The paths whose files differ.
    pub changed: Vec<String>,
    /// The paths that are gone.
    pub removed: Vec<String>,
}

/// The answer to a [`Manifest`].
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Released {
    /// What it changes.
    #[serde(flatten)]
    pub changes: Changes,
    /// A dry run has none.
    #[serde(flatten)]
    pub receipt: Option<Receipt>,
}

/// The releases of a bucket.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Releases")]
pub struct Summary {
    /// The region that orders its writes; none before the first.
    pub home: Option<String>,
    /// The newest first.
    pub releases: Vec<ReleaseInfo>,
}

/// One line of a [`Summary`].
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReleaseInfo {
    /// Its number.
    pub release: u64,
    /// Whether it is served.
    pub current: bool,
    /// RFC 3339, UTC.
    pub created_at: String,
    /// The number of its files.
    pub files: u64,
    /// Their length.
    pub bytes: u64,
    /// The note that it was given.
    pub message: String,
}

/// The answer to a write: where its bytes are, and which nodes serve it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "BucketReceipt")]
pub struct Receipt {
    /// The log entry, `region/epoch/index`.
    pub id: String,
    /// The release that is served after it; 0 if there is none.
    pub release: u64,
    /// Every block is on the disks of at least this many nodes; 0 if the write has no bytes.
    pub copies: usize,
    /// Every block is in at least this many PoPs.
    pub pops: usize,
    /// The nodes that confirmed blocks.
    pub stored_on: Vec<Holder>,
    /// Whether all live nodes have applied the entry.
    pub complete: bool,
    /// The nodes that have.
    pub applied: Vec<String>,
    /// The live nodes that have not.
    pub missing: Vec<String>,
}

/// A node that has blocks of a write on its disk.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Holder {
    /// Its name.
    pub node: String,
    /// Its PoP.
    pub pop: String,
    /// The length of those blocks.
    pub bytes: u64,
}

/// The copies of a bucket on the live nodes.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Copies {
    /// The number that each block must have.
    pub copies: usize,
    /// The blocks of all kept releases.
    pub blocks: usize,
    /// The blocks that have fewer copies, but at least one.
    pub under_replicated: usize,
    /// The blocks that have none.
    pub lost: usize,
}
