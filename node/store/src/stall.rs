//! Detects a stalled disk, as opposed to a failing one.
//!
//! A call on a hung device neither returns nor can be cancelled. So each operation on a disk is registered
//! while it runs, and the oldest is checked four times a second. After six checks it counts as stalled until it
//! returns. Counting checks instead of time avoids false alarms when the process is suspended.
//!
//! A small write goes to the disk every second, so that an idle node notices, too.

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use starling_base::{channels::seen, clock, per_core::PerCore};
use tokio::sync::watch;

/// The interval between checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// An operation that outlasts this many checks is stalled.
const STALL_CHECKS: u64 = 6;

/// The number of checks between probe writes.
const PROBE_EVERY: u64 = 4;

/// The minimum interval between log messages about stalls.
const LOG_EVERY: Duration = Duration::from_secs(60);

/// One stall detector per kind of disk operation, so that one kind does not block the others.
pub(super) struct DiskHealth {
    dir: PathBuf,
    /// Changes of stored bodies and their records.
    pub writes: Arc<StallDetector>,
    /// Lookups, and reads of bodies.
    pub reads: Arc<StallDetector>,
    /// The purge logs.
    pub logs: Arc<StallDetector>,
}

/// Monitors operations of one kind.
pub(super) struct StallDetector {
    running: PerCore<Arc<Mutex<Running>>>,
    checks: AtomicU64,
    /// Spares a sound disk's readers the lock of `stalled_since`.
    is_stalled: AtomicBool,
    stalled_since: watch::Sender<Option<Instant>>,
    /// A test holds this to stall all operations.
    #[cfg(test)]
    pub hangs: Mutex<()>,
}

#[derive(Default)]
struct Running {
    next: u64,
    ended: u64,
    /// The time that the ended ones took.
    time: Duration,
    /// The check count at the start of each operation, oldest first.
    begun: BTreeMap<u64, u64>,
}

/// An operation under way; it ends when this is dropped.
pub(super) struct Operation {
    detector: Arc<StallDetector>,
    running: Arc<Mutex<Running>>,
    begun: Instant,
    number: u64,
}

impl Default for StallDetector {
    fn default() -> Self {
        Self {
            running: PerCore::new(Arc::default),
            checks: AtomicU64::new(0),
            is_stalled: AtomicBool::new(false),
            stalled_since: watch::Sender::new(None),
            #[cfg(test)]
            hangs: Mutex::default(),
        }
    }
}

impl StallDetector {
    /// Notes that an operation begins; to be called by the thread that does it.
    pub fn begin(self: &Arc<Self>) -> Operation {
        let operation = self.register();
        #[cfg(test)]
        drop(self.hangs.lock());
        operation
    }

    /// The same before the operation has a thread.
    pub fn register(self: &Arc<Self>) -> Operation {
        let local = self.running.local().clone();
        let mut running = local.lock();
        let number = running.next;
        running.next += 1;
        running.begun.insert(number, self.checks.load(Relaxed));
        drop(running);
        Operation { detector: Arc::clone(self), running: local, begun: Instant::now(), number }
    }

    /// The time since a stall was detected; `None` if there is none.
    pub fn stalled(&self) -> Option<Duration> {
        self.is_stalled.load(Relaxed).then(|| *self.stalled_since.borrow())?.map(|since| since.elapsed())
    }

    /// How many operations have ended, and the microseconds that they took.
    pub fn totals(&self) -> [u64; 2] {
        self.running.iter().map(|running| running.lock()).fold([0, 0], |[count, micros], running| {
            [count + running.ended, micros + running.time.as_micros() as u64]
        })
    }

    /// Awaits `work`. Returns `None` if the disk stalls, though the work may still complete later. Starts nothing
    /// during a stall.
    pub async fn unless_stalled<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        if self.stalled().is_some() {
            return None;
        }
        let mut stalled_since = self.stalled_since.subscribe();
        tokio::select! {
            biased;
            done = work => Some(done),
            _ = seen(&mut stalled_since, Option::is_some) => None,
        }
    }

    /// Checks for ever, for a detector outside a [`DiskHealth`].
    pub async fn monitor(self: Arc<Self>) {
        let mut ticker = clock::ticks(CHECK_INTERVAL);
        loop {
            ticker.tick().await;
            self.check();
        }
    }

    fn check(&self) {
        self.checks.fetch_add(1, Relaxed);
        self.evaluate();
    }

    fn evaluate(&self) {
        self.stalled_since.send_if_modified(|since| {
            let oldest =
                self.running.iter().filter_map(|running| running.lock().begun.values().next().copied()).min();
            let is_stalled = oldest.is_some_and(|begun| self.checks.load(Relaxed) > begun + STALL_CHECKS);
            *since = is_stalled.then(|| since.unwrap_or_else(Instant::now));
            self.is_stalled.swap(is_stalled, Relaxed) != is_stalled
        });
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        let mut running = self.running.lock();
        running.begun.remove(&self.number);
        running.ended += 1;
        running.time += self.begun.elapsed();
        drop(running);
        if self.detector.is_stalled.load(Relaxed) {
            self.detector.evaluate();
        }
    }
}

impl DiskHealth {
    /// Monitors the disk of `dir` until the returned handle is dropped.
    #[allow(
        clippy::disallowed_methods,
        reason = "it ends by itself, and waits for nothing that could hold up a drain"
    )]
    pub fn watch(dir: &Path) -> Arc<Self> {
        let health = Arc::new(Self {
            dir: dir.to_owned(),
            writes: Arc::default(),
            reads: Arc::default(),
            logs: Arc::default(),
        });
        tokio::spawn(monitor(Arc::downgrade(&health)));
        health
    }

    /// A human-readable explanation if the disk is stalled.
    pub fn problem(&self) -> Option<String> {
        let seconds = self.stalled()?.as_secs() + 1;
        let dir = self.dir.display();
        let what = match (self.reads.stalled(), self.logs.stalled()) {
            (None, None) => "it takes no new objects",
            (Some(_), None) => "its objects are fetched again",
            (None, Some(_)) => "it takes no new objects, and no purge is written here",
            (Some(_), Some(_)) => "its objects are fetched again, and no purge is written here",
        };
        Some(format!("the disk of {dir} has not answered for {seconds} s: until it does, {what}"))
    }

    pub fn stalled(&self) -> Option<Duration> {
        [&self.writes, &self.reads, &self.logs].into_iter().filter_map(|kind| kind.stalled()).max()
    }

    fn check(&self) {
        [&self.writes, &self.reads, &self.logs].into_iter().for_each(|kind| kind.check());
    }
}

/// Runs checks and probe writes until `health` is dropped.
async fn monitor(health: Weak<DiskHealth>) {
    let mut ticker = clock::ticks(CHECK_INTERVAL);
    let (mut checks, mut probe) = (0_u64, None);
    let (mut logged_at, mut was_stalled): (Option<Instant>, bool) = (None, false);
    loop {
        ticker.tick().await;
        let Some(health) = health.upgrade() else { return };
        health.check();
        checks += 1;
        if checks.is_multiple_of(PROBE_EVERY)
            && probe.as_ref().is_none_or(tokio::task::JoinHandle::is_finished)
        {
            let (writes, path) = (Arc::clone(&health.writes), health.dir.join("probe"));
            probe = Some(tokio::task::spawn_blocking(move || {
                let _operation = writes.begin();
                // An error is not a stall, and real writes will report it.
                let _ = write_probe(&path);
            }));
        }
        let problem = health.problem();
        if let Some(problem) = &problem
            && !was_stalled
            && logged_at.is_none_or(|at| at.elapsed() >= LOG_EVERY)
        {
            logged_at = Some(Instant::now());
            tracing::error!("{problem}");
        }
        was_stalled = problem.is_some();
    }
}

/// Not synced, to avoid extra wear on flash storage.
fn write_probe(path: &Path) -> io::Result<()> {
    File::options().write(true).create(true).truncate(false).open(path)?.write_all_at(&[0], 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_hung_operation_is_distinguished_from_many_short_ones() {
        let detector = Arc::new(StallDetector::default());
        for _ in 0..3 * STALL_CHECKS {
            let _operation = detector.begin();
            detector.check();
        }
        assert_eq!(detector.stalled(), None, "each of them ended");
        (0..3 * STALL_CHECKS).for_each(|_| detector.check());
        assert_eq!(detector.unless_stalled(async { 1 }).await, Some(1), "there is nothing to do");

        let (first, second) = (detector.begin(), detector.begin());
        let looking = async {
            (0..=STALL_CHECKS).for_each(|_| detector.check());
            std::future::pending::<()>().await;
        };
        assert_eq!(detector.unless_stalled(looking).await, None);
        assert_eq!(detector.unless_stalled(async { unreachable!("it is not begun") }).await, None::<()>);
        drop(first);
        assert!(detector.stalled().is_some(), "the other has been there for as long");
        drop(second);
        assert_eq!(detector.stalled(), None, "the disk answers again");
    }
}
