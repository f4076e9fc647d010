//! The algorithms of the `x-amz-checksum-*` fields.

use aws_lc_rs::digest::{self, Context};
use crc::{CRC_32_ISCSI, CRC_64_NVME, Crc, Digest, Table};

static CRC32C: Crc<u32, Table<16>> = Crc::<u32, Table<16>>::new(&CRC_32_ISCSI);
static CRC64NVME: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_NVME);

pub(super) enum Checksum {
    Crc32(crc32fast::Hasher),
    Crc32c(Digest<'static, u32, Table<16>>),
    Crc64(Digest<'static, u64, Table<16>>),
    Sha(Context),
}

impl Checksum {
    pub fn of_field(name: &str) -> Option<Self> {
        Some(match name.strip_prefix("x-amz-checksum-")? {
            "crc32" => Self::Crc32(crc32fast::Hasher::new()),
            "crc32c" => Self::Crc32c(CRC32C.digest()),
            "crc64nvme" => Self::Crc64(CRC64NVME.digest()),
            "sha1" => Self::Sha(Context::new(&digest::SHA1_FOR_LEGACY_USE_ONLY)),
            "sha256" => Self::Sha(Context::new(&digest::SHA256)),
            "sha512" => Self::Sha(Context::new(&digest::SHA512)),
            _ => return None,
        })
    }

    pub fn update(&mut self, bytes: &[u8]) {
        match self {
            Self::Crc32(state) => state.update(bytes),
            Self::Crc32c(state) => state.update(bytes),
            Self::Crc64(state) => state.update(bytes),
            Self::Sha(state) => state.update(bytes),
        }
    }

    pub fn finish(self) -> Vec<u8> {
        match self {
            Self::Crc32(state) => state.finalize().to_be_bytes().to_vec(),
            Self::Crc32c(state) => state.finalize().to_be_bytes().to_vec(),
            Self::Crc64(state) => state.finalize().to_be_bytes().to_vec(),
            Self::Sha(state) => state.finish().as_ref().to_vec(),
        }
    }
}
