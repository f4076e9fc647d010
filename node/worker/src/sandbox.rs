//! Turns this process into a worker.

use std::{
    collections::BTreeMap,
    ffi::CStr,
    fs,
    io::{self, Write},
    os::{fd::AsFd, unix::net::UnixStream},
    time::Duration,
};

use nix::{
    libc,
    sys::{
        prctl,
        resource::{Resource, setrlimit},
    },
    time::{ClockId, clock_gettime},
};
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule,
};

use crate::{FromWorker, PROTOCOL, encode};

const NICENESS: i32 = 5;

/// These act only on the process itself, and on descriptors that it has.
const ALLOWED: &[libc::c_long] = &[
    libc::SYS_read,
    libc::SYS_write,
    libc::SYS_writev,
    libc::SYS_recvfrom,
    libc::SYS_sendto,
    libc::SYS_shutdown,
    libc::SYS_close,
    libc::SYS_brk,
    libc::SYS_mmap,
    libc::SYS_mremap,
    libc::SYS_mprotect,
    libc::SYS_munmap,
    libc::SYS_madvise,
    libc::SYS_clock_gettime,
    libc::SYS_clock_getres,
    libc::SYS_clock_nanosleep,
    libc::SYS_gettimeofday,
    libc::SYS_getrandom,
    libc::SYS_getpid,
    libc::SYS_gettid,
    libc::SYS_futex,
    libc::SYS_sched_yield,
    libc::SYS_rt_sigaction,
    libc::SYS_rt_sigprocmask,
    libc::SYS_rt_sigreturn,
    libc::SYS_sigaltstack,
    libc::SYS_restart_syscall,
    libc::SYS_exit,
    libc::SYS_exit_group,
];

/// What tokio's reactor and the code of WebAssembly need as well.
pub const FOR_WASM: &[libc::c_long] = &[
    #[cfg(target_arch = "x86_64")]
    libc::SYS_epoll_wait,
    libc::SYS_epoll_pwait,
    libc::SYS_epoll_ctl,
    libc::SYS_membarrier,
    libc::SYS_memfd_create,
    libc::SYS_ftruncate,
];

/// Closes all that the process inherited, and returns the socket to the node. It must precede every other descriptor.
pub fn prepare(name: &CStr) -> io::Result<UnixStream> {
    let listed =
        fs::read_dir("/proc/self/fd")?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    for descriptor in listed.filter(|descriptor: &i32| *descriptor > 2).collect::<Vec<_>>() {
        // One of them was the directory.
        let _ = nix::unistd::close(descriptor);
    }
    // The kernel kills a worker before the node. Where `/proc` is read-only, the node's own check of memory remains.
    let _ = fs::write("/proc/self/oom_score_adj", "1000");
    prctl::set_name(name)?;
    // Hits go first on a busy machine. A process that is nicer already stays so.
    let _ = rustix::process::setpriority_process(None, NICENESS);
    // A core file would hold secrets.
    setrlimit(Resource::RLIMIT_CORE, 0, 0)?;
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    socket.local_addr().map_err(|_| io::Error::other("only a node can start a worker"))?;
    Ok(socket)
}

/// Confines all threads for good, and tells the node whether that worked.
pub fn enter(mut socket: &UnixStream, also: &[libc::c_long]) -> io::Result<()> {
    let mut frame = Vec::new();
    let sandbox = filter(also)
        .and_then(|filter| seccompiler::apply_filter_all_threads(&filter))
        .map_err(|error| error.to_string());
    encode(&FromWorker::Ready { protocol: PROTOCOL, sandbox }, &mut frame);
    socket.write_all(&frame)
}

/// The CPU time that this thread has used.
pub fn cpu_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map_or(Duration::ZERO, Duration::from)
}

/// A clock that all processes share.
pub fn uptime() -> Duration {
    clock_gettime(ClockId::CLOCK_MONOTONIC).map_or(Duration::ZERO, Duration::from)
}

fn filter(also: &[libc::c_long]) -> Result<BpfProgram, seccompiler::Error> {
    let mut rules: BTreeMap<_, _> = ALLOWED.iter().chain(also).map(|call| (*call, Vec::new())).collect();
    let only_with = |argument, values: &[i32]| {
        let rule = |value: &i32| {
            let is_equal =
                SeccompCondition::new(argument, SeccompCmpArgLen::Dword, SeccompCmpOp::Eq, *value as u64);
            SeccompRule::new(vec![is_equal?])
        };
        values.iter().map(rule).collect::<Result<Vec<_>, _>>()
    };
    rules.insert(libc::SYS_setsockopt, only_with(2, &[libc::SO_RCVTIMEO])?);
    rules.insert(libc::SYS_fcntl, only_with(1, &[libc::F_GETFD, libc::F_ADD_SEALS])?);
    rules.insert(libc::SYS_tgkill, only_with(0, &[std::process::id() as i32])?);
    let (refuse, architecture) =
        (SeccompAction::Errno(libc::EPERM as u32), std::env::consts::ARCH.try_into()?);
    Ok(SeccompFilter::new(rules, refuse, SeccompAction::Allow, architecture)?.try_into()?)
}

#[cfg(test)]
mod tests {
    use std::{net::UdpSocket, process::Command};

    use super::*;

    #[test]
    fn a_confined_thread_reaches_no_file_socket_or_other_process() {
        let me = nix::unistd::getpid();
        let attempts = move || {
            [
                fs::File::open("/proc/self/status").is_ok(),
                fs::metadata("/").is_ok(),
                UdpSocket::bind("127.0.0.1:0").is_ok(),
                UnixStream::pair().is_ok(),
                Command::new("/bin/true").status().is_ok(),
                nix::sys::signal::kill(me, None).is_ok(),
            ]
        };
        assert_eq!(attempts(), [true; 6]);
        let confined = std::thread::spawn(move || {
            seccompiler::apply_filter(&filter(FOR_WASM).unwrap()).unwrap();
            attempts()
        });
        assert_eq!(confined.join().unwrap(), [false; 6]);
    }
}
