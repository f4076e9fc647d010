//! The group's format on disk and on the wire.

use serde::{Serialize, de::DeserializeOwned};
use starling_proto::codec::{Codec, Trailing};

/// It exceeds the limit of a call, because snapshots travel in chunks, and partitioned regions may each have filled a
/// whole catalog.
pub(super) const BYTES_MAX: usize = 64 << 20;

const CODEC: Codec<BYTES_MAX> = Codec { version: 1, bytes_max: BYTES_MAX, trailing: Trailing::Refused };

pub(super) fn encode(value: &impl Serialize) -> Result<Vec<u8>, String> {
    CODEC.encode(value).map_err(|error| error.to_string())
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    CODEC.decode(bytes).map_err(|error| match CODEC.is_later(&error) {
        true => "a later release of starling wrote it: start that one".to_owned(),
        false => error.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_of_a_later_release_is_refused_with_an_explanation() {
        let mut bytes = encode(&7u64).expect("is written");
        bytes[0] = CODEC.version + 1;
        assert!(decode::<u64>(&bytes).is_err_and(|why| why.contains("later release")));
        bytes[0] = 0;
        assert!(decode::<u64>(&bytes).is_err());
    }

    #[test]
    fn an_entry_larger_than_a_call_is_still_stored() {
        let snapshot = vec![7u8; 5 << 20];
        let bytes = encode(&snapshot).expect("is written");
        assert_eq!(decode(&bytes), Ok(snapshot));
        assert!(encode(&vec![0u8; BYTES_MAX]).is_err(), "and still there is a bound");
    }
}
