//! An open segment, and which of its slices are known to be intact in the page cache.
//!
//! The bytes of a cached page change in two ways. A write to the file moves its change time. A page that was evicted comes back
//! from the device, which the kernel counts for the thread that caused it. Either voids all that was verified of the segment.
//!
//! Bytes that change while the change time stays are sent until the verification expires: through a writable
//! mapping, late in a write that outlasts `QUIET_FOR`, or in faulty RAM. If a page inside a verified slice is
//! evicted, the request's thread waits for the disk, unless that is known to be stalled.

use std::{
    collections::HashSet,
    fs::File,
    io::IoSliceMut,
    ops::Range,
    os::unix::fs::{FileExt, MetadataExt},
    sync::{Arc, LazyLock},
    time::{Duration, Instant, SystemTime},
};

use bytes::Bytes;
use nix::sys::resource::{UsageWho, getrusage};
use parking_lot::Mutex;
use quick_cache::DefaultHashBuilder;
use rustix::{
    fs::{OFlags, fcntl_setfl, sendfile},
    io::{ReadWriteFlags, preadv2},
};
use starling_base::buffer::Buffer;

use super::SliceError;
use crate::record::{SliceRecord, checksum};

/// A verification expires after this time, since other processes can bring evicted pages back unnoticed.
const VERIFIED_FOR: Duration = Duration::from_secs(30);
/// A file must be unchanged for this long. Change times are coarse, and a write sets them before it copies its bytes.
const QUIET_FOR: Duration = Duration::from_secs(2);
/// The verified slices that a segment remembers.
const VERIFIED_MAX: usize = 1_024;

/// `None` also if the kernel does not count the reads of threads.
static NULL: LazyLock<Option<File>> = LazyLock::new(|| {
    std::fs::metadata("/proc/thread-self/io").and_then(|_| File::options().write(true).open("/dev/null")).ok()
});

pub(crate) struct Segment {
    pub file: Arc<File>,
    verified: Mutex<Option<Arc<Verified>>>,
}

struct Verified {
    changed_at: SystemTime,
    since: Instant,
    /// The checksum of each slice, mixed with its offset.
    slices: Mutex<HashSet<u64, DefaultHashBuilder>>,
}

impl Segment {
    pub(super) fn new(file: Arc<File>) -> Arc<Self> {
        // An update of the access time may wait for the journal. Only the file's owner can turn that off.
        let _ = fcntl_setfl(&file, OFlags::NOATIME);
        Arc::new(Self { file, verified: Mutex::default() })
    }

    /// Reads a slice and verifies its checksum; blocks.
    pub(super) fn read(&self, body: u64, slice: &SliceRecord) -> Result<Vec<u8>, SliceError> {
        let mut bytes = vec![0; slice.len as usize];
        self.watch(|| self.file.read_exact_at(&mut bytes, slice.place.offset.into()))?;
        is_intact(body, slice, &bytes).then_some(bytes).ok_or(SliceError::Damaged)
    }

    /// The same from the page cache. After `None`, only [`Self::read`] can tell whether the slice is lost.
    pub(super) fn read_cached(&self, body: u64, slice: &SliceRecord) -> Option<Bytes> {
        let mut buffer = Buffer::new(slice.len as usize);
        let mut read = || self.fill(buffer.as_mut(), slice.place.offset.into());
        let has_verified = self.verified.lock().as_ref().is_some_and(|verified| verified.is_recent());
        if has_verified { self.watch(read) } else { read() }?;
        is_intact(body, slice, buffer.as_ref()).then(|| Bytes::from_owner(buffer))
    }

    /// Returns the file's change time if its `part`, which these slices cover, is intact in the page cache.
    pub fn verify(&self, body: u64, slices: &[SliceRecord], part: &Range<u64>) -> Option<SystemTime> {
        let null = NULL.as_ref()?;
        let verified = self.watch(|| {
            // Evicted slices, locked files and network file systems fail here, where nothing waits.
            let starts = slices.iter().map(|slice| part.start.max(slice.place.offset.into()));
            starts.chain([part.end - 1]).try_for_each(|offset| self.fill(&mut [0], offset))?;
            let verified = self.verified()?;
            for slice in slices {
                let name = slice.place.sum ^ u64::from(slice.place.offset);
                if !verified.slices.lock().contains(&name) {
                    self.read_cached(body, slice)?;
                    verified.slices.lock().insert(name);
                }
            }
            // This visits each page without copying it, so one that is missing counts as a read.
            let (mut offset, bytes) = (part.start, (part.end - part.start) as usize);
            (sendfile(null, &self.file, Some(&mut offset), bytes) == Ok(bytes)).then_some(verified)
        })?;
        Arc::ptr_eq(self.verified.lock().as_ref()?, &verified).then_some(verified.changed_at)
    }

    pub fn changed_at(&self) -> Option<SystemTime> {
        let metadata = self.file.metadata().ok()?;
        let since_epoch = Duration::new(metadata.ctime().try_into().ok()?, metadata.ctime_nsec() as u32);
        SystemTime::UNIX_EPOCH.checked_add(since_epoch)
    }

    /// What still holds of earlier verifications; `None` while the file is changing.
    fn verified(&self) -> Option<Arc<Verified>> {
        let changed_at = self.changed_at().filter(|at| at.elapsed().is_ok_and(|quiet| quiet >= QUIET_FOR))?;
        let mut verified = self.verified.lock();
        verified.take_if(|old| {
            old.changed_at != changed_at || !old.is_recent() || old.slices.lock().len() > VERIFIED_MAX
        });
        let new = || Arc::new(Verified { changed_at, since: Instant::now(), slices: Mutex::default() });
        Some(verified.get_or_insert_with(new).clone())
    }

    /// Forgets all verifications if `read` reaches the device, since the kernel also reads ahead.
    fn watch<T>(&self, read: impl FnOnce() -> T) -> T {
        let device_reads = || getrusage(UsageWho::RUSAGE_THREAD).map(|usage| usage.block_reads());
        let (before, result) = (device_reads(), read());
        if before.is_err() || before != device_reads() {
            *self.verified.lock() = None;
        }
        result
    }

    /// Fills `buffer` without waiting.
    fn fill(&self, buffer: &mut [u8], offset: u64) -> Option<()> {
        let read = preadv2(&self.file, &mut [IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT);
        (read == Ok(buffer.len())).then_some(())
    }
}

impl Verified {
    fn is_recent(&self) -> bool {
        self.since.elapsed() < VERIFIED_FOR
    }
}

fn is_intact(body: u64, slice: &SliceRecord, bytes: &[u8]) -> bool {
    checksum(body, slice.start, bytes) == slice.place.sum
}
