//! Why an operation on a bucket failed.

use serde::{Deserialize, Serialize};

/// After any of these but [`Unknown`](Self::Unknown) the bucket is as it was.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum BucketError {
    /// No service of this name has a bucket.
    #[error("no service {0:?} has a bucket: set `bucket = {{}}` in its definition")]
    NoBucket(String),
    /// The file or release does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The request is wrong.
    #[error("{0}")]
    Invalid(String),
    /// The request exceeds a limit.
    #[error("{0}")]
    TooLarge(String),
    /// The uploaded body broke off.
    #[error("the upload broke off: {0}")]
    Body(String),
    /// The condition of a write does not hold.
    #[error("{0}")]
    Precondition(String),
    /// No node that answers has a block that is needed.
    #[error("{0}")]
    Missing(String),
    /// Too few nodes have room. The text names the full ones.
    #[error("{0}")]
    Full(String),
    /// Nodes or disks failed. Another attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The change may or may not be committed.
    #[error("{0}")]
    Unknown(String),
}
