//! Step 6: renews this node's leases on every region's head (P5), using [`Fence`].
//!
//! The PoP's delegate renews half-expired leases with the regions. Other nodes ask the delegate, which returns the
//! remaining times and names the regions without a lease. A node that gets too little time asks the regions itself. A
//! lease counts from *before* its request was sent.
//!
//! Time is [`Clock::up_ms`], or `CLOCK_MONOTONIC`, which stops during suspend. A resumed machine therefore
//! underestimates the age of its leases by the time it slept.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::future::{BoxFuture, FutureExt, join_all};
use parking_lot::Mutex;
use starling_base::{clock::Clock, tasks::Tasks, trust::Trust};
use starling_link::{
    Peer,
    rpc::{self, Rpc},
};
use starling_proto::{
    Backoff, NodeId,
    fence::{Fence, named},
    members::{Member, Status, View},
    pace::{Pace, Timer},
    purge::{Region, Stamp, Version},
    roster::Roster,
    wire::{Lease, Reply},
};
use tokio::{
    sync::{oneshot, watch},
    task::JoinSet,
    time::{Instant, sleep_until},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{Replication, metrics::Counters, millis};
use crate::region::CANDIDATES_MAX;

/// Renewal rounds per lease period.
const RENEWALS: u32 = 4;
/// The least pause between two rounds.
const PAUSE_MIN: Duration = Duration::from_millis(250);
/// The least and the longest time after which a round goes on without the answer to a call.
const CALL_TIMEOUT: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));
/// The call goes on for so many times as long, since a far region cannot answer sooner.
const LATE_FACTOR: u32 = 4;
/// The limit of nodes to try per region, in sequence.
const ASKED_MAX: usize = 3;
/// After a region has failed a node beside a delegate, the node leaves it to the delegate for so long.
const LEAVE_TO_DELEGATE: Backoff = Backoff::from_millis(2_000, 10_000);

/// Requests heads and leases.
pub trait Heads: Send + Sync + 'static {
    /// The local region's head, confirmed by a quorum.
    fn own(&self, timeout: Duration) -> BoxFuture<'static, Option<Version>>;
    /// A lease on the head of that node's region.
    fn of(&self, node: NodeId, timeout: Duration) -> BoxFuture<'static, Option<Lease>>;
    /// That node's leases.
    fn leases(&self, node: NodeId, timeout: Duration) -> BoxFuture<'static, Option<Vec<Lease>>>;
    fn pace(&self) -> Pace {
        Pace::default()
    }
}

pub(super) struct Parts {
    pub clock: Clock,
    pub trust: Trust,
    pub view: watch::Receiver<Arc<View>>,
    pub stamps: watch::Receiver<Stamp>,
    pub roster: watch::Receiver<Arc<Roster>>,
    pub region: Region,
    /// The longest time for which a lease is trusted.
    pub fence: Duration,
    pub counters: Arc<Counters>,
}

/// This node's leases on the heads of all regions. Clones share their state.
#[derive(Clone)]
pub struct Leases(Arc<Inner>);

struct Inner {
    parts: Parts,
    fence: Mutex<Fence>,
    /// The rotation of each region's candidates. Each failure advances it by one.
    failed: Mutex<BTreeMap<Region, usize>>,
    /// The regions that this node has not reached in its last tries.
    unreached: Mutex<BTreeMap<Region, Unreached>>,
    until_ms: AtomicU64,
    has_resigned: AtomicBool,
    /// The requests for leases, which outlast their rounds.
    requests: TaskTracker,
    stopped: CancellationToken,
}

struct Unreached {
    pause: Backoff,
    next_ms: u64,
}

impl Leases {
    /// The node is unfenced until [`run`](Self::run) obtains leases.
    pub(super) fn new(parts: Parts) -> Self {
        Self(Arc::new(Inner {
            parts,
            fence: Mutex::default(),
            failed: Mutex::default(),
            unreached: Mutex::default(),
            until_ms: AtomicU64::default(),
            has_resigned: AtomicBool::default(),
            requests: TaskTracker::new(),
            stopped: CancellationToken::new(),
        }))
    }

    /// Renews the leases until `stop`, after which they expire.
    pub(super) async fn run(self, heads: Arc<dyn Heads>, stop: CancellationToken) {
        let Parts { view, stamps, fence, .. } = &self.0.parts;
        let (mut view, mut stamps) = (view.clone(), stamps.clone());
        let _ends_requests = self.0.stopped.drop_guard_ref();
        let mut renewing = JoinSet::new();
        let mut known = self.regions(&self.0.fence.lock());
        let (mut next, mut began) = (Instant::now(), Instant::now());
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                Ok(()) = stamps.changed() => {
                    stamps.borrow_and_update();
                    self.publish();
                }
                Ok(()) = view.changed() => {
                    view.borrow_and_update();
                    let now_known = self.regions(&self.0.fence.lock());
                    if now_known != known {
                        known = now_known;
                        self.publish();
                        next = Instant::now();
                    }
                }
                Some(_) = renewing.join_next() => {
                    // Even a slow round is followed by a pause.
                    next = (began + self.pause(heads.pace())).max(Instant::now() + PAUSE_MIN.min(*fence / RENEWALS));
                }
                () = sleep_until(next), if renewing.is_empty() => {
                    began = Instant::now();
                    let (this, heads) = (self.clone(), Arc::clone(&heads));
                    renewing.start(async move { this.renew(&*heads).await });
                }
            }
        }
    }

    /// Answers [`rpc::Leases`].
    pub fn answer(&self) -> Reply {
        let applied = self.0.parts.stamps.borrow().clone();
        let fence = self.0.fence.lock();
        let mut leases = fence.hand_on(&applied, self.0.parts.clock.up_ms());
        let mut without = self.regions(&fence);
        without.retain(|region| leases.iter().all(|lease| lease.region != *region));
        // A new node may not know these regions, and must not count as fenced without them.
        leases.extend(without.into_iter().map(named));
        Reply::Leases(leases)
    }

    /// Whether that region had a quorum that this node reached, within the time of a lease.
    pub(crate) fn has(&self, region: &Region) -> bool {
        let applied = self.0.parts.stamps.borrow().clone();
        self.0.fence.lock().ends_ms(region, &applied) > Some(self.0.parts.clock.up_ms())
    }

    /// How long a lease lasts.
    pub(super) fn fence(&self) -> Duration {
        self.0.parts.fence
    }

    /// For how long the node may trust its cache without asking again, in milliseconds; 0 when it may not.
    pub fn remaining_ms(&self) -> u64 {
        self.0.until_ms.load(Relaxed).saturating_sub(self.0.parts.clock.up_ms())
    }

    /// Takes no further lease, so that others can rely on the departure of this node once the present ones expire.
    pub fn resign(&self) {
        self.0.has_resigned.store(true, Relaxed);
    }

    /// Each region on which the node needs a lease, and whether it has one.
    pub(crate) fn held(&self) -> BTreeMap<Region, bool> {
        let Parts { clock, stamps, .. } = &self.0.parts;
        // The borrow must end first: whoever holds the fence borrows too, and a waiting writer would block both.
        let applied = stamps.borrow().clone();
        let fence = self.0.fence.lock();
        let is_held = |region: &Region| fence.until_ms(&applied, [region].into_iter()) > Some(clock.up_ms());
        self.regions(&fence).into_iter().map(|region| (region.clone(), is_held(&region))).collect()
    }

    /// The interval between the starts of two rounds.
    fn pause(&self, pace: Pace) -> Duration {
        let every = self.0.parts.fence / RENEWALS;
        // Only the delegate retries an unreachable region quickly.
        let is_delegate = self.delegate().is_none();
        let soonest = if is_delegate { pace.of(Timer::LeaseRetry).min(every) } else { every / 2 };
        match Duration::from_millis(self.remaining_ms()) {
            Duration::ZERO if is_delegate => soonest,
            Duration::ZERO => every,
            remaining => (remaining / 2).clamp(soonest, every),
        }
    }

    async fn renew(&self, heads: &dyn Heads) {
        let Parts { clock, fence, view, .. } = &self.0.parts;
        // This allows two timeouts per region, and ends the round of a punctual node well before any other lease expires.
        let timeout = (*fence / (2 * RENEWALS)).clamp(CALL_TIMEOUT.0, CALL_TIMEOUT.1);
        // In a mesh that is short of CPU, each node that gave up on its delegate would add to the load of the leaders.
        // So a late node waits longer, even if its other leases expire meanwhile.
        let timeout = heads.pace().stretched(timeout).min(*fence / 3).max(timeout);
        let mut ends_within = *fence / 2;
        let mut by_delegate = false;
        if let Some(delegate) = self.delegate() {
            let asked_ms = clock.up_ms();
            if let Some(leases) = heads.leases(delegate, timeout).await {
                self.granted(asked_ms, leases);
                by_delegate = true;
            }
            // The delegate renews at half of the lease period, or one round later.
            ends_within = *fence / RENEWALS;
        }
        let mut due = self.due(ends_within);
        if due.is_empty() && by_delegate {
            self.0.parts.counters.by_delegate.increment();
        }
        if by_delegate {
            self.leave_to_delegate(&mut due);
        }
        let asked_max = if by_delegate && view.borrow().is_large() { 1 } else { ASKED_MAX };
        join_all(due.into_iter().map(|region| async move {
            let asked = self.renew_one(heads, region.clone(), asked_max, timeout);
            let is_renewed = tokio::time::timeout(2 * timeout, asked).await.unwrap_or(false);
            self.note_try(region, is_renewed, heads.pace());
        }))
        .await;
    }

    /// Drops the regions that have no group yet, or have just failed this node too. Every node of the mesh would keep calling them.
    fn leave_to_delegate(&self, due: &mut Vec<Region>) {
        let Parts { clock, roster, .. } = &self.0.parts;
        let roster = Arc::clone(&roster.borrow());
        let mut unreached = self.0.unreached.lock();
        unreached.retain(|region, _| due.contains(region));
        due.retain(|region| {
            !roster.voters_of(region).is_empty()
                && unreached.get(region).is_none_or(|last| last.next_ms <= clock.up_ms())
        });
    }

    fn note_try(&self, region: Region, is_renewed: bool, pace: Pace) {
        let Parts { clock, counters, .. } = &self.0.parts;
        let mut unreached = self.0.unreached.lock();
        if is_renewed {
            unreached.remove(&region);
            return;
        }
        counters.unanswered.increment();
        let last = unreached.entry(region).or_insert(Unreached { pause: LEAVE_TO_DELEGATE, next_ms: 0 });
        last.next_ms = clock.up_ms() + millis(pace.stretched(last.pause.advance()));
    }

    /// The regions on which there is no lease, or one that ends within this time.
    fn due(&self, ends_within: Duration) -> Vec<Region> {
        let Parts { clock, stamps, .. } = &self.0.parts;
        let until_ms = clock.up_ms().saturating_add(millis(ends_within));
        let applied = stamps.borrow().clone();
        let fence = self.0.fence.lock();
        let ends_in_time =
            |region: &Region| fence.ends_ms(region, &applied).is_none_or(|ends| ends <= until_ms);
        self.regions(&fence).into_iter().filter(ends_in_time).collect()
    }

    /// Requests one region's head, and returns whether that succeeded.
    async fn renew_one(
        &self,
        heads: &dyn Heads,
        region: Region,
        asked_max: usize,
        timeout: Duration,
    ) -> bool {
        let Parts { view, region: own, fence, .. } = &self.0.parts;
        let late_max = LATE_FACTOR * timeout;
        if region == *own {
            let (region, remaining_ms) = (region.clone(), millis(*fence));
            let lease =
                heads.own(late_max).map(move |head| Some(Lease { region, head: head?, remaining_ms }));
            if self.await_lease(lease, timeout).await {
                return true;
            }
        }
        let mut nodes = view.borrow().nearest_in(region.as_str());
        if nodes.is_empty() {
            return false;
        }
        // In its own region only the leader answers a node, and a pure cache knows no leader.
        let voters = self.0.parts.roster.borrow().voters_of(&region).to_vec();
        nodes.sort_by_key(|node| !voters.contains(node));
        nodes.truncate(CANDIDATES_MAX);
        // The nearest nodes may all be partitioned from their region, so failed nodes go last.
        let failed = self.0.failed.lock().get(&region).copied().unwrap_or_default();
        let count = nodes.len();
        nodes.rotate_left(failed % count);
        for node in nodes.into_iter().take(asked_max) {
            // A node can grant leases only for its own region.
            let asked = region.clone();
            let lease =
                heads.of(node, late_max).map(move |lease| lease.filter(|lease| lease.region == asked));
            if self.await_lease(lease, timeout).await {
                return true;
            }
            let mut failed = self.0.failed.lock();
            let failed = failed.entry(region.clone()).or_default();
            *failed = (*failed + 1) % count;
        }
        false
    }

    /// Returns whether the lease came in time. A late one counts too.
    async fn await_lease(
        &self,
        lease: impl Future<Output = Option<Lease>> + Send + 'static,
        timeout: Duration,
    ) -> bool {
        let (this, asked_ms) = (self.clone(), self.0.parts.clock.up_ms());
        let (sender, granted) = oneshot::channel();
        self.0.requests.start_until(&self.0.stopped, async move {
            if let Some(lease) = lease.await {
                this.0.parts.counters.by_regions.increment();
                this.granted(asked_ms, vec![lease]);
                let _ = sender.send(());
            }
        });
        matches!(tokio::time::timeout(timeout, granted).await, Ok(Ok(())))
    }

    fn granted(&self, asked_ms: u64, mut leases: Vec<Lease>) {
        if self.0.has_resigned.load(Relaxed) {
            return;
        }
        let fence_ms = millis(self.0.parts.fence);
        for lease in &mut leases {
            // The shorter of the granted and the configured period applies.
            lease.remaining_ms = lease.remaining_ms.min(fence_ms);
        }
        self.0.fence.lock().granted(asked_ms, &leases);
        self.publish();
    }

    /// Publishes the time until which the node may trust its cache.
    pub(super) fn publish(&self) {
        let Parts { trust, stamps, .. } = &self.0.parts;
        // The lock keeps an older result from overwriting a newer one.
        let fence = self.0.fence.lock();
        let regions = self.regions(&fence);
        let until_ms = fence.until_ms(&stamps.borrow(), regions.iter()).unwrap_or_default();
        self.0.until_ms.store(until_ms, Relaxed);
        trust.fence(until_ms);
    }

    /// All regions known from any source, except closed ones. Each needs a lease.
    fn regions(&self, fence: &Fence) -> BTreeSet<Region> {
        let Parts { view, stamps, region, roster, .. } = &self.0.parts;
        let applied = stamps.borrow().clone();
        let roster = Arc::clone(&roster.borrow());
        let view = view.borrow();
        let mut with_durable_nodes =
            Vec::from_iter(view.members.pops().filter(|pop| pop.durable > 0).map(|pop| &pop.name.region));
        with_durable_nodes.dedup();
        let mut regions = BTreeSet::from_iter(with_durable_nodes.into_iter().map(|name| Region::new(name)));
        if view.members.get(&view.me).is_none_or(Member::is_durable) {
            regions.insert(region.clone());
        }
        drop(view);

        // The roster says nothing about a region whose log has not arrived.
        let is_known = |region: &Region| applied.get(region).is_some() || roster.retired.contains(region);
        // Pure caches keep no log, but an earlier release names their region.
        let is_open = |region| {
            if is_known(region) { !roster.is_closed(region) } else { !roster.has_only_caches(region) }
        };
        for region in fence.regions().chain(applied.iter().map(|(region, _)| region)) {
            if !regions.contains(region) && is_open(region) {
                regions.insert(region.clone());
            }
        }
        regions
    }

    /// The PoP's live node with the lowest id, or `None` if that is this node.
    fn delegate(&self) -> Option<NodeId> {
        let view = self.0.parts.view.borrow();
        let mut near = view.members.beside(&view.me);
        let first = near
            .find(|(id, member)| **id == view.me || (member.status == Status::Alive && !member.passed_over));
        first.map(|(id, _)| *id).filter(|id| *id != view.me)
    }
}

impl Replication {
    fn ask<R: Rpc + Send + 'static>(
        &self,
        node: NodeId,
        request: R,
        timeout: Duration,
    ) -> BoxFuture<'static, Option<R::Reply>> {
        let (link, peer) = (self.link.clone(), Peer::of(&self.view.borrow(), node));
        async move { rpc::call(&*link, peer?, request, timeout).await.ok() }.boxed()
    }
}

impl Heads for Replication {
    fn own(&self, timeout: Duration) -> BoxFuture<'static, Option<Version>> {
        let group = self.group.clone();
        async move { group.head(timeout).await }.boxed()
    }

    fn of(&self, node: NodeId, timeout: Duration) -> BoxFuture<'static, Option<Lease>> {
        self.ask(node, rpc::Head {}, timeout).map(Option::flatten).boxed()
    }

    fn leases(&self, node: NodeId, timeout: Duration) -> BoxFuture<'static, Option<Vec<Lease>>> {
        self.ask(node, rpc::Leases {}, timeout)
    }

    fn pace(&self) -> Pace {
        self.link.pace(None)
    }
}

#[cfg(test)]
mod tests;
