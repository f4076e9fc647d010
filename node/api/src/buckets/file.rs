//! The index entry of one key, and its limits.

use http::{HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};

use super::codec;
use crate::buckets::{
    block::{BLOCK_BYTES, BlockId},
    error::BucketError,
};

const KEY_BYTES_MAX: usize = 1024;

const HEADER_BYTES_MAX: usize = 8 << 10;

/// Fields of the connection, and those that follow from the content.
const RESERVED: [&str; 10] = [
    "accept-ranges",
    "connection",
    "content-length",
    "content-range",
    "etag",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// A file of a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct File {
    pub content: Content,
    /// Its entity tag, without quotes.
    pub etag: String,
    /// When it was written, in milliseconds since the Unix epoch.
    pub modified_ms: u64,
    /// Its header fields, with names in lower case.
    pub headers: Vec<(String, String)>,
}

impl File {
    /// A file without header fields. The suffix of its entity tag tells S3 clients that the tag is no MD5.
    pub fn new(content: Content) -> Self {
        Self {
            content,
            etag: format!("{}-1", &content.hash().to_hex()[..32]),
            modified_ms: 0,
            headers: Vec::new(),
        }
    }

    /// Whether a visitor gets the same response from both.
    #[doc(hidden)]
    pub fn serves_as(&self, other: &Self) -> bool {
        (self.content, &self.etag, &self.headers) == (other.content, &other.etag, &other.headers)
    }

    #[doc(hidden)]
    pub fn text_bytes(&self) -> usize {
        self.etag.len() + self.headers.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
    }

    #[doc(hidden)]
    pub fn check(&self) -> Result<(), BucketError> {
        if self.text_bytes() > HEADER_BYTES_MAX {
            let message = format!("the header fields of a file may have {HEADER_BYTES_MAX} bytes");
            return Err(BucketError::TooLarge(message));
        }
        self.headers
            .iter()
            .try_for_each(|(name, value)| field(name, value).map(drop))
            .map_err(BucketError::Invalid)
    }
}

/// Whether a file may have this key. A key is never used as a path on a node's disk.
pub fn check_key(key: &str) -> Result<(), BucketError> {
    if (1..=KEY_BYTES_MAX).contains(&key.len()) {
        return Ok(());
    }
    Err(BucketError::Invalid(format!(
        "a path has 1 to {KEY_BYTES_MAX} bytes, but `{key:.64}` has {}",
        key.len()
    )))
}

/// A header field that the owner of a bucket may set.
pub fn field(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), String> {
    let name: HeaderName = name.parse().map_err(|_| format!("{name:?} is not the name of a header field"))?;
    if RESERVED.contains(&name.as_str()) {
        return Err(format!("the node sets `{name}` itself"));
    }
    let value = HeaderValue::from_bytes(value.as_bytes())
        .map_err(|_| format!("the value of `{name}` has a control character"))?;
    Ok((name, value))
}

/// The list of a file's blocks must fit into one block.
pub const BLOCKS_MAX: usize = 65_536;

pub const FILE_BYTES_MAX: u64 = BLOCKS_MAX as u64 * BLOCK_BYTES as u64;

/// The bytes of a file. It has a meaning only in the bucket that it came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Content {
    pub bytes: u64,
    #[doc(hidden)]
    pub layout: Layout,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Layout {
    Empty,
    /// The one data block.
    Block(BlockId),
    /// An index block that lists the data blocks.
    List(BlockId),
}

impl Content {
    #[doc(hidden)]
    pub fn hash(&self) -> blake3::Hash {
        blake3::hash(&codec::encode(self))
    }
}

/// Refuses a file of this length before it is read.
pub fn check_file_length(bytes: u64) -> Result<(), BucketError> {
    if bytes > FILE_BYTES_MAX { Err(too_large()) } else { Ok(()) }
}

pub fn too_large() -> BucketError {
    BucketError::TooLarge(format!("a file may have {} GiB, in {BLOCKS_MAX} blocks", FILE_BYTES_MAX >> 30))
}
