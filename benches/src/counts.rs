//! Counts what servers execute: with `perf` while they run at full speed, and with callgrind, which needs no hardware
//! counters and also sees the calls of the allocator.

use std::{
    fs,
    io::{Read as _, Write as _},
    path::Path,
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result, ensure};

use crate::servers::Server;

const INSTRUCTIONS: &str = "instructions:u";
const SYSTEM_CALLS: &str = "raw_syscalls:sys_enter";

/// The file in a node's directory that holds its latest profile.
pub const PROFILE: &str = "profile";

/// Counts for each request, of all threads and processes. Each tool gives only some.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Counts {
    /// Those outside the kernel.
    pub instructions: Option<f64>,
    pub system_calls: Option<f64>,
    /// Reallocations count too.
    pub allocations: Option<f64>,
}

/// A count in progress.
pub enum Counter<'a> {
    Perf(Child),
    Callgrind(&'a Server),
}

impl<'a> Counter<'a> {
    pub fn perf(servers: &[Server]) -> Result<Self> {
        let ids: Vec<_> =
            servers.iter().flat_map(|server| server.process.ids()).map(|id| id.to_string()).collect();
        let mut command = Command::new("perf");
        command.args(["stat", "-x;", "-e", SYSTEM_CALLS, "-e", INSTRUCTIONS, "-p", &ids.join(","), "cat"]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut perf = command.spawn().context("needs `perf`: apt-get install linux-perf")?;
        // It counts while `cat` runs. If there is no echo, `finish` reports the cause.
        if let (Some(input), Some(output)) = (&mut perf.stdin, &mut perf.stdout) {
            let _ = input.write_all(b"\n").and_then(|()| output.read_exact(&mut [0]));
        }
        Ok(Self::Perf(perf))
    }

    /// The node must run [`under_callgrind`].
    pub fn callgrind(node: &'a Server) -> Result<Self> {
        control(node, &["instrumentation", "on"])?;
        control(node, &["zero"])?;
        Ok(Self::Callgrind(node))
    }

    pub fn finish(self, requests: u64) -> Result<Counts> {
        let each = |total: u64| total as f64 / requests as f64;
        match self {
            Self::Perf(perf) => {
                let said = String::from_utf8(perf.wait_with_output()?.stderr)?;
                let [instructions, system_calls] =
                    [INSTRUCTIONS, SYSTEM_CALLS].map(|name| event(&said, name).map(each));
                ensure!(system_calls.is_some(), "perf counted no system calls: {said}");
                Ok(Counts { instructions, system_calls, allocations: None })
            }
            Self::Callgrind(node) => {
                control(node, &["dump"])?;
                control(node, &["instrumentation", "off"])?;
                let profile = take_profile(node.dir())?;
                let (instructions, allocations) = totals(&profile);
                ensure!(instructions > 0, "callgrind counted no instructions");
                // Without symbols, the allocator cannot be told from other code.
                let allocations = profile.contains("starling_").then(|| each(allocations));
                Ok(Counts { instructions: Some(each(instructions)), system_calls: None, allocations })
            }
        }
    }
}

/// A command that runs `program` under callgrind, whose files are in `dir`.
pub fn under_callgrind(program: &Path, dir: &Path) -> Command {
    let mut command = Command::new("valgrind");
    command.args([
        "-q",
        "--tool=callgrind",
        "--instr-atstart=no",
        "--compress-strings=no",
        "--fair-sched=yes",
    ]);
    command.arg(format!("--callgrind-out-file={}/dump", dir.display())).arg(pipes(dir)).arg(program);
    command
}

fn pipes(dir: &Path) -> String {
    format!("--vgdb-prefix={}/vgdb", dir.display())
}

fn control(node: &Server, words: &[&str]) -> Result<()> {
    let output =
        Command::new("vgdb").arg(pipes(node.dir())).args(words).output().context("cannot run vgdb")?;
    ensure!(output.status.success(), "vgdb fails: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Renames the one numbered dump to [`PROFILE`], and reads it.
fn take_profile(dir: &Path) -> Result<String> {
    let dump =
        fs::read_dir(dir)?.flatten().find(|file| file.file_name().to_string_lossy().starts_with("dump."));
    fs::rename(dump.context("callgrind wrote no profile")?.path(), dir.join(PROFILE))?;
    Ok(fs::read_to_string(dir.join(PROFILE))?)
}

/// Sums an event's lines in the output of `perf stat`. A processor with two kinds of cores has one for each.
fn event(said: &str, name: &str) -> Option<u64> {
    let lines = said.lines().filter(|line| line.contains(name.trim_end_matches(":u")));
    lines.filter_map(|line| line.split(';').next()?.parse().ok()).reduce(|sum, count| sum + count)
}

/// The instructions in callgrind's profile, and the calls that enter the allocator for memory.
fn totals(profile: &str) -> (u64, u64) {
    let (mut instructions, mut allocations, mut caller, mut callee) = (0, 0, "", "");
    let number = |text: &str| text.split_whitespace().next().and_then(|word| word.parse().ok()).unwrap_or(0);
    for line in profile.lines() {
        match line.split_once(['=', ':']) {
            Some(("totals", count)) => instructions += number(count),
            Some(("fn", name)) => caller = name,
            Some(("cfn", name)) => callee = name,
            Some(("calls", count)) if allocates(callee) && !allocates(caller) && !is_mimalloc(caller) => {
                allocations += number(count);
            }
            _ => {}
        }
    }
    (instructions, allocations)
}

/// These are functions of C, which link-time optimisation does not inline into Rust, as it does `__rust_alloc`.
fn allocates(function: &str) -> bool {
    let name = function.split(['\'', '(', '[']).next().unwrap_or_default();
    let name = name.trim_start_matches("mi_").trim_start_matches("__libc_").trim_end_matches("_aligned");
    [
        "malloc",
        "calloc",
        "zalloc",
        "realloc",
        "aligned_alloc",
        "memalign",
        "posix_memalign",
        "new",
        "operator new",
    ]
    .contains(&name)
}

fn is_mimalloc(function: &str) -> bool {
    function.trim_start_matches('_').starts_with("mi_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_allocation_counts_once_however_deep_its_calls_go() {
        let profile = "fn=a::b\ncfn=__rust_alloc\ncalls=3 0\ncfn=mi_free\ncalls=9 0\n\
                       cfn=operator new[](unsigned long)\ncalls=4 0\n\
                       fn=__rust_alloc\ncfn=mi_malloc_aligned\ncalls=3 0\n\
                       fn=operator new[](unsigned long)\ncfn=malloc\ncalls=4 0\n\
                       fn=_mi_theap_realloc_zero\ncfn=mi_malloc\ncalls=1 0\ntotals: 500\n";
        assert_eq!(totals(profile), (500, 7));
    }

    #[test]
    fn a_missing_counter_is_not_zero() {
        let said = "12;;raw_syscalls:sys_enter;5;100.00;;\n<not supported>;;instructions:u;0;100.00;;\n";
        assert_eq!((event(said, SYSTEM_CALLS), event(said, INSTRUCTIONS)), (Some(12), None));
        assert_eq!(
            event("<not counted>;;cpu_atom/instructions/u\n7;;cpu_core/instructions/u", INSTRUCTIONS),
            Some(7)
        );
    }
}
