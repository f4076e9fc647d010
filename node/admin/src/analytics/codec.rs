//! The encoding on disk and between nodes: a version byte, then bincode. Bytes after a value are skipped.

use serde::{Serialize, de::DeserializeOwned};

use super::Error;

const VERSION: u8 = 1;
/// A value has to fit into a call of the link.
const BYTES_MAX: usize = (4 << 20) - 1024;
/// Bincode counts a number by its size in memory.
const DECODED_BYTES_MAX: usize = 8 * BYTES_MAX;

pub(super) fn encode(value: &impl Serialize) -> Result<Vec<u8>, Error> {
    let mut bytes = vec![VERSION];
    bincode::serde::encode_into_std_write(value, &mut bytes, bincode::config::standard())
        .map_err(|error| Error::Format(error.to_string()))?;
    if bytes.len() > BYTES_MAX {
        return Err(Error::Unavailable("its answer exceeds 4 MiB: choose a longer `step`".to_owned()));
    }
    Ok(bytes)
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    let [VERSION, value @ ..] = bytes else {
        return Err(Error::Format("another release wrote them".to_owned()));
    };
    let config = bincode::config::standard().with_limit::<DECODED_BYTES_MAX>();
    let decoded = bincode::serde::decode_from_slice(value, config);
    decoded.map(|(value, _)| value).map_err(|error| Error::Format(error.to_string()))
}
