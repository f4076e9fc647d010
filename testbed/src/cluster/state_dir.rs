//! The testbed's state file. Any command may read it, and a lock serialises changes.

use std::{
    fs::{self, File},
    io::Write,
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, bail, ensure};
use nix::{
    errno::Errno,
    fcntl::{Flock, FlockArg},
};

use super::State;

pub(super) const STATE: &str = "cluster.json";
const LOCK: &str = "lock";

/// A change takes milliseconds.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// The directory of a testbed.
#[derive(Clone, Debug)]
pub struct StateDir {
    dir: PathBuf,
}

/// Which version of the file was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    inode: u64,
    changed_ns: i64,
}

impl StateDir {
    /// Fails unless the directory is missing or empty.
    pub fn check_vacant(dir: &Path) -> anyhow::Result<()> {
        let shown = dir.display();
        ensure!(
            !dir.join(STATE).exists(),
            "there is a testbed in {shown} already: end it with `testbed/down --dir {shown}`, or choose another --dir"
        );
        match fs::read_dir(dir) {
            Ok(mut entries) => {
                let is_empty = entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == LOCK));
                ensure!(is_empty, "{shown} is not empty and holds no testbed: choose another --dir");
                Ok(())
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error).with_context(|| format!("cannot read {shown}")),
        }
    }

    /// Creates the directory with mode 0700, because it holds keys.
    pub fn make(dir: &Path) -> anyhow::Result<Self> {
        Self::check_vacant(dir)?;
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
        made.with_context(|| format!("cannot make {}", dir.display()))?;
        Ok(Self { dir: dir.canonicalize()? })
    }

    pub fn open(dir: &Path) -> anyhow::Result<Self> {
        let none = || format!("there is no testbed in {}: start one with `testbed/up`", dir.display());
        let state_dir = Self { dir: dir.canonicalize().with_context(none)? };
        ensure!(state_dir.path(STATE).is_file(), none());
        Ok(state_dir)
    }

    /// The absolute path.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Which version of the file is there.
    pub fn version(&self) -> Option<Version> {
        let metadata = fs::metadata(self.path(STATE)).ok()?;
        let changed_ns = metadata.mtime().wrapping_mul(1_000_000_000).wrapping_add(metadata.mtime_nsec());
        Some(Version { inode: metadata.ino(), changed_ns })
    }

    pub fn read(&self) -> anyhow::Result<State> {
        let path = self.path(STATE);
        let text = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        serde_json::from_slice(&text).with_context(|| format!("{} is invalid", path.display()))
    }

    /// Replaces the state atomically.
    pub fn write(&self, state: &State) -> anyhow::Result<()> {
        let (path, new) = (self.path(STATE), self.path("cluster.json.new"));
        let text = serde_json::to_vec_pretty(state).context("cannot serialise the state")?;
        let written = || -> std::io::Result<()> {
            let mut file = File::options().create(true).write(true).truncate(true).mode(0o600).open(&new)?;
            file.write_all(&text)?;
            drop(file);
            fs::rename(&new, &path)
        };
        written().with_context(|| format!("cannot write {}", path.display()))
    }

    /// Changes the state under the lock. Nothing is written if `change` fails.
    pub fn change<T>(&self, change: impl FnOnce(&mut State) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let _held = self.lock()?;
        let mut state = self.read()?;
        let answer = change(&mut state)?;
        self.write(&state)?;
        Ok(answer)
    }

    pub fn remove(&self) -> anyhow::Result<()> {
        match fs::remove_dir_all(&self.dir) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            removed => removed.with_context(|| format!("cannot remove {}", self.dir.display())),
        }
    }

    fn lock(&self) -> anyhow::Result<Flock<File>> {
        let path = self.path(LOCK);
        let mut file = File::options().create(true).append(true).open(&path);
        let begun = Instant::now();
        loop {
            let opened = file.with_context(|| format!("cannot open {}", path.display()))?;
            match Flock::lock(opened, FlockArg::LockExclusiveNonblock) {
                Ok(held) => return Ok(held),
                Err((returned, Errno::EWOULDBLOCK | Errno::EINTR)) => file = Ok(returned),
                Err((_, error)) => {
                    return Err(error).with_context(|| format!("cannot lock {}", path.display()));
                }
            }
            if begun.elapsed() > LOCK_TIMEOUT {
                bail!(
                    "another command has held the testbed's lock for {} s: {}",
                    LOCK_TIMEOUT.as_secs(),
                    path.display()
                );
            }
            // A holder needs the lock only to start a process.
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}
