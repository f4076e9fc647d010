//! The format of index blocks and of requests between nodes.

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use starling_proto::codec::{Codec, CodecError, Trailing};

use super::{block::BLOCK_BYTES, error::BucketError};

const CODEC: Codec<{ 4 * BLOCK_BYTES }> =
    Codec { version: 1, bytes_max: usize::MAX, trailing: Trailing::Skipped };

pub fn encode(value: &impl Serialize) -> Bytes {
    CODEC.encode(value).expect("plain data encodes into memory").into()
}

pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, BucketError> {
    CODEC.decode(bytes).map_err(|error| match error {
        CodecError::Schema(_) => too_new(),
        error => BucketError::Unavailable(format!("bucket data cannot be decoded: {error}")),
    })
}

pub fn too_new() -> BucketError {
    BucketError::Unavailable("a later release of starling wrote to this bucket: upgrade this node".to_owned())
}
