//! Detects synced writes that RocksDB has lost.
//!
//! RocksDB silently stops reading its log at the first damaged record. That suits a tail torn by a power cut, but
//! damage in the middle also drops synced writes. Every synced write therefore carries a number, which is then copied
//! to a small file. A database with a lower number than that file has lost acknowledged writes.
//!
//! The file is written after the sync and is not synced itself, so it may lag but never lead. A loss goes undetected
//! only if a power cut coincides with damage to the last half minute's writes.
//!
//! RocksDB's MANIFEST, which names its tables, is read like that, too: see [`is_manifest_cut`].

use std::{
    fs::{File, OpenOptions},
    io,
    os::unix::fs::FileExt,
    path::Path,
};

use rocksdb::ErrorKind;
use xxhash_rust::xxh3::xxh3_64;

/// RocksDB leaves files alone whose names are not its own.
const NAME: &str = "SYNCED";

/// RocksDB writes its logs in blocks of this many bytes; no record goes beyond the end of one.
const BLOCK_BYTES: usize = 32 << 10;

/// A number and its checksum.
const COPY_BYTES: usize = 16;

/// The file that has the number of the last synced write, twice: one damaged copy is made good by the other.
pub struct SyncedWrites {
    file: File,
    at_open: Option<u64>,
}

impl SyncedWrites {
    /// Opens or creates the file in `dir`. The caller must hold the database open, which excludes other processes.
    pub fn open(dir: &Path) -> io::Result<Self> {
        let path = dir.join(NAME);
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        let mut bytes = Vec::new();
        io::Read::read_to_end(&mut &file, &mut bytes)?;
        let this = Self { file, at_open: last_of(&bytes) };
        if bytes.is_empty() {
            // From now on it is written in place, so that no power cut leaves half of it.
            this.file.write_all_at(&copies_of(0), 0)?;
            this.file.sync_all()?;
        }
        Ok(this)
    }

    /// Forgets the number before the closed database in `dir` is re-created.
    pub fn forget(dir: &Path) -> io::Result<()> {
        match std::fs::remove_file(dir.join(NAME)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Whether a database whose last synced write is `last` has lost writes. It is also true if both copies are
    /// damaged.
    pub fn lacks_some(&self, last: u64) -> bool {
        self.at_open.is_none_or(|synced| last < synced)
    }

    /// Records a synced write. A failure here only means that later damage may go undetected.
    pub fn note(&self, number: u64) {
        if let Err(error) = self.file.write_all_at(&copies_of(number), 0) {
            tracing::debug!(%error, "the number of the last synced write was not noted down");
        }
    }
}

/// Whether an error means damaged or missing files, as opposed to a full disk, a denied permission or a timeout.
pub fn is_damage(error: &rocksdb::Error) -> bool {
    match error.kind() {
        ErrorKind::Corruption | ErrorKind::NotFound => true,
        ErrorKind::IOError => error.as_ref().contains("No such file or directory"),
        _ => false,
    }
}

/// Whether a record in the MANIFEST has a damaged length, which no checksum covers. RocksDB treats a record that
/// overruns the file as torn, and silently drops it, all later records and their tables. Call this before opening the
/// database.
pub fn is_manifest_cut(dir: &Path) -> bool {
    let manifest = std::fs::read_to_string(dir.join("CURRENT"))
        .and_then(|current| std::fs::read(dir.join(current.trim_end())));
    // RocksDB reports read errors itself.
    manifest.is_ok_and(|manifest| manifest.chunks(BLOCK_BYTES).any(has_damaged_length))
}

/// Whether flipping one bit of an overlong record's length makes the record valid.
fn has_damaged_length(mut block: &[u8]) -> bool {
    // Checksum, length and type, then the record.
    while let Some((header, rest)) = block.split_first_chunk::<7>() {
        let [s0, s1, s2, s3, l0, l1, kind] = *header;
        let length = usize::from(u16::from_le_bytes([l0, l1]));
        let Some(next) = rest.get(length..) else {
            let sum = u32::from_le_bytes([s0, s1, s2, s3]);
            return (0..16).any(|bit| {
                let record = rest.get(..length ^ (1 << bit));
                record.is_some_and(|record| masked_crc32c(kind, record) == sum)
            });
        };
        block = next;
    }
    false
}

/// The checksum of a record in RocksDB's logs.
fn masked_crc32c(kind: u8, record: &[u8]) -> u32 {
    let add = |crc: u32, byte: &u8| {
        (0..8).fold(crc ^ u32::from(*byte), |crc, _| (crc >> 1) ^ (0x82f6_3b78 & (crc & 1).wrapping_neg()))
    };
    let crc = !record.iter().fold(add(u32::MAX, &kind), add);
    crc.rotate_right(15).wrapping_add(0xa282_ead8)
}

fn copies_of(number: u64) -> Vec<u8> {
    let number = number.to_le_bytes();
    let sum = xxh3_64(&number).to_le_bytes();
    [number, sum, number, sum].concat()
}

/// The highest number with an intact copy, or 0 for a file that was never written.
fn last_of(bytes: &[u8]) -> Option<u64> {
    if bytes.is_empty() {
        return Some(0);
    }
    let copies = bytes.as_chunks::<COPY_BYTES>().0.iter().filter_map(|copy| {
        let (number, sum) = copy.split_first_chunk::<8>()?;
        (xxh3_64(number).to_le_bytes() == sum).then_some(u64::from_le_bytes(*number))
    });
    copies.max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_with_fewer_writes_than_were_synced_has_lost_some() {
        let dir = tempfile::tempdir().expect("a directory");
        let open = || SyncedWrites::open(dir.path()).expect("opens");
        assert!(!open().lacks_some(0), "nothing is known of a database that never had the file");
        open().note(7);
        assert!(open().lacks_some(6) && !open().lacks_some(7) && !open().lacks_some(8));
    }

    #[test]
    fn one_damaged_bit_anywhere_in_the_file_changes_nothing_and_two_are_noticed() {
        let dir = tempfile::tempdir().expect("a directory");
        SyncedWrites::open(dir.path()).expect("opens").note(7);
        let path = dir.path().join(NAME);
        let whole = std::fs::read(&path).expect("reads");
        for bit in 0..whole.len() * 8 {
            let mut bytes = whole.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(last_of(&bytes), Some(7), "bit {bit}");
            bytes[(bit / 8 + COPY_BYTES) % whole.len()] ^= 1;
            assert_eq!(last_of(&bytes), None, "bit {bit}");
        }
    }

    #[test]
    fn a_damaged_length_in_the_manifest_is_distinguished_from_a_torn_end() {
        let dir = tempfile::tempdir().expect("a directory");
        drop(rocksdb::DB::open_default(dir.path()).expect("opens"));
        let current = std::fs::read_to_string(dir.path().join("CURRENT")).expect("reads");
        let path = dir.path().join(current.trim_end());
        let whole = std::fs::read(&path).expect("reads");
        let is_cut = |bytes: &[u8]| {
            std::fs::write(&path, bytes).expect("writes");
            is_manifest_cut(dir.path())
        };
        for end in 0..=whole.len() {
            assert!(!is_cut(&whole[..end]), "torn after {end} bytes");
        }
        let (mut at, mut records) = (0, 0);
        while at < whole.len() {
            let mut bytes = whole.clone();
            // Too long for what is left of the file.
            bytes[at + 5] ^= 0x40;
            assert!(is_cut(&bytes), "the record at {at}");
            at += 7 + usize::from(u16::from_le_bytes([whole[at + 4], whole[at + 5]]));
            records += 1;
        }
        assert!(records > 1);
    }
}
