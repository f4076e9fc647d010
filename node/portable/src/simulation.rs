//! The seam through which `testbed/simulate` gives each node its own clock, disk and tasks, on one thread.
//!
//! A real node has no [`Host`], and each function here costs it one look at a thread-local.

use std::{
    cell::Cell,
    future::poll_fn,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::future::{BoxFuture, Either};
use tokio::time::Instant;

thread_local! {
    static HOST: Cell<Option<&'static dyn Host>> = const { Cell::new(None) };
}

/// A simulated process on its machine.
pub trait Host: Sync {
    fn name(&self) -> &str;
    fn started(&self) -> Instant;
    /// The machine's time since the Unix epoch.
    fn wall_time(&self) -> Duration;
    /// It is pending while the process is paused, and for ever once that has ended.
    fn poll_running(&self, context: &mut Context<'_>) -> Poll<()>;
    /// Takes as long as a sync of the disk.
    fn sync(&'static self) -> BoxFuture<'static, ()>;
    /// The number of syncs that the disk has been asked for.
    fn syncs(&self) -> u64;
    fn has_bug(&self, bug: InjectedBug) -> bool;
    fn reach(&self, branch: RareBranch);
}

/// A mistake that a simulation plants, to show that its checker finds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedBug {
    GapsAreAppliedOver,
    FloorIsNotSet,
    RestartForgetsPurges,
    EpochsAreNotCompared,
    BatchesAreAppliedTwice,
    ServesBeforeItCaughtUp,
    RebirthIsNotNoticed,
    NobodyCompares,
    SilentPopsAreNotDialled,
    OrphansAreDropped,
    RevocationsOnlyDelete,
    HungDisksAreAwaited,
    SlowRegionsKeepOrdering,
    StoredTimesAreTrusted,
    TrustsBeforeEntering,
    TrustsAfterLeaving,
    TokensAreAlwaysTrusted,
    AuthorsAreNotChecked,
    NoticesGoOnlyDirectly,
    FarLeadersStay,
    DeposedLeadersDeclareLoss,
    HandshakesAreNotRationed,
    UnheardNodesAreDead,
}

/// Code that few runs reach. A simulation counts them, since it proves nothing about code that it misses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RareBranch {
    NewEpoch,
    SupersededGroup,
    InstalledSnapshot,
    SkippedEntries,
    MergedCatalog,
    WidenedSelector,
    AppliedInMemory,
    RepeatedOrphans,
    DialledSilentPop,
    LaggingNode,
    SlowRegion,
    FollowedDelegates,
    StoppedFollowing,
    PopAcknowledgedAsWhole,
    PulledNotice,
    NoticeTookDetour,
    NearerLeader,
    Starved,
    RationedHandshake,
}

/// The simulated process to which the running code belongs.
#[inline]
pub fn host() -> Option<&'static dyn Host> {
    HOST.get()
}

/// Runs `work` as a part of this process.
pub fn enter<T>(host: &'static dyn Host, work: impl FnOnce() -> T) -> T {
    let outer = HOST.replace(Some(host));
    let done = work();
    HOST.set(outer);
    done
}

/// Makes a task a part of this process, so that it pauses and ends with it.
pub fn hosted_by<F: Future>(host: &'static dyn Host, task: F) -> impl Future<Output = F::Output> + Unpin {
    let mut task = Box::pin(task);
    poll_fn(move |context| {
        std::task::ready!(host.poll_running(context));
        enter(host, || task.as_mut().poll(context))
    })
}

/// The same for the caller's process, if that is simulated. Simulated code passes every task through this, or through `Tasks`.
pub fn hosted<F: Future>(task: F) -> impl Future<Output = F::Output> {
    match host() {
        Some(host) => Either::Left(hosted_by(host, task)),
        None => Either::Right(task),
    }
}

#[inline]
pub fn has_bug(bug: InjectedBug) -> bool {
    host().is_some_and(|host| host.has_bug(bug))
}

pub fn reach(branch: RareBranch) {
    if let Some(host) = host() {
        host.reach(branch);
    }
}
