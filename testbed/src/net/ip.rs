//! Runs `ip`, and enters namespaces.

use std::{
    fs::File,
    io::Write,
    path::Path,
    process::{Command, Output, Stdio},
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    thread,
};

use anyhow::{Context, Result, bail, ensure};
use nix::sched::{CloneFlags, setns};

/// Where `ip netns` keeps the names.
const NAMES: &str = "/var/run/netns";

/// Checks for namespaces and TUN devices. It creates a namespace, because root in a container may not be allowed to.
pub fn is_possible() -> Result<()> {
    ensure!(nix::unistd::geteuid().is_root(), "a network of namespaces needs root");
    let answer = Command::new("ip").arg("-Version").output();
    ensure!(answer.is_ok_and(|output| output.status.success()), "the command ip (iproute2) is not available");
    ensure!(Path::new("/dev/net/tun").exists(), "there is no /dev/net/tun");
    static NUMBER: AtomicU32 = AtomicU32::new(0);
    let probe = format!("sltb-probe-{}-{}", std::process::id(), NUMBER.fetch_add(1, Relaxed));
    run(&["netns", "add", &probe]).context("namespaces are not available")?;
    run(&["netns", "delete", &probe]).map(drop)
}

/// Runs `ip` and returns its output.
pub fn run(arguments: &[&str]) -> Result<String> {
    let output = Command::new("ip").args(arguments).stdin(Stdio::null()).output().context("ip")?;
    if !output.status.success() {
        bail!("ip {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs one command per line. It continues after errors, and ignores those that match `harmless`.
pub fn batch(namespace: Option<&str>, commands: &str, harmless: &[&str]) -> Result<()> {
    if commands.is_empty() {
        return Ok(());
    }
    let output = feed(namespace, commands)?;
    let errors = String::from_utf8_lossy(&output.stderr);
    let is_harmless = |line: &str| {
        line.trim().is_empty()
            || line.starts_with("Command failed")
            || harmless.iter().any(|known| line.contains(known))
    };
    let harmful: Vec<&str> = errors.lines().filter(|line| !is_harmless(line)).collect();
    if !harmful.is_empty() || (!output.status.success() && errors.trim().is_empty()) {
        bail!("ip in {}: {}; of:\n{commands}", namespace.unwrap_or("the root namespace"), harmful.join("; "));
    }
    Ok(())
}

/// Runs one command per line, and returns one line of output for each. That of a failed command is empty.
pub fn answers(namespace: &str, commands: &str) -> Result<Vec<String>> {
    let output = feed(Some(namespace), commands)?;
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    let mut answers: Vec<String> = stdout.lines().map(str::to_owned).collect();
    for number in stderr.lines().filter_map(|line| line.strip_prefix("Command failed -:")) {
        let number: usize = number.parse().with_context(|| format!("ip in {namespace}: {stderr}"))?;
        answers.insert(number.saturating_sub(1).min(answers.len()), String::new());
    }
    ensure!(answers.len() == commands.lines().count(), "ip in {namespace} skipped commands: {stderr}");
    Ok(answers)
}

fn feed(namespace: Option<&str>, commands: &str) -> Result<Output> {
    let mut command = Command::new("ip");
    if let Some(namespace) = namespace {
        command.args(["-n", namespace]);
    }
    command.args(["-oneline", "-force", "-batch", "-"]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut ip = command.spawn().context("ip")?;
    let mut stdin = ip.stdin.take().context("it was asked for")?;
    let output = thread::scope(|scope| {
        // Writing and reading on one thread could deadlock.
        scope.spawn(move || stdin.write_all(commands.as_bytes()));
        ip.wait_with_output()
    })?;
    Ok(output)
}

/// Runs a closure on a thread inside a namespace. Sockets and devices that it creates stay there.
pub fn inside<T: Send>(namespace: &str, act: impl FnOnce() -> T + Send) -> Result<T> {
    let file =
        File::open(Path::new(NAMES).join(namespace)).with_context(|| format!("namespace {namespace}"))?;
    let entered = thread::scope(|scope| {
        let act = || setns(&file, CloneFlags::CLONE_NEWNET).map(|()| act());
        scope.spawn(act).join()
    });
    match entered {
        Ok(result) => result.with_context(|| format!("cannot enter namespace {namespace}")),
        Err(panic) => std::panic::resume_unwind(panic),
    }
}

/// Sets a kernel parameter of a namespace. `name` is its path below `/proc/sys/net`.
pub fn set(namespace: &str, name: &str, value: &str) -> Result<()> {
    let written = inside(namespace, || std::fs::write(Path::new("/proc/sys/net").join(name), value))?;
    written.with_context(|| format!("cannot set net/{name} in {namespace}"))
}

/// The names of all namespaces.
pub fn namespaces() -> Vec<String> {
    let names = std::fs::read_dir(NAMES).into_iter().flatten().flatten();
    names.filter_map(|name| name.file_name().into_string().ok()).collect()
}

/// The processes in a namespace; none if there is no such namespace.
pub fn pids(namespace: &str) -> Result<Vec<i32>> {
    if !Path::new(NAMES).join(namespace).exists() {
        return Ok(Vec::new());
    }
    let pids = run(&["netns", "pids", namespace])?;
    Ok(pids.lines().filter_map(|line| line.trim().parse().ok()).collect())
}

/// The names of the links of this namespace.
pub fn links() -> Vec<String> {
    let links = std::fs::read_dir("/sys/class/net").into_iter().flatten().flatten();
    links.filter_map(|link| link.file_name().into_string().ok()).collect()
}
