//! Records the networks on this machine, and removes them.

use std::{
    fs::{self, File, TryLockError},
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};

use super::{State, freeze, ip, process};
use crate::cluster::Process;

/// Where the records are, one file each, and the lock.
pub const DIR: &str = "/run/starling-testbed";

/// How long another testbed may hold the lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(120);
/// How long processes of a namespace may take to be gone once they are killed.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
const STEP: Duration = Duration::from_millis(20);

#[derive(Debug, Serialize, Deserialize)]
pub struct Record {
    pub dir: PathBuf,
    /// The process that created the network.
    pub layer: Process,
    /// The WAN emulator's pid is 0 until it has started.
    pub state: State,
}

impl Record {
    /// Writes the record atomically.
    pub fn write(&self) -> Result<()> {
        let path = path(&self.state.prefix);
        let new = path.with_extension("new");
        fs::write(&new, serde_json::to_vec_pretty(self)?).with_context(|| format!("{}", new.display()))?;
        fs::rename(&new, &path).with_context(|| format!("{}", path.display()))
    }

    /// Whether the creator is dead and no testbed refers to the network.
    fn is_left_over(&self) -> bool {
        let named = || fs::read_to_string(self.dir.join("cluster.json")).unwrap_or_default();
        !self.layer.is_alive() && !named().contains(&format!("\"{}\"", self.state.prefix))
    }
}

/// Takes the lock for creating and removing networks.
pub fn lock() -> Result<File> {
    fs::create_dir_all(DIR).context(DIR)?;
    let path = Path::new(DIR).join("lock");
    let file = File::create(&path).with_context(|| format!("{}", path.display()))?;
    let began = Instant::now();
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) if began.elapsed() < LOCK_TIMEOUT => thread::sleep(STEP),
            Err(TryLockError::WouldBlock) => {
                bail!("another testbed has held {} for {LOCK_TIMEOUT:?}", path.display())
            }
            Err(TryLockError::Error(error)) => return Err(error).context("cannot lock"),
        }
    }
}

/// See [`super::sweep`].
pub fn sweep() -> Result<()> {
    if !Path::new(DIR).exists() {
        return Ok(());
    }
    let _lock = lock()?;
    sweep_locked(None)
}

/// Sweeps while the caller holds the lock. `dir` is the testbed that is about to get a network.
pub fn sweep_locked(dir: Option<&Path>) -> Result<()> {
    for record in records()? {
        let same = dir == Some(&record.dir);
        if same && record.layer.is_alive() {
            bail!("process {} has a network for {} already", record.layer.pid, record.dir.display());
        }
        if same || record.is_left_over() {
            tear_down(&record.state).with_context(|| {
                format!("cannot remove the network that {} left behind", record.dir.display())
            })?;
        }
    }
    Ok(())
}

/// Removes a network, unless another one has reused its names.
pub fn remove(state: &State) -> Result<()> {
    let _lock = lock()?;
    let is_other = |record: &Record| {
        record.state.prefix == state.prefix
            && (&record.state.wan_socket, record.state.wan) != (&state.wan_socket, state.wan)
    };
    if records()?.iter().any(is_other) {
        return Ok(());
    }
    tear_down(state)
}

/// Removes a network and kills its processes. The record stays if anything fails.
pub fn tear_down(state: &State) -> Result<()> {
    let mut errors = Vec::new();
    let mut note = |result: Result<()>| errors.extend(result.err().map(|error| format!("{error:#}")));
    let socket = state.wan_socket.to_string_lossy();
    // The creator may have died before it recorded the pid, so the arguments are searched too.
    let links = process::with_arguments(&["wan", "--socket", &socket]);
    for process in links.iter().chain([&state.wan]).filter(|process| process.pid > 0) {
        note(process::end(*process));
    }
    for namespace in ip::namespaces().iter().filter(|name| name.starts_with(&state.prefix)) {
        note(kill_all(namespace));
        note(freeze::forget(namespace));
        note(ip::run(&["netns", "delete", namespace]).map(drop));
    }
    for link in ip::links().iter().filter(|name| name.starts_with(&state.prefix)) {
        // The kernel may have removed the interface with its peer's namespace.
        let deleted = ip::run(&["link", "delete", link]);
        if ip::links().contains(link) {
            note(deleted.map(drop));
        }
    }
    let _ = fs::remove_file(&state.wan_socket);
    if errors.is_empty() {
        let _ = fs::remove_file(path(&state.prefix));
        if records().is_ok_and(|records| records.is_empty()) {
            freeze::unmount();
        }
        return Ok(());
    }
    bail!("{}", errors.join("; "))
}

/// Kills processes until the namespace is empty.
fn kill_all(namespace: &str) -> Result<()> {
    let began = Instant::now();
    loop {
        let pids = ip::pids(namespace)?;
        if pids.is_empty() {
            return Ok(());
        }
        if began.elapsed() > KILL_TIMEOUT {
            bail!("processes of {namespace} were killed and are still there: {pids:?}");
        }
        for process in pids.into_iter().filter_map(Process::of) {
            process::end(process)?;
        }
    }
}

fn records() -> Result<Vec<Record>> {
    let mut records = Vec::new();
    for entry in fs::read_dir(DIR).context(DIR)? {
        let path = entry.context(DIR)?.path();
        if path.extension().is_some_and(|extension| extension == "json") {
            let text = fs::read(&path).with_context(|| format!("{}", path.display()))?;
            let record = serde_json::from_slice(&text);
            records.push(record.with_context(|| format!("{} is invalid", path.display()))?);
        }
    }
    Ok(records)
}

fn path(prefix: &str) -> PathBuf {
    Path::new(DIR).join(format!("{prefix}net.json"))
}
