//! One run of a node, from its start to its end. All of its tasks pause and end with it.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll, Waker},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use starling_base::simulation::{Host, InjectedBug, RareBranch, hosted_by};
use starling_testbed::{
    chaos::history::{Event, Fact},
    faults::Fault,
};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::{
    cpu::{Cpu, STALL_MIN},
    incidents::record,
    node::Node,
    plan::Site,
    world::{Machine, World},
};

/// The true time at the start of a run, since the Unix epoch.
const FIRST_MS: u64 = 1_800_000_000_000;

pub struct Process {
    pub world: &'static World,
    pub number: usize,
    pub node: OnceLock<Node>,
    pub syncs: AtomicU64,
    started: Instant,
    is_running: AtomicBool,
    cpu: Cpu,
    /// They wait for the CPU, or for the end of a pause.
    paused_tasks: Arc<Mutex<Vec<Waker>>>,
    ended: CancellationToken,
}

impl Process {
    /// Starts a node on this machine, unless one runs there.
    pub fn start(world: &'static World, number: usize) {
        if world.process(number).is_some() {
            return;
        }
        let process: &'static Self = Box::leak(Box::new(Self {
            world,
            number,
            node: OnceLock::new(),
            syncs: 0.into(),
            started: Instant::now(),
            is_running: true.into(),
            cpu: Cpu::default(),
            paused_tasks: Arc::default(),
            ended: CancellationToken::new(),
        }));
        *process.machine().process.lock() = Some(process);
        if world.is_starved(number) {
            // To the checker, a start has ended the starvation of the machine.
            record(world, &[number], Fault::Pause);
        }
        if world.plan.geography.nodes_per_core.is_some() {
            tokio::spawn(process.ended.run_until_cancelled(process.record_stalls()));
        }
        process.spawn(async move {
            if let Err(error) = Node::start(process).await {
                tracing::error!("the node does not start: {error}");
                process.kill();
            }
        });
    }

    /// A node of an overloaded mesh can stall without a fault. `testbed/chaos` tells the checker the same.
    async fn record_stalls(&'static self) {
        loop {
            sleep(STALL_MIN / 2).await;
            let (at_us, asked) = (self.world.now_us(), Instant::now());
            self.work(Duration::ZERO).await;
            if asked.elapsed() >= STALL_MIN {
                let fact = Fact::Stalls { for_us: asked.elapsed().as_micros() as u64 };
                self.world.record(Event::Observed { node: self.site().name.clone(), at_us, fact });
            }
        }
    }

    pub fn site(&self) -> &'static Site {
        &self.world.plan.sites[self.number]
    }

    pub fn machine(&self) -> &'static Machine {
        &self.world.machines[self.number]
    }

    pub fn is_running(&self) -> bool {
        self.is_running.load(Relaxed)
    }

    pub fn spawn(&'static self, task: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(hosted_by(self, Box::pin(task) as BoxFuture<'static, ()>));
    }

    /// Does a client's work in this process. It is `None` if the process ends first.
    pub async fn run<T>(&'static self, work: impl Future<Output = T>) -> Option<T> {
        self.ended.run_until_cancelled(hosted_by(self, work)).await
    }

    /// Makes the process busy for as long as this work takes it.
    pub fn spend(&self, work: Duration) {
        self.cpu.spend(work, self.machine().core_sharers.load(Relaxed));
    }

    /// The same, after the tasks that wait already, and until the work is done.
    pub async fn work(&'static self, work: Duration) {
        hosted_by(self, async { self.spend(work) }).await;
        hosted_by(self, async {}).await;
    }

    pub fn pause(&self) {
        self.is_running.store(false, Relaxed);
    }

    pub fn resume(&self) {
        self.is_running.store(!self.ended.is_cancelled(), Relaxed);
        self.paused_tasks.lock().drain(..).for_each(Waker::wake);
    }

    pub fn kill(&self) {
        if self.ended.is_cancelled() {
            return;
        }
        if self.node.get().is_some_and(|node| node.logs.has_unwritten()) {
            self.world.observe(self.site(), Fact::StopsUnwritten { within_us: 0 });
        }
        self.pause();
        self.ended.cancel();
        *self.machine().process.lock() = None;
    }
}

impl Host for Process {
    fn name(&self) -> &str {
        &self.site().name
    }

    fn started(&self) -> Instant {
        self.started
    }

    fn wall_time(&self) -> Duration {
        Duration::from_millis(FIRST_MS.saturating_add_signed(self.machine().clock_off_ms.load(Relaxed)))
            + self.world.started.elapsed()
    }

    fn poll_running(&self, context: &mut Context<'_>) -> Poll<()> {
        let busy_until = self.cpu.busy_until();
        if self.is_running() && busy_until.is_none() {
            return Poll::Ready(());
        }
        let mut paused_tasks = self.paused_tasks.lock();
        if let Some(until) = busy_until.filter(|_| paused_tasks.is_empty() && self.is_running()) {
            let paused_tasks = Arc::clone(&self.paused_tasks);
            tokio::spawn(
                sleep_until(until).map(move |()| paused_tasks.lock().drain(..).for_each(Waker::wake)),
            );
        }
        paused_tasks.push(context.waker().clone());
        Poll::Pending
    }

    fn sync(&'static self) -> BoxFuture<'static, ()> {
        Box::pin(self.machine().disk.sync())
    }

    fn syncs(&self) -> u64 {
        self.syncs.load(Relaxed)
    }

    fn has_bug(&self, bug: InjectedBug) -> bool {
        self.world.bug == Some(bug)
    }

    fn reach(&self, branch: RareBranch) {
        self.world.reached.lock().insert(branch);
        if branch == RareBranch::NewEpoch && !self.world.may_have_lost_entries.load(Relaxed) {
            let at_s = self.world.now_us() as f64 / 1e6;
            let what = format!("at {at_s:.3} s: {} declares entries lost that no disk has lost", self.name());
            self.world.false_loss.lock().get_or_insert(what);
        }
    }
}
