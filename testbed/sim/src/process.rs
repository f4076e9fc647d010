//! One run of a node, from its start to its end. All of its tasks pause and end with it.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll, Waker},
    time::Duration,
};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use starling_base::simulation::{Host, InjectedBug, RareBranch, hosted_by};
use starling_testbed::chaos::history::Fact;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{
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
    paused_tasks: Mutex<Vec<Waker>>,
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
            paused_tasks: Mutex::default(),
            ended: CancellationToken::new(),
        }));
        *process.machine().process.lock() = Some(process);
        process.spawn(async move {
            if let Err(error) = Node::start(process).await {
                tracing::error!("the node does not start: {error}");
                process.kill();
            }
        });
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
        if self.is_running() {
            return Poll::Ready(());
        }
        self.paused_tasks.lock().push(context.waker().clone());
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
