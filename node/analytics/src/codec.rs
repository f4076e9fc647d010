//! The format of analytics on disk and between nodes.

use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};
use starling_proto::codec::{Codec, CodecError, Trailing};

use super::Error;

/// A value has to fit into a call of the link.
const BYTES_MAX: usize = (4 << 20) - 1024;

const CODEC: Codec<{ 8 * BYTES_MAX }> =
    Codec { version: 1, bytes_max: BYTES_MAX, trailing: Trailing::Skipped };

pub(super) fn encode(value: &impl Serialize) -> Result<Vec<u8>, Error> {
    CODEC.encode(value).map_err(|error| match error {
        CodecError::TooLarge(_) => {
            Error::Unavailable("its answer exceeds 4 MiB: choose a longer `step`".to_owned())
        }
        error => Error::Format(error.to_string()),
    })
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    CODEC.decode(bytes).map_err(|error| match error {
        CodecError::Schema(_) => Error::Format("another release wrote them".to_owned()),
        error => Error::Format(error.to_string()),
    })
}

/// Reads a last field, which the values of earlier releases lack.
pub(super) fn unless_ended<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(T::deserialize(deserializer).unwrap_or_default())
}
