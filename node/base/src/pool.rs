//! The one pool for heavy work, which must not run on the threads that serve requests.
//!
//! Each [`Class`] has its own queue and its own part of the cores, so a flood of one delays no other.

use std::{sync::LazyLock, thread};

use tokio::{
    sync::{Semaphore, SemaphorePermit, oneshot},
    time::{Instant, timeout_at},
};

use crate::{
    metrics::{By, Counter, Scrape, expose},
    tasks::spawn_blocking,
};

/// Requests get nine tenths of a core that they share with a job in the background.
const NICENESS: i32 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Class {
    Firewall,
    Passwords,
    /// Short looks at an original, which must not wait behind codecs.
    Originals,
    Codecs,
    Compression,
}

/// Why a job got no turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Busy {
    QueueFull,
    Late,
}

/// The right to run one job.
pub struct Turn {
    is_background: bool,
    _thread: SemaphorePermit<'static>,
}

struct Lane {
    name: &'static str,
    is_background: bool,
    threads_max: usize,
    waiting_max: usize,
    threads: Semaphore,
    places: Semaphore,
    refusals: Counter,
}

/// In the order of [`Class`].
static LANES: LazyLock<[Lane; 5]> = LazyLock::new(|| {
    let cores = crate::machine::cores();
    let lane = |name, threads_max: usize, waiting_max, is_background| Lane {
        name,
        is_background,
        threads_max: threads_max.max(1),
        waiting_max,
        threads: Semaphore::new(threads_max.max(1)),
        places: Semaphore::new(waiting_max),
        refusals: Counter::default(),
    };
    [
        lane("firewall", cores, 4_096, false),
        lane("passwords", cores / 8, 64, false),
        lane("originals", cores, 4_096, true),
        lane("codecs", cores / 2, 4_096, true),
        lane("compression", 1, 64, true),
    ]
});

impl Class {
    /// So many jobs run at once.
    pub fn threads(self) -> usize {
        LANES[self as usize].threads_max
    }

    /// Waits behind the earlier jobs of the class.
    pub async fn turn(self, deadline: Instant) -> Result<Turn, Busy> {
        let lane: &'static Lane = &LANES[self as usize];
        let refuse = |busy| {
            lane.refusals.increment();
            busy
        };
        let _place = lane.places.try_acquire().map_err(|_| refuse(Busy::QueueFull))?;
        let thread = timeout_at(deadline, lane.threads.acquire()).await.map_err(|_| refuse(Busy::Late))?;
        Ok(Turn { is_background: lane.is_background, _thread: thread.expect("nothing closes the pool") })
    }
}

impl Turn {
    /// `None` if the job panicked, or the system has no thread for it. The job goes on if the future is dropped, so it should
    /// own its leases of memory.
    pub async fn run<T: Send + 'static>(self, job: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let (sender, result) = oneshot::channel();
        self.start(Box::new(move || drop(sender.send(job()))));
        result.await.ok()
    }

    fn start(self, job: Box<dyn FnOnce() + Send>) {
        let is_background = self.is_background;
        let work = move || {
            let _turn = self;
            job();
        };
        if !is_background {
            return drop(spawn_blocking(work));
        }
        // A thread cannot regain its priority, so it is not used again.
        let _ = thread::Builder::new().name("background".to_owned()).spawn(|| {
            // Without the permission, the number of threads still leaves cores for requests.
            let _ = rustix::process::setpriority_process(None, NICENESS);
            work();
        });
    }
}

pub(crate) fn collect(out: &mut Scrape) {
    let each = |count: fn(&Lane) -> usize| LANES.each_ref().map(|lane| (lane.name, count(lane) as u64));
    expose! { out;
        /// Jobs of [heavy work](memory.md#heavy-work) that are running.
        gauge starling_work_running = By("class", each(|lane| lane.threads_max - lane.threads.available_permits()));
        /// Jobs of heavy work that wait for a thread.
        gauge starling_work_waiting = By("class", each(|lane| lane.waiting_max - lane.places.available_permits()));
        /// Jobs of heavy work that found their queue full, or got no thread in time.
        counter starling_work_refusals_total = By("class", LANES.iter().map(|lane| (lane.name, &lane.refusals)));
    }
}
