//! Aborts a deadlocked node, so that its supervisor restarts it.
//!
//! A deadlocked process still passes TCP health checks, and handles no signal. A thread outside the runtime therefore
//! checks once a second that the runtime's timer advances. A stall has one of these causes, and only the last is fatal:
//!
//! | cause | evidence |
//! | --- | --- |
//! | a suspended machine or stopped process (signal, debugger, frozen cgroup) | the watchdog's own check is missed or late |
//! | overload | some thread is runnable |
//! | a hung disk | some thread is in uninterruptible sleep |
//! | a blocked log pipe or terminal | some thread is in a write call |
//! | deadlock | every thread sleeps, and none on a file, in [`STILL_LOOKS`] consecutive checks |

use std::{
    fs, io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc::{RecvTimeoutError, SyncSender, sync_channel},
    },
    thread,
    time::{Duration, Instant},
};

use nix::libc::{self, c_long};
use starling_base::clock::next_tick;
use tokio::{runtime::Handle, task::JoinSet};

/// The sampling interval.
const EVERY: Duration = Duration::from_secs(1);
/// The node aborts after this many consecutive checks find a deadlock.
const STILL_LOOKS: u32 = 20;
/// The timeout for the last log line, which may need a deadlocked lock.
const LOG_TIMEOUT: Duration = Duration::from_secs(5);
/// System calls that block on a file, a pipe or a terminal. Read calls that sockets also use are left out.
const FILE_CALLS: [c_long; 7] = [
    libc::SYS_openat,
    libc::SYS_pread64,
    libc::SYS_write,
    libc::SYS_writev,
    libc::SYS_pwrite64,
    libc::SYS_fsync,
    libc::SYS_fdatasync,
];

/// Watches until it is dropped.
#[must_use = "it looks no more when it is dropped"]
pub struct Watchdog {
    _keep_alive: JoinSet<()>,
    _watching: SyncSender<()>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Observation {
    /// The runtime made progress.
    Moving,
    /// The runtime stalled for a transient reason.
    HeldUp,
    /// The runtime stalled, and every thread waits for another.
    Still,
}

impl Watchdog {
    /// Aborts the process if this runtime deadlocks.
    pub fn start(runtime: &Handle) -> io::Result<Self> {
        Self::watch(runtime, EVERY, end)
    }

    fn watch(runtime: &Handle, every: Duration, end: impl FnOnce() + Send + 'static) -> io::Result<Self> {
        let beats = Arc::<AtomicU64>::default();
        let mut pulse = JoinSet::new();
        let beating = Arc::clone(&beats);
        let beat = async move {
            loop {
                next_tick(every / 4).await;
                beating.fetch_add(1, Relaxed);
            }
        };
        pulse.spawn_on(beat, runtime);
        let (watching, is_watching) = sync_channel(0);
        thread::Builder::new().name("watchdog".to_owned()).spawn(move || {
            let (mut known, mut still) = (0, 0);
            while still < STILL_LOOKS {
                let since = Instant::now();
                if is_watching.recv_timeout(every) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
                let now = beats.load(Relaxed);
                let look = match () {
                    () if now != known => Observation::Moving,
                    () if since.elapsed() > 2 * every || !is_asleep() => Observation::HeldUp,
                    () => Observation::Still,
                };
                known = now;
                still = after(still, look);
            }
            end();
        })?;
        Ok(Self { _keep_alive: pulse, _watching: watching })
    }
}

/// Updates the count of consecutive checks that found a deadlock.
fn after(still: u32, look: Observation) -> u32 {
    match look {
        Observation::Moving | Observation::HeldUp => 0,
        Observation::Still => still + 1,
    }
}

/// Whether all other threads wait for a thread or the network. A thread in an unknown state counts as busy.
fn is_asleep() -> bool {
    let own = fs::read_link("/proc/thread-self").ok().and_then(|path| Some(path.file_name()?.to_owned()));
    let (Some(own), Ok(threads)) = (own, fs::read_dir("/proc/self/task")) else { return false };
    let mut others = threads.filter_map(Result::ok).filter(|thread| thread.file_name() != own);
    others.all(|thread| {
        let told = |file| fs::read_to_string(thread.path().join(file));
        match (told("stat"), told("syscall")) {
            // The control plane goes on beside a deadlock of the clients' threads.
            (Ok(stat), _) if state(&stat) == Some('R') && stat.contains(super::control::THREAD_NAME) => true,
            (Ok(stat), Ok(call)) => state(&stat) == Some('S') && call_number(&call).is_some_and(is_waiting),
            // A thread that has exited blocks nothing.
            _ => !thread.path().exists(),
        }
    })
}

/// The state in a line of proc(5)'s `stat`: it follows the thread's name, which may hold anything, in brackets.
fn state(stat: &str) -> Option<char> {
    stat.rsplit_once(')')?.1.trim_start().chars().next()
}

/// The number in a line of proc(5)'s `syscall`; none when the thread runs.
fn call_number(syscall: &str) -> Option<c_long> {
    syscall.split_whitespace().next()?.parse().ok()
}

fn is_waiting(call: c_long) -> bool {
    !FILE_CALLS.contains(&call)
}

/// Ends the process by a signal, so that a core dump can show the deadlock.
fn end() {
    let (told, is_told) = sync_channel(1);
    let tell = move || {
        tracing::error!(
            "the node stands still: for {STILL_LOOKS} seconds its threads waited for each other, though the machine had time \
             for them; it ends, so that it can be started again"
        );
        let _ = told.send(());
    };
    if thread::Builder::new().spawn(tell).is_ok() {
        let _ = is_told.recv_timeout(LOG_TIMEOUT);
    }
    std::process::abort();
}

#[cfg(test)]
mod tests {
    use std::{os::unix::process::ExitStatusExt, process::Command, sync::Barrier};

    use super::*;

    const SOON: Duration = Duration::from_millis(5);

    fn runtime() -> tokio::runtime::Runtime {
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("it starts")
    }

    /// Deadlocks all threads of the child process.
    #[test]
    #[ignore = "the body of a child process"]
    fn stands_still() {
        let runtime = runtime();
        let _watchdog = Watchdog::watch(runtime.handle(), SOON, end).expect("it starts");
        let never = Arc::new(Barrier::new(3));
        let mut stuck = JoinSet::new();
        for _ in 0..2 {
            let never = Arc::clone(&never);
            stuck.spawn_on(
                async move {
                    never.wait();
                },
                runtime.handle(),
            );
        }
        runtime.block_on(stuck.join_all());
    }

    #[test]
    fn threads_that_wait_for_each_other_end_the_node() {
        let still = Command::new(std::env::current_exe().expect("is known"))
            .arg("process::watchdog::tests::stands_still")
            .args(["--exact", "--ignored", "--nocapture", "--test-threads=1"])
            .output()
            .expect("it starts");
        assert_eq!(still.status.signal(), Some(libc::SIGABRT), "{still:?}");
    }

    #[test]
    fn a_node_that_has_more_to_do_than_it_can_is_left_alone() {
        let runtime = runtime();
        let (ended, is_ended) = sync_channel(1);
        let watchdog = Watchdog::watch(runtime.handle(), SOON, move || {
            let _ = ended.send(());
        })
        .expect("it starts");
        let mut busy = JoinSet::new();
        let enough = Instant::now() + 3 * STILL_LOOKS * SOON;
        for _ in 0..2 {
            // Both workers spin, so the runtime's timer stalls.
            busy.spawn_on(async move { while Instant::now() < enough {} }, runtime.handle());
        }
        runtime.block_on(busy.join_all());
        drop(watchdog);
        assert_eq!(is_ended.recv(), Err(std::sync::mpsc::RecvError), "it ended without a cause");
    }

    #[test]
    fn only_looks_in_a_row_count() {
        let looks = |last| (1..STILL_LOOKS).map(|_| Observation::Still).chain([last]).fold(0, after);
        assert_eq!(looks(Observation::Still), STILL_LOOKS);
        assert_eq!((looks(Observation::HeldUp), looks(Observation::Moving)), (0, 0));
    }

    #[test]
    fn the_state_follows_a_name_that_may_hold_brackets() {
        assert_eq!(state("4711 (tokio-rt-worker) S 1 4711"), Some('S'));
        assert_eq!(state("4711 (a) R (b) D 1 4711"), Some('D'));
        assert_eq!(state("4711"), None);
    }
}
