//! Freezes all processes of a namespace at once, with one cgroup v2 group per namespace.

use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};

use super::{ip, record};

const FREEZE_TIMEOUT: Duration = Duration::from_secs(10);
const STEP: Duration = Duration::from_millis(5);
/// New processes can appear while the others are put into the group; after this many rounds something is wrong.
const ROUNDS_MAX: usize = 100;

/// Freezes or thaws a namespace, and waits for the change.
pub fn freeze(namespace: &str, frozen: bool) -> Result<()> {
    let hierarchy = match hierarchy() {
        Some(hierarchy) => hierarchy,
        // Nothing was ever frozen.
        None if !frozen => return Ok(()),
        None => mount()?,
    };
    let group = group(&hierarchy, namespace);
    if !frozen {
        return if group.exists() { change(&group, false) } else { Ok(()) };
    }
    fs::create_dir_all(&group).with_context(|| format!("{}", group.display()))?;
    change(&group, true)?;
    // A process freezes when it joins a frozen group.
    for _ in 0..ROUNDS_MAX {
        let members = members(&group)?;
        let outside: Vec<i32> =
            ip::pids(namespace)?.into_iter().filter(|pid| !members.contains(pid)).collect();
        if outside.is_empty() {
            return wait(&group, true);
        }
        for pid in outside {
            match fs::write(group.join("cgroup.procs"), pid.to_string()) {
                // The process has exited.
                Err(error) if error.raw_os_error() == Some(nix::errno::Errno::ESRCH as i32) => {}
                result => result.with_context(|| format!("process {pid} into {}", group.display()))?,
            }
        }
    }
    bail!("{namespace} keeps spawning processes")
}

/// Removes the group of a namespace whose processes are gone.
pub fn forget(namespace: &str) -> Result<()> {
    let Some(hierarchy) = hierarchy() else { return Ok(()) };
    let group = group(&hierarchy, namespace);
    let began = Instant::now();
    loop {
        match fs::remove_dir(&group) {
            Ok(()) => return Ok(()),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            // A dead process stays in the group until it is reaped.
            Err(error) if began.elapsed() > FREEZE_TIMEOUT => {
                return Err(error).with_context(|| format!("cannot remove {}", group.display()));
            }
            Err(_) => thread::sleep(STEP),
        }
    }
}

/// Unmounts the hierarchy if [`freeze`] mounted it.
pub fn unmount() {
    if own_mount().is_dir() {
        let _ = Command::new("umount").arg(own_mount()).output();
        let _ = fs::remove_dir(own_mount());
    }
}

fn change(group: &Path, frozen: bool) -> Result<()> {
    let file = group.join("cgroup.freeze");
    let value = if frozen { "1" } else { "0" };
    fs::write(&file, value).with_context(|| format!("{}", file.display()))?;
    if frozen { Ok(()) } else { wait(group, false) }
}

fn wait(group: &Path, frozen: bool) -> Result<()> {
    let file = group.join("cgroup.events");
    let wanted = if frozen { "frozen 1" } else { "frozen 0" };
    let began = Instant::now();
    loop {
        let events = fs::read_to_string(&file).with_context(|| format!("{}", file.display()))?;
        if events.lines().any(|line| line == wanted) {
            return Ok(());
        }
        if began.elapsed() > FREEZE_TIMEOUT {
            bail!("{} was not {wanted:?} within {FREEZE_TIMEOUT:?}", group.display());
        }
        thread::sleep(STEP);
    }
}

fn members(group: &Path) -> Result<Vec<i32>> {
    let text = fs::read_to_string(group.join("cgroup.procs")).context("cannot list the frozen processes")?;
    Ok(text.lines().filter_map(|line| line.parse().ok()).collect())
}

fn group(hierarchy: &Path, namespace: &str) -> PathBuf {
    hierarchy.join(format!("starling-{namespace}"))
}

/// Where cgroup v2 is mounted.
fn hierarchy() -> Option<PathBuf> {
    let mounts = fs::read_to_string("/proc/self/mounts").ok()?;
    let mut found = mounts.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    found.find(|fields| fields.get(2) == Some(&"cgroup2")).map(|fields| PathBuf::from(fields[1]))
}

fn mount() -> Result<PathBuf> {
    let dir = own_mount();
    fs::create_dir_all(&dir).with_context(|| format!("{}", dir.display()))?;
    let mounted =
        Command::new("mount").args(["-t", "cgroup2", "none"]).arg(&dir).output().context("mount")?;
    let said = String::from_utf8_lossy(&mounted.stderr);
    ensure!(mounted.status.success(), "cgroup v2 is not available: {}", said.trim());
    Ok(dir)
}

fn own_mount() -> PathBuf {
    Path::new(record::DIR).join("cgroup2")
}
