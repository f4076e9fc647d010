//! The name of a block.

use std::{fmt, str::FromStr};

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

use crate::buckets::error::BucketError;

/// The length of the longest block. Files are cut at multiples of it.
pub const BLOCK_BYTES: usize = 4 << 20;

/// The name of a block of up to 4 MiB. As text it is `<BLAKE3 in hexadecimal>-<length>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, JsonSchema)]
#[schemars(with = "String", extend("pattern" = "^[0-9a-f]{64}-[0-9]+$"))]
pub struct BlockId {
    #[doc(hidden)]
    pub hash: [u8; 32],
    length: u32,
}

impl BlockId {
    /// The name of these bytes, which are at most [`BLOCK_BYTES`].
    pub fn of(bytes: &[u8]) -> Self {
        let length = u32::try_from(bytes.len()).expect("a block is at most BLOCK_BYTES long");
        Self { hash: blake3::hash(bytes).into(), length }
    }

    pub fn bytes(&self) -> u64 {
        self.length.into()
    }

    fn checked(hash: [u8; 32], length: u32) -> Option<Self> {
        (1..=BLOCK_BYTES).contains(&(length as usize)).then_some(Self { hash, length })
    }
}

impl fmt::Display for BlockId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", blake3::Hash::from(self.hash), self.length)
    }
}

impl FromStr for BlockId {
    type Err = BucketError;

    fn from_str(text: &str) -> Result<Self, BucketError> {
        let id = text.split_once('-').and_then(|(hash, length)| {
            Self::checked(blake3::Hash::from_hex(hash).ok()?.into(), length.parse().ok()?)
        });
        id.ok_or_else(|| {
            BucketError::Invalid(format!(
                "a block id is a BLAKE3 hash in hexadecimal, `-`, and a length from 1 to {BLOCK_BYTES}"
            ))
        })
    }
}

impl Serialize for BlockId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match serializer.is_human_readable() {
            true => serializer.collect_str(self),
            false => (self.hash, self.length).serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for BlockId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            return String::deserialize(deserializer)?.parse().map_err(D::Error::custom);
        }
        let (hash, length) = Deserialize::deserialize(deserializer)?;
        Self::checked(hash, length).ok_or_else(|| D::Error::custom("the length of a block is out of range"))
    }
}
