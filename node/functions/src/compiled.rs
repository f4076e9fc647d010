//! Compiled code on the node's disk, for further workers, rollbacks and restarts. A file that is lost costs only time.
//!
//! Engines trust this code. So a file begins with its checksum, its name stands for the source and the worker's executable, and
//! it goes only to workers of the service that made it. The node never runs it.

use std::{
    cmp::Reverse,
    fs::{self, DirBuilder, File},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use starling_base::tasks::spawn_blocking;
use tokio::{sync::Semaphore, time::timeout};

use crate::Options;

/// A function keeps the files that it has used last.
const FILES_MAX: usize = 3;
/// The functions of one service keep no further file beyond this size.
const SERVICE_BYTES_MAX: u64 = 1 << 30;
/// A function starts without its file if the disk takes longer.
const DISK_TIMEOUT: Duration = Duration::from_secs(2);
/// A disk that hangs holds only so many threads, with the code that they write.
static DISK_TURNS: Semaphore = Semaphore::const_new(8);

/// The file for one version of a function.
#[derive(Clone)]
pub struct Compiled {
    dir: PathBuf,
    file: PathBuf,
}

impl Compiled {
    /// `key` is `SERVICE/NAME`.
    pub fn new(root: &Path, key: &str, options: &Options, executable: &Path) -> Option<Self> {
        let built = fs::metadata(executable).ok()?;
        let identity =
            (&options.hash, &options.file, built.len(), built.mtime(), built.ctime(), built.ctime_nsec());
        let dir = root.join(file_name(key));
        Some(Self { file: dir.join(file_name(&format!("{identity:?}"))), dir })
    }

    /// A missing or damaged file has no bytes.
    pub async fn read(self) -> Bytes {
        let read = move || {
            let all = Bytes::from(fs::read(&self.file).ok()?);
            let (checksum, code) = all.split_first_chunk::<{ blake3::OUT_LEN }>()?;
            // The time only orders the files.
            let _ = File::open(&self.file).and_then(|file| file.set_modified(SystemTime::now()));
            (blake3::hash(code) == *checksum).then(|| all.slice_ref(code))
        };
        on_disk(read).await.flatten().unwrap_or_default()
    }

    /// Keeps the code, if it fits beside that of `siblings`: the keys of the service's functions.
    pub async fn write(self, code: Vec<u8>, siblings: Vec<String>) {
        self.change(move |Self { dir, file }| {
            DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
            let mut others: Vec<_> =
                fs::read_dir(dir)?.flatten().filter(|other| other.path() != *file).collect();
            others.sort_by_cached_key(|other| {
                Reverse(other.metadata().and_then(|about| about.modified()).ok())
            });
            others.iter().skip(FILES_MAX - 1).try_for_each(|other| fs::remove_file(other.path()))?;
            let held: u64 = siblings.iter().map(|key| bytes_in(&dir.with_file_name(file_name(key)))).sum();
            if held + code.len() as u64 > SERVICE_BYTES_MAX {
                return Ok(());
            }
            let mut out = File::create(file)?;
            let written = out.write_all(blake3::hash(&code).as_bytes()).and_then(|()| out.write_all(&code));
            written.inspect_err(|_| drop(fs::remove_file(file)))
        })
        .await;
    }

    pub async fn remove(self) {
        self.change(|compiled| fs::remove_file(&compiled.file)).await;
    }

    /// Removes the files of all versions.
    pub async fn remove_all(self) {
        self.change(|compiled| fs::remove_dir_all(&compiled.dir)).await;
    }

    async fn change(self, change: impl FnOnce(&Self) -> io::Result<()> + Send + 'static) {
        let dir = self.dir.clone();
        if let Some(Err(error)) = on_disk(move || change(&self)).await
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, dir = %dir.display(), "the compiled code of a function cannot be updated");
        }
    }
}

fn file_name(text: &str) -> String {
    blake3::hash(text.as_bytes()).to_string()
}

fn bytes_in(dir: &Path) -> u64 {
    let Ok(files) = fs::read_dir(dir) else { return 0 };
    files.flatten().filter_map(|file| file.metadata().ok()).map(|about| about.len()).sum()
}

/// Returns nothing if the disk does not answer in time. Work that has begun still ends later.
async fn on_disk<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let done = async {
        let turn = DISK_TURNS.acquire().await.ok()?;
        let in_turn = move || {
            let _turn = turn;
            work()
        };
        spawn_blocking(in_turn).await.ok()
    };
    timeout(DISK_TIMEOUT, done).await.ok().flatten()
}
