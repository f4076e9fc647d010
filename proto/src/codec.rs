//! The one binary encoding, on disk and between nodes: a version byte, then bincode in serde mode (little-endian, with
//! integers of variable length).
//!
//! No other module names bincode, so that it can be exchanged. Bytes from disks and peers are decoded within a limit.

use bincode::config::standard;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// One versioned format.
///
/// `LIMIT` bounds what a false length can make the decoder allocate. It counts integers at their full width, which is up
/// to eight times their encoded size.
#[derive(Clone, Copy, Debug)]
pub struct Codec<const LIMIT: usize> {
    pub version: u8,
    /// The encoder refuses to write more.
    pub bytes_max: usize,
    pub trailing: Trailing,
}

/// What bytes after a value mean.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trailing {
    /// A later release has appended fields.
    Skipped,
    /// The data is damaged.
    Refused,
}

#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// The version byte differs or is missing.
    #[error("its format has the version {0:?}, which this release does not read")]
    Schema(Option<u8>),
    #[error("{0} bytes are more than a record may have")]
    TooLarge(usize),
    #[error("{0} bytes remain after the record")]
    Trailing(usize),
    #[error("{0}")]
    Encode(bincode::error::EncodeError),
    #[error("{0}")]
    Decode(bincode::error::DecodeError),
}

impl<const LIMIT: usize> Codec<LIMIT> {
    pub fn encode(self, value: &impl Serialize) -> Result<Vec<u8>, CodecError> {
        let mut bytes = Vec::with_capacity(256);
        bytes.push(self.version);
        bincode::serde::encode_into_std_write(value, &mut bytes, standard())?;
        if bytes.len() > self.bytes_max { Err(CodecError::TooLarge(bytes.len())) } else { Ok(bytes) }
    }

    pub fn decode<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, CodecError> {
        decode_bare::<LIMIT, T>(self.body(bytes)?, self.trailing)
    }

    /// The first value in bytes that this process has encoded. It may borrow from them.
    pub fn decode_own<'a, T: Deserialize<'a>>(self, bytes: &'a [u8]) -> Result<T, CodecError> {
        Ok(bincode::serde::borrow_decode_from_slice(self.body(bytes)?, standard())?.0)
    }

    /// Whether decoding failed because a later release wrote the bytes.
    pub fn is_later(self, error: &CodecError) -> bool {
        matches!(error, CodecError::Schema(Some(version)) if *version > self.version)
    }

    fn body(self, bytes: &[u8]) -> Result<&[u8], CodecError> {
        bytes.strip_prefix(&[self.version]).ok_or_else(|| CodecError::Schema(bytes.first().copied()))
    }
}

impl From<bincode::error::EncodeError> for CodecError {
    fn from(error: bincode::error::EncodeError) -> Self {
        Self::Encode(error)
    }
}

impl From<bincode::error::DecodeError> for CodecError {
    fn from(error: bincode::error::DecodeError) -> Self {
        Self::Decode(error)
    }
}

/// Encodes without a version byte, for hashes, signatures and texts that name their version otherwise.
pub(crate) fn encode_bare(value: &impl Serialize) -> Vec<u8> {
    bincode::serde::encode_to_vec(value, standard()).expect("numbers, bytes and texts can always be encoded")
}

/// Nodes compare these hashes, so the function is a part of the protocol.
pub(crate) fn hash(value: &impl Serialize) -> u64 {
    let hash = blake3::hash(&encode_bare(value));
    u64::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

pub(crate) fn decode_bare<const LIMIT: usize, T: DeserializeOwned>(
    bytes: &[u8],
    trailing: Trailing,
) -> Result<T, CodecError> {
    let (value, used) = bincode::serde::decode_from_slice(bytes, standard().with_limit::<LIMIT>())?;
    match bytes.len() - used {
        left @ 1.. if trailing == Trailing::Refused => Err(CodecError::Trailing(left)),
        _ => Ok(value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CODEC: Codec<64> = Codec { version: 2, bytes_max: 16, trailing: Trailing::Refused };

    #[test]
    fn the_encoding_is_stable() {
        let value = (300_u64, "ab".to_owned(), vec![Some(1_u32), None]);
        let bytes = CODEC.encode(&value).expect("it encodes");
        assert_eq!(bytes, b"\x02\xfb\x2c\x01\x02ab\x02\x01\x01\0");
        assert_eq!(CODEC.decode(&bytes).ok(), Some(value));
        assert_eq!(CODEC.decode_own(&bytes).ok(), Some((300_u64, "ab")));
    }

    #[test]
    fn another_version_and_a_cut_value_are_refused() {
        let is_later = |bytes| CODEC.is_later(&CODEC.decode::<String>(bytes).expect_err("it is refused"));
        assert_eq!(
            [&b"\x03\x01a"[..], b"\x01\x01a", b"", b"\x02\x02a"].map(is_later),
            [true, false, false, false]
        );
    }

    #[test]
    fn trailing_bytes_are_skipped_or_refused() {
        assert!(matches!(CODEC.decode::<u8>(b"\x02\x07\0"), Err(CodecError::Trailing(1))));
        assert_eq!(Codec { trailing: Trailing::Skipped, ..CODEC }.decode(b"\x02\x07\0").ok(), Some(7_u8));
    }

    #[test]
    fn lengths_are_bounded_in_both_directions() {
        assert!(matches!(CODEC.encode(&[0_u8; 16]), Err(CodecError::TooLarge(17))));
        // 0xfd announces a length of 64 bits.
        let bytes = [&[2, 0xfd][..], &(1_u64 << 40).to_le_bytes()].concat();
        let error = CODEC.decode::<String>(&bytes).expect_err("it is refused");
        assert!(matches!(error, CodecError::Decode(bincode::error::DecodeError::LimitExceeded)), "{error}");
    }
}
