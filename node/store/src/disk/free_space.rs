//! Free disk space, part of which is reserved for the purge logs.
//!
//! Bodies can be fetched again, but a purge that cannot be written is not acknowledged and takes the node out of its
//! Raft group. So the cache never uses the reserve, whatever its cap.

use std::{
    fs::File,
    path::{Path, PathBuf},
};

use nix::{sys::statvfs::statvfs, unistd::syncfs};

/// Left free for the logs, with their write buffers and compactions.
pub(super) const RESERVE_BYTES: u64 = 128 << 20;

/// The reserve is at most the disk size divided by this.
const RESERVE_PART: u64 = 4;

/// The file system under a directory.
pub(in super::super) struct FreeSpace {
    dir: PathBuf,
    /// Simulated usage by other programs.
    #[cfg(test)]
    pub taken: std::sync::atomic::AtomicU64,
}

/// Free space relative to the reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum Space {
    /// Bytes available to the cache.
    Free(u64),
    /// Bytes missing from the reserve.
    Lacking(u64),
}

impl FreeSpace {
    pub fn new(dir: &Path) -> Self {
        Self {
            dir: dir.to_owned(),
            #[cfg(test)]
            taken: Default::default(),
        }
    }

    /// Measures the space; blocks. If the query fails, assumes enough and leaves detection to the next write.
    pub fn now(&self) -> Space {
        self.bytes().map_or(Space::Free(u64::MAX), |(all, free)| Space::of(all, free))
    }

    /// The size of the file system, and what is free of it; blocks.
    pub fn bytes(&self) -> Option<(u64, u64)> {
        let disk = statvfs(&self.dir).ok()?;
        #[allow(clippy::useless_conversion, reason = "their width differs from system to system")]
        let [all, free, unit] =
            [disk.blocks().into(), disk.blocks_available().into(), disk.fragment_size().into()];
        let free = u64::saturating_mul(free, unit);
        #[cfg(test)]
        let free = free.saturating_sub(self.taken.load(std::sync::atomic::Ordering::Relaxed));
        Some((u64::saturating_mul(all, unit), free))
    }

    /// Makes the file system release deleted files now, which some defer until their next commit. Blocks.
    pub fn settle(&self) {
        if let Ok(dir) = File::open(&self.dir) {
            let _ = syncfs(dir);
        }
    }
}

impl Space {
    fn of(all: u64, free: u64) -> Self {
        let reserve = RESERVE_BYTES.min(all / RESERVE_PART);
        match free.checked_sub(reserve) {
            Some(free) => Self::Free(free),
            None => Self::Lacking(reserve - free),
        }
    }

    pub fn lacking(self) -> u64 {
        match self {
            Self::Free(_) => 0,
            Self::Lacking(bytes) => bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_is_a_part_of_a_small_disk() {
        assert_eq!(Space::of(1 << 40, 1 << 39), Space::Free((1 << 39) - (128 << 20)));
        assert_eq!(Space::of(1 << 40, 100 << 20), Space::Lacking(28 << 20));
        assert_eq!(Space::of(100 << 20, 20 << 20), Space::Lacking(5 << 20));
    }
}
