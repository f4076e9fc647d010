//! The group's encoding on disk and on the wire: one schema byte, then bincode in serde mode.
//!
//! Only this module of the group uses bincode. An unknown schema, an oversized value and trailing bytes are errors.

use serde::{Serialize, de::DeserializeOwned};

const SCHEMA: u8 = 1;

/// Bounds the allocation for a damaged length. It exceeds the limit of a call, because snapshots travel in chunks, and
/// partitioned regions may each have filled a whole catalog.
const BYTES_MAX: usize = 64 << 20;

pub(super) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, String> {
    let mut bytes = vec![SCHEMA];
    bincode::serde::encode_into_std_write(value, &mut bytes, config()).map_err(|error| error.to_string())?;
    match bytes.len() {
        0..=BYTES_MAX => Ok(bytes),
        length => Err(format!("{length} bytes are more than the group takes")),
    }
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let rest = match bytes.split_first() {
        Some((&SCHEMA, rest)) => rest,
        Some((SCHEMA.., _)) => return Err("a later release of starling wrote it: start that one".to_owned()),
        other => return Err(format!("schema {:?} is not {SCHEMA}", other.map(|(schema, _)| schema))),
    };
    let (value, used) =
        bincode::serde::decode_from_slice(rest, config()).map_err(|error| error.to_string())?;
    match rest.len() - used {
        0 => Ok(value),
        over => Err(format!("{over} bytes are left over")),
    }
}

fn config() -> impl bincode::config::Config {
    bincode::config::standard().with_limit::<BYTES_MAX>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_later_release_wrote_is_refused_by_a_sentence_that_says_so() {
        let mut bytes = encode(&7u64).expect("is written");
        bytes[0] = SCHEMA + 1;
        assert!(decode::<u64>(&bytes).is_err_and(|why| why.contains("later release")));
        bytes[0] = 0;
        assert!(decode::<u64>(&bytes).is_err());
    }

    #[test]
    fn what_is_larger_than_a_call_stands_on_disk_all_the_same() {
        let snapshot = vec![7u8; 5 << 20];
        let bytes = encode(&snapshot).expect("is written");
        assert_eq!(decode(&bytes), Ok(snapshot));
        assert!(encode(&vec![0u8; BYTES_MAX]).is_err(), "and still there is a bound");
    }
}
