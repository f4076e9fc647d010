//! Disk faults, clock faults and power cuts.
//!
//! Nodes preload a [library](library), which reads the active faults from a file and records what was synced.

use std::{
    collections::HashMap,
    fs::{self, File, Metadata},
    io::{self, Write},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, bail, ensure};

use super::DiskState;

/// The library looks at its file every 100 ms, by a clock that advances every few milliseconds.
pub const TAKES_EFFECT: Duration = Duration::from_millis(150);

const SOURCE: &str = include_str!("../../faulty.c");
const DATA: &str = "data";
const KEPT: &str = "kept";

/// Compiles the fault injection library to `dir/faulty.so`.
pub fn library(dir: &Path) -> anyhow::Result<PathBuf> {
    let (source, target) = (dir.join("faulty.c"), dir.join("faulty.so"));
    fs::write(&source, SOURCE).with_context(|| format!("cannot write {}", source.display()))?;
    let built = Command::new("cc")
        .args(["-shared", "-fPIC", "-O1", "-o"])
        .args([&target, &source])
        .arg("-ldl")
        .output()
        .context("cannot run the C compiler `cc`, which faulty nodes need")?;
    ensure!(built.status.success(), "cc {}: {}", source.display(), String::from_utf8_lossy(&built.stderr));
    Ok(target)
}

/// The contents of a node's fault file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultFile {
    pub disk: DiskState,
    pub clock_ms: i64,
}

impl FaultFile {
    /// A missing file means no faults.
    pub fn read(node_dir: &Path) -> anyhow::Result<Self> {
        let path = node_dir.join("fault");
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            read => read.with_context(|| format!("cannot read {}", path.display()))?,
        };
        let mut wrong = Self { disk: DiskState::Healthy, clock_ms: 0 };
        for line in text.lines() {
            match line.split_once(' ') {
                Some(("disk", "full")) => wrong.disk = DiskState::Full,
                Some(("disk", "failing")) => wrong.disk = DiskState::Failing,
                Some(("disk", "hanging")) => wrong.disk = DiskState::Hanging,
                Some(("clock", ms)) => wrong.clock_ms = ms.parse().with_context(|| line.to_owned())?,
                _ => bail!("{}: {line:?} is not understood", path.display()),
            }
        }
        Ok(wrong)
    }

    /// Replaces the file atomically.
    pub fn write(self, node_dir: &Path) -> anyhow::Result<()> {
        let mut text = String::new();
        if self.disk != DiskState::Healthy {
            text += &format!("disk {}\n", self.disk);
        }
        if self.clock_ms != 0 {
            text += &format!("clock {}\n", self.clock_ms);
        }
        let (path, beside) = (node_dir.join("fault"), node_dir.join("fault.new"));
        fs::write(&beside, text)
            .and_then(|()| fs::rename(&beside, &path))
            .with_context(|| format!("cannot write {}", path.display()))
    }

    pub fn is_healthy(self) -> bool {
        self.disk == DiskState::Healthy && self.clock_ms == 0
    }
}

/// The data that a power cut destroyed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lost {
    /// The number of truncated files.
    pub cut: usize,
    pub removed: usize,
    pub bytes: u64,
}

/// Truncates each file of a dead node to its last synced length, and removes files that were never synced. That is the
/// worst case for append-only files. Renames are not undone.
pub fn cut_power(node_dir: &Path) -> anyhow::Result<Lost> {
    let record = Record::open(node_dir)?;
    let mut lost = Lost::default();
    let mut left = Vec::new();
    for (path, about) in files(&node_dir.join(DATA))? {
        let Some(safe) = record.safe(&about) else {
            lost.removed += 1;
            lost.bytes += about.len();
            fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))?;
            continue;
        };
        if safe < about.len() {
            lost.cut += 1;
            lost.bytes += about.len() - safe;
            let file = File::options().write(true).open(&path);
            file.and_then(|file| file.set_len(safe))
                .with_context(|| format!("cannot cut {}", path.display()))?;
        }
        left.push((Identity::of(&about), safe.min(about.len())));
    }
    record.replace(&left)?;
    Ok(lost)
}

/// Snapshots the data of a paused or stopped node, and returns its size in bytes.
pub fn keep(node_dir: &Path) -> anyhow::Result<u64> {
    let (kept, beside) = (node_dir.join(KEPT), node_dir.join("kept.new"));
    remove_all(&beside)?;
    let copied = copy_all(&node_dir.join(DATA), &beside)?;
    remove_all(&kept)?;
    fs::rename(&beside, &kept).with_context(|| format!("cannot make {}", kept.display()))?;
    Ok(copied.iter().map(|(_, bytes)| bytes).sum())
}

/// Whether a copy of a node's data was put aside.
pub fn is_kept(node_dir: &Path) -> bool {
    node_dir.join(KEPT).is_dir()
}

/// Puts the copy in the place of a dead node's data. All of it counts as synced.
pub fn put_back(node_dir: &Path) -> anyhow::Result<()> {
    let data = node_dir.join(DATA);
    remove_all(&data)?;
    let copied = copy_all(&node_dir.join(KEPT), &data)?;
    match synced_path(node_dir).exists() {
        true => Record::open(node_dir)?.replace(&copied),
        false => Ok(()),
    }
}

/// Empties a dead node's data directory, except for its key if that is to stay.
pub fn wipe(node_dir: &Path, keeps_key: bool) -> anyhow::Result<()> {
    let (data, key, beside) =
        (node_dir.join(DATA), node_dir.join(DATA).join("node.key"), node_dir.join("node.key"));
    fs::rename(&key, &beside).context("cannot move the key")?;
    remove_all(&data)?;
    fs::create_dir(&data).context("cannot make the data directory")?;
    if keeps_key { fs::rename(beside, key).context("cannot move the key") } else { Ok(()) }
}

/// Removes a dead node's data, and gives it a copy of another dead node's if there is an `image`.
pub fn replace(node_dir: &Path, image: Option<&Path>) -> anyhow::Result<()> {
    remove_all(&node_dir.join(DATA))?;
    image.map_or(Ok(()), |image| copy_all(&image.join(DATA), &node_dir.join(DATA)).map(drop))
}

/// Identifies a file by inode and creation time, because inodes are reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Identity {
    inode: u64,
    /// This is 0 if the file system does not record it.
    born_ns: i64,
}

impl Identity {
    fn of(about: &Metadata) -> Self {
        let born = about.created().ok().and_then(|born| born.duration_since(UNIX_EPOCH).ok());
        let born_ns = born.and_then(|since| i64::try_from(since.as_nanos()).ok()).unwrap_or(0);
        Self { inode: about.ino(), born_ns }
    }
}

/// The synced length of each file, as the library recorded it.
struct Record {
    path: PathBuf,
    /// When the library was first loaded. Older files count as synced.
    begun: SystemTime,
    safe: HashMap<Identity, u64>,
}

impl Record {
    fn open(node_dir: &Path) -> anyhow::Result<Self> {
        let path = synced_path(node_dir);
        let named = || format!("cannot read {}", path.display());
        let text = fs::read_to_string(&path).with_context(named)?;
        let mut safe = HashMap::new();
        // An unfinished line means that the process was killed before that sync returned.
        for line in text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')) {
            let (identity, bytes) = entry(line).with_context(|| format!("{}: {line:?}", path.display()))?;
            // Concurrent syncs may be recorded out of order.
            let longest: &mut u64 = safe.entry(identity).or_default();
            *longest = (*longest).max(bytes);
        }
        let begun = born(&fs::metadata(&path).with_context(named)?).with_context(named)?;
        Ok(Self { path, begun, safe })
    }

    /// The synced length of a file, or `None` if it was never synced.
    fn safe(&self, about: &Metadata) -> Option<u64> {
        let was_before = || born(about).is_ok_and(|born| born <= self.begun).then_some(about.len());
        self.safe.get(&Identity::of(about)).copied().or_else(was_before)
    }

    /// Rewrites the record in place, which preserves its creation time.
    fn replace(&self, safe: &[(Identity, u64)]) -> anyhow::Result<()> {
        let line =
            |(Identity { inode, born_ns }, bytes): &(Identity, u64)| format!("{inode} {born_ns} {bytes}\n");
        let text: String = safe.iter().map(line).collect();
        let file = File::options().write(true).truncate(true).open(&self.path);
        file.and_then(|mut file| file.write_all(text.as_bytes()))
            .with_context(|| format!("cannot write {}", self.path.display()))
    }
}

/// A line of the record.
fn entry(line: &str) -> Option<(Identity, u64)> {
    let mut words = line.split(' ');
    let identity = Identity { inode: words.next()?.parse().ok()?, born_ns: words.next()?.parse().ok()? };
    Some((identity, words.next()?.parse().ok()?))
}

fn synced_path(node_dir: &Path) -> PathBuf {
    node_dir.join("fault.synced")
}

fn born(about: &Metadata) -> io::Result<SystemTime> {
    about.created().or_else(|_| about.modified())
}

/// All regular files below a directory.
fn files(dir: &Path) -> anyhow::Result<Vec<(PathBuf, Metadata)>> {
    let named = || format!("cannot read {}", dir.display());
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).with_context(named)? {
        let path = entry.with_context(named)?.path();
        let about = fs::symlink_metadata(&path).with_context(|| format!("cannot read {}", path.display()))?;
        if about.is_dir() {
            found.extend(files(&path)?);
        } else if about.is_file() {
            found.push((path, about));
        }
    }
    Ok(found)
}

fn copy_all(from: &Path, to: &Path) -> anyhow::Result<Vec<(Identity, u64)>> {
    let copy = |path: &Path, target: &Path| {
        fs::create_dir_all(target.parent().unwrap_or(to))?;
        fs::copy(path, target)?;
        fs::metadata(target)
    };
    let mut copied = Vec::new();
    fs::create_dir_all(to).with_context(|| format!("cannot make {}", to.display()))?;
    for (path, _) in files(from)? {
        let target = to.join(path.strip_prefix(from)?);
        let about = copy(&path, &target).with_context(|| format!("cannot copy to {}", target.display()))?;
        copied.push((Identity::of(&about), about.len()));
    }
    Ok(copied)
}

fn remove_all(dir: &Path) -> anyhow::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", dir.display()))
        }
        _ => Ok(()),
    }
}
