//! The format of records in the index. Callers treat one that cannot be decoded as absent.

use serde::{Serialize, de::DeserializeOwned};
pub use starling_proto::codec::CodecError;
use starling_proto::codec::{Codec, Trailing};

const RECORD_BYTES_MAX: usize = 8 << 20;

pub(super) const CURRENT: Codec<RECORD_BYTES_MAX> =
    Codec { version: 2, bytes_max: RECORD_BYTES_MAX, trailing: Trailing::Refused };

/// The format of releases whose logs held only purges. Use it only for values whose layout is unchanged.
pub(super) const FORMER: Codec<RECORD_BYTES_MAX> = Codec { version: 1, ..CURRENT };

pub(super) fn encode(value: &impl Serialize) -> Result<Vec<u8>, CodecError> {
    CURRENT.encode(value)
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    CURRENT.decode(bytes)
}
