//! The batches that wait for one receiver, each in a file of its own.
//!
//! A file is called `SEQUENCE-ID-LINES.v1`. It holds one line of JSON, then the body as it is sent, so a repeat has the
//! same id and the same bytes. A file that a crash cut short fails its checksum, and was never sent. Files with other
//! names, such as those of a later version, are left alone. While the disk fails, batches wait in memory.
//!
//! The methods block, but no lock is held while they wait for the disk.

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder, File},
    io::{self, Write as _},
    os::unix::fs::DirBuilderExt as _,
    path::PathBuf,
    sync::Once,
};

use bytes::Bytes;
use nix::errno::Errno;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use starling_base::metrics::Counter;
use tokio::sync::Notify;

use crate::endpoint::Health;

/// A file counts in whole blocks, which also bounds the number of files.
const BLOCK_BYTES: u64 = 4_096;
/// Limit on batches held in memory because they could not be written.
const MEMORY_BYTES_MAX: u64 = 32 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BatchName {
    sequence: u64,
    pub id: u128,
    pub lines: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Payload {
    pub content_type: String,
    pub gzip: bool,
    crc32: u32,
    #[serde(skip)]
    pub body: Bytes,
}

pub(super) struct Spool {
    dir: PathBuf,
    loaded: Once,
    index: Mutex<Index>,
    pub filled: Notify,
    pub health: Health,
    pub evicted: Counter,
    pub damaged: Counter,
}

#[derive(Default)]
struct Index {
    /// Each batch with its size, and with its payload if it has no file.
    waiting: BTreeMap<BatchName, (u64, Option<Payload>)>,
    waiting_bytes: u64,
    memory_bytes: u64,
    /// The size of the batch that is being sent. That one is never evicted.
    taken_bytes: u64,
    sequence: u64,
}

impl Spool {
    pub fn new(dir: PathBuf) -> Self {
        Self {
            health: Health::new(format!("the log spool {}", dir.display())),
            dir,
            loaded: Once::new(),
            index: Mutex::default(),
            filled: Notify::new(),
            evicted: Counter::default(),
            damaged: Counter::default(),
        }
    }

    /// Finds the batches of earlier runs. Only the first call does anything.
    pub fn load(&self) {
        self.loaded.call_once(|| {
            let listed = self.create_dir().and_then(|()| fs::read_dir(&self.dir));
            self.health.note(&listed.as_ref().map(|_| ()));
            let files = listed.into_iter().flatten().flatten();
            let found: Vec<_> = files
                .filter_map(|file| {
                    Some((BatchName::parse(file.file_name().to_str()?)?, file.metadata().ok()?.len()))
                })
                .collect();
            let mut index = self.index.lock();
            found.into_iter().for_each(|(name, bytes)| index.insert(name, bytes, None));
            self.filled.notify_one();
        });
    }

    /// Adds a batch, and evicts the oldest ones to stay within `bytes_max`.
    pub fn push(&self, payload: Payload, lines: u64, bytes_max: u64) {
        let mut head = serde_json::to_vec(&payload).expect("a struct is JSON");
        head.push(b'\n');
        let bytes = (head.len() + payload.body.len()) as u64;
        self.shrink_to(bytes_max.saturating_sub(bytes.next_multiple_of(BLOCK_BYTES)));
        let name = BatchName { sequence: self.index.lock().sequence + 1, id: rand::random(), lines };
        let written = self.write(name, &head, &payload.body);
        self.health.note(&written);
        if written.is_err() {
            self.remove(name);
            if self.index.lock().memory_bytes + bytes > MEMORY_BYTES_MAX {
                return self.evicted.add(lines);
            }
        }
        self.index.lock().insert(name, bytes, written.is_err().then_some(payload));
        self.filled.notify_one();
    }

    /// The oldest batch that can be read. Its file stays until [`finish`](Self::finish).
    pub fn take_oldest(&self) -> Option<(BatchName, Payload)> {
        loop {
            let mut index = self.index.lock();
            let (name, bytes, payload) = index.pop()?;
            index.taken_bytes = bytes;
            drop(index);
            match payload.map_or_else(|| self.read(name), Ok) {
                Ok(payload) => return Some((name, payload)),
                // The file is not at fault. The next batch wakes the sender again.
                Err(error) if is_shortage(&error) => {
                    let mut index = self.index.lock();
                    index.taken_bytes = 0;
                    index.insert(name, bytes, None);
                    return None;
                }
                Err(error) => {
                    tracing::error!(%error, file = ?self.path(name), "a batch of logs cannot be read");
                    self.damaged.add(name.lines);
                    self.index.lock().taken_bytes = 0;
                    // After any other error the next start tries again.
                    if error.kind() == io::ErrorKind::InvalidData {
                        self.remove(name);
                    }
                }
            }
        }
    }

    pub fn finish(&self, name: BatchName) {
        self.remove(name);
        self.index.lock().taken_bytes = 0;
    }

    pub fn bytes(&self) -> u64 {
        let index = self.index.lock();
        index.waiting_bytes + index.taken_bytes
    }

    fn shrink_to(&self, bytes_max: u64) {
        while self.bytes() > bytes_max {
            let Some((name, ..)) = self.index.lock().pop() else { return };
            if self.evicted.get() == 0 {
                tracing::error!(dir = ?self.dir, "a log spool has reached spool_bytes_max and drops its oldest batches");
            }
            self.evicted.add(name.lines);
            self.remove(name);
        }
    }

    fn create_dir(&self) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)
    }

    fn write(&self, name: BatchName, head: &[u8], body: &[u8]) -> io::Result<()> {
        self.create_dir()?;
        let mut file = File::create_new(self.path(name))?;
        file.write_all(head)?;
        file.write_all(body)?;
        file.sync_all()?;
        File::open(&self.dir)?.sync_all()
    }

    fn read(&self, name: BatchName) -> io::Result<Payload> {
        let mut body = Bytes::from(fs::read(self.path(name))?);
        let head = body.split_to(body.iter().position(|byte| *byte == b'\n').map_or(0, |end| end + 1));
        match serde_json::from_slice::<Payload>(&head) {
            Ok(payload) if payload.crc32 == crc32(&body) => Ok(Payload { body, ..payload }),
            _ => Err(io::Error::new(io::ErrorKind::InvalidData, "its checksum is wrong")),
        }
    }

    fn remove(&self, name: BatchName) {
        // A file that stays is sent again after the next start, with its id.
        let _ = fs::remove_file(self.path(name));
    }

    fn path(&self, BatchName { sequence, id, lines }: BatchName) -> PathBuf {
        self.dir.join(format!("{sequence:012}-{id:032x}-{lines}.v1"))
    }
}

impl Index {
    fn insert(&mut self, name: BatchName, bytes: u64, payload: Option<Payload>) {
        let bytes = bytes.next_multiple_of(BLOCK_BYTES);
        self.sequence = self.sequence.max(name.sequence);
        self.waiting_bytes += bytes;
        self.memory_bytes += if payload.is_some() { bytes } else { 0 };
        self.waiting.insert(name, (bytes, payload));
    }

    fn pop(&mut self) -> Option<(BatchName, u64, Option<Payload>)> {
        let (name, (bytes, payload)) = self.waiting.pop_first()?;
        self.waiting_bytes -= bytes;
        self.memory_bytes -= if payload.is_some() { bytes } else { 0 };
        Some((name, bytes, payload))
    }
}

impl BatchName {
    fn parse(file: &str) -> Option<Self> {
        let (sequence, rest) = file.strip_suffix(".v1")?.split_once('-')?;
        let (id, lines) = rest.split_once('-')?;
        Some(Self {
            sequence: sequence.parse().ok()?,
            id: u128::from_str_radix(id, 16).ok()?,
            lines: lines.parse().ok()?,
        })
    }
}

impl Payload {
    pub fn new(body: Bytes, content_type: &str, gzip: bool) -> Self {
        Self { content_type: content_type.to_owned(), gzip, crc32: crc32(&body), body }
    }
}

fn is_shortage(error: &io::Error) -> bool {
    matches!(error.raw_os_error().map(Errno::from_raw), Some(Errno::EMFILE | Errno::ENFILE | Errno::ENOMEM))
}

fn crc32(bytes: &[u8]) -> u32 {
    let mut crc = flate2::Crc::new();
    crc.update(bytes);
    crc.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(spool: &Spool, text: &'static str) {
        spool.push(Payload::new(text.into(), "text/plain", false), 1, 3 * BLOCK_BYTES);
    }

    fn drain(spool: &Spool) -> Vec<Bytes> {
        let all = std::iter::from_fn(|| spool.take_oldest()).inspect(|(name, _)| spool.finish(*name));
        all.map(|(_, payload)| payload.body).collect()
    }

    #[test]
    fn version_1_is_read_and_a_cut_file_is_counted() {
        const FIXTURE: &str =
            "{\"content_type\":\"text/plain\",\"gzip\":false,\"crc32\":3421780262}\n123456789";
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("000000000008-000000000000000000000000000000aa-5.v1", &FIXTURE[..FIXTURE.len() - 1]),
            ("000000000009-000000000000000000000000000000bb-1.v1", FIXTURE),
            ("000000000010-000000000000000000000000000000cc-1.v2", "of a later release"),
        ] {
            fs::write(dir.path().join(name), text).unwrap();
        }
        let spool = Spool::new(dir.path().to_owned());
        spool.load();
        push(&spool, "new");
        assert_eq!(drain(&spool), ["123456789", "new"]);
        assert_eq!((spool.damaged.get(), spool.bytes(), fs::read_dir(&dir).unwrap().count()), (5, 0, 1));
    }

    #[test]
    fn a_full_spool_drops_its_oldest_batches() {
        let dir = tempfile::tempdir().unwrap();
        let spool = Spool::new(dir.path().to_owned());
        ["a", "b", "c", "d", "e"].into_iter().for_each(|text| push(&spool, text));
        assert_eq!((spool.evicted.get(), fs::read_dir(&dir).unwrap().count()), (2, 3));
        assert_eq!(drain(&spool), ["c", "d", "e"]);
    }

    #[test]
    fn batches_wait_in_memory_while_the_disk_fails() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let spool = Spool::new(file.path().join("below-a-file"));
        push(&spool, "a");
        assert!(spool.health.problem().unwrap().contains("below-a-file"));
        assert_eq!(drain(&spool), ["a"]);
    }
}
