//! Notices a full disk, and holds space for the logs that no other program can take.
//!
//! The cache leaves part of the disk free, but other programs do not. So a node of a mesh also allocates the file
//! `reserve`, and deletes it when the disk is full. Its logs then have room for a while, and it keeps its vote.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use nix::fcntl::{FallocateFlags, fallocate};
use starling_base::{clock, problem::Problem, tasks::spawn_blocking};

use super::{disk::FreeSpace, purges::Purges};

const CHECK_EVERY: Duration = Duration::from_secs(1);
const FILE_BYTES: u64 = 16 << 20;
/// The file takes at most the size of the disk divided by this.
const FILE_PART: u64 = 16;

pub(super) struct Reserve {
    dir: PathBuf,
    is_full: AtomicBool,
}

impl Reserve {
    pub fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned(), is_full: AtomicBool::new(false) }
    }

    pub async fn run(self: Arc<Self>, purges: Arc<Purges>) {
        let mut ticks = clock::ticks(CHECK_EVERY);
        loop {
            ticks.tick().await;
            let (this, is_wanted) = (Arc::clone(&self), purges.is_replica.load(Relaxed));
            let _ = spawn_blocking(move || this.check(is_wanted)).await;
        }
    }

    /// Deletes the file on a full disk, or allocates it if it is wanted; blocks. The next check repeats a step that fails.
    pub fn check(&self, is_wanted: bool) {
        let Some((all, free)) = FreeSpace::new(&self.dir).bytes() else { return };
        let (path, bytes) = (self.dir.join("reserve"), FILE_BYTES.min(all / FILE_PART));
        // The disk still counts as full with the space of the file.
        self.is_full.store(free < 2 * bytes, Relaxed);
        if free < bytes / 16 {
            let _ = fs::remove_file(path);
        } else if is_wanted
            && free >= 3 * bytes
            && !path.metadata().is_ok_and(|file| file.len() >= bytes)
            && let Ok(file) = File::create(path)
        {
            let _ = fallocate(&file, FallocateFlags::empty(), 0, bytes.cast_signed());
        }
    }

    pub fn problem(&self) -> Option<Problem> {
        self.is_full.load(Relaxed).then(|| {
            let text = format!("the disk of {} is full", self.dir.display());
            Problem::failure("DiskFull", text, "delete other files there, or enlarge the disk")
                .in_check("limits")
        })
    }
}
