//! The encoding of index blocks and of requests between nodes: a version byte, then bincode.

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use super::{BLOCK_BYTES, BucketError};

const VERSION: u8 = 1;
/// bincode counts integers at their decoded width, so the limit is above the length of a block.
const DECODED_BYTES_MAX: usize = 4 * BLOCK_BYTES;

pub(super) fn encode(value: &impl Serialize) -> Bytes {
    let mut bytes = vec![VERSION];
    bincode::serde::encode_into_std_write(value, &mut bytes, bincode::config::standard())
        .expect("plain data encodes into memory");
    bytes.into()
}

/// Bytes after the value are skipped, so that a later release can append fields.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, BucketError> {
    let Some((&VERSION, rest)) = bytes.split_first() else { return Err(too_new()) };
    let config = bincode::config::standard().with_limit::<DECODED_BYTES_MAX>();
    bincode::serde::decode_from_slice(rest, config)
        .map(|(value, _)| value)
        .map_err(|error| BucketError::Unavailable(format!("bucket data cannot be decoded: {error}")))
}

pub(super) fn too_new() -> BucketError {
    BucketError::Unavailable("a later release of starling wrote to this bucket: upgrade this node".to_owned())
}
