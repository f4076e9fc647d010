//! Step 2: replicates the logs of all regions to all nodes, by a push at commit and by anti-entropy.
//!
//! [`Replica`] decides where to push and pull. One task feeds it events and executes its decisions. Peers' calls are
//! answered concurrently.
//!
//! ```text
//!   store (applied) ─┐                          ┌─▶ push: send new entries to a node, which relays them
//!   view, leadership ┼─▶ Replica ─▶ decisions ──┤
//!   peers' reports ──┘                          └─▶ anti-entropy: pull missing entries
//! ```
//!
//! Invariants:
//! - Only the store applies entries, in log order. A push that leaves a gap changes nothing, and the sender learns
//!   where to resume.
//! - The roster follows the catalog before the node counts as caught up.
//! - A push is relayed once, inside the PoP, so it cannot loop.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

use parking_lot::Mutex;
use starling_base::{
    clock::{self, Clock},
    simulation::{InjectedBug, has_bug, hosted},
    trust::Trust,
};
use starling_link::Caller;
use starling_proto::{
    NodeId,
    members::{PopMembers, View},
    pace::{Pace, PacedClock, Timer},
    purge::{Batch, Catalog, Input, Output, Region, Replica, ReplicaSettings, Stamp, Version, Versions},
    ring::ShieldRings,
    roster::Roster,
    wire::{Call, Entered, Reach, Refusal, Reply},
};
use starling_store::Logs;
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::Duration,
};
use tokio_util::sync::CancellationToken;

use super::{Leases, ack_log::AckLog, converge::Convergence, enter::Entering, metrics::Counters};
use crate::{gossip::Gossip, region::GroupStatus};

/// The tick interval of [`Replica`].
const TICK: Duration = Duration::from_millis(250);
/// The limit of messages in one push or anti-entropy round. The next one continues from there.
pub(super) const ROUNDS_MAX: usize = 64;
/// The limit of logs accepted from peers.
const LOGS_MAX: usize = 2_048;
/// The limit of queued position reports. Peers repeat dropped ones.
const REPORTS_MAX: usize = 4_096;
/// A member that starts looks for its peers this long, before it serves what it last knew. Its disk may be an old one.
const SEEK_PEERS: Duration = Duration::from_secs(10);

/// Earlier releases mark a log that they ignore with this position in [`Call::Missing`].
const IGNORED: Version = Version { epoch: u64::MAX, index: u64::MAX };

pub(super) struct Parts {
    pub store: Logs,
    pub link: Arc<dyn Caller>,
    pub gossip: Gossip,
    pub roster: watch::Sender<Arc<Roster>>,
    pub view: watch::Receiver<Arc<View>>,
    pub clock: Clock,
    pub ack_log: AckLog,
    pub leases: Leases,
    pub trust: Trust,
    pub counters: Arc<Counters>,
    /// A node that was configured with peers must reach one before it counts as caught up.
    pub has_peers: bool,
}

/// Pushes and pulls log entries. Clones share their state.
#[derive(Clone)]
pub struct Replicator(pub(super) Arc<Inner>);

pub(super) struct Inner {
    pub parts: Parts,
    pub me: NodeId,
    pub convergence: Convergence,
    own: Region,
    /// Whether the receipts of all regions wait for this run of the node, or it has given up making sure.
    has_entered: AtomicBool,
    was_caught_up: AtomicBool,
    /// When the search for peers began, by [`Clock::up_ms`]. It begins with [`Replicator::run`], since opening a disk can take long.
    seeks_since_ms: AtomicU64,
    replica: Mutex<Replica>,
    /// A late node compares and repeats pushes less often, since both would make it and its peers later still.
    replica_clock: Mutex<PacedClock>,
    report: mpsc::Sender<Input>,
    start: Mutex<Option<Start>>,
}

/// What the task takes when it starts.
struct Start {
    reports: mpsc::Receiver<Input>,
    /// The first roster is that of this catalog.
    catalog: Arc<Catalog>,
}

/// The result of executing a decision.
enum Outcome {
    Push { to: NodeId, region: Region, reached: Option<Vec<Reach>> },
    PopReached { to: NodeId, region: Region, pop: Arc<PopMembers>, at: Version },
    Compare { with: NodeId, level: bool },
    Enter { voter: NodeId, reply: Option<Entered> },
}

impl Replicator {
    pub(super) fn timeout(&self, timer: Timer, peer: NodeId) -> Duration {
        self.0.parts.link.pace(Some(peer)).of(timer)
    }

    pub(super) fn new(parts: Parts) -> Self {
        let me = parts.view.borrow().me;
        let own = Region::new(parts.store.region());
        let (report, reports) = mpsc::channel(REPORTS_MAX);
        let replica = Mutex::new(Replica::new(me, ReplicaSettings::default()));
        let catalog = parts.store.catalog().borrow().clone();
        let roster = Roster::of(&catalog);
        let this = Self(Arc::new(Inner {
            parts,
            me,
            own,
            has_entered: AtomicBool::new(has_bug(InjectedBug::TrustsBeforeEntering)),
            was_caught_up: AtomicBool::new(false),
            seeks_since_ms: AtomicU64::new(u64::MAX),
            replica,
            replica_clock: Mutex::default(),
            report,
            start: Mutex::new(Some(Start { reports, catalog })),
            convergence: Convergence::default(),
        }));
        this.publish_roster(roster);
        this
    }

    fn publish_shields(&self, catalog: &Catalog) {
        let shields = ShieldRings::nodes_in(&self.0.own, catalog).map(|shield| shield.node);
        self.0.parts.link.set_shields(shields.filter(|node| *node != self.0.me).collect());
    }

    fn publish_roster(&self, roster: Roster) {
        let (parts, roster) = (&self.0.parts, Arc::new(roster));
        parts.link.revoke(roster.revoked.iter().copied().filter(|node| *node != self.0.me).collect());
        parts.gossip.expect(Arc::clone(&roster));
        parts.roster.send_replace(roster);
        parts.leases.publish();
    }

    /// Runs pushes and anti-entropy until `stop`. `status` shows whether this node leads its region. Call it once.
    pub(super) async fn run(self, mut status: watch::Receiver<GroupStatus>, stop: CancellationToken) {
        let Some(Start { mut reports, catalog }) = self.0.start.lock().take() else { return };
        let parts = &self.0.parts;
        self.0.seeks_since_ms.store(parts.clock.up_ms(), Relaxed);
        let (mut stamps, mut view) = (parts.store.stamps(), parts.view.clone());
        let (mut catalogs, mut catalog) = (parts.store.catalog(), catalog);
        self.publish_shields(&catalog);
        let mut ticks = clock::ticks(TICK);
        let mut under_way: JoinSet<Outcome> = JoinSet::new();
        let mut entering = Entering::default();
        // These inputs give the initial state.
        let mut inputs = vec![
            Input::View(view.borrow_and_update().clone()),
            Input::Applied(stamps.borrow_and_update().clone()),
            self.leads(&status.borrow_and_update()),
        ];
        loop {
            for input in inputs.drain(..) {
                for decision in self.decide(input) {
                    under_way.spawn(hosted(self.clone().execute(decision)));
                }
            }
            let before = std::mem::replace(&mut catalog, Arc::clone(&catalogs.borrow_and_update()));
            if !Arc::ptr_eq(&catalog, &before) {
                if Roster::differs(&catalog, &before) {
                    let roster = parts.roster.borrow().next(&catalog, &before);
                    self.publish_roster(roster);
                }
                if ShieldRings::differ(&catalog, &before) {
                    self.publish_shields(&catalog);
                }
            }
            if !self.has_entered() {
                self.enter(&mut entering, &mut under_way);
            }
            parts.trust.set_caught_up(self.is_caught_up());
            tokio::select! {
                () = stop.cancelled() => return,
                Ok(()) = stamps.changed() => inputs.push(Input::Applied(stamps.borrow_and_update().clone())),
                Ok(()) = catalogs.changed() => {}
                Ok(()) = view.changed() => inputs.push(Input::View(view.borrow_and_update().clone())),
                Ok(()) = status.changed() => inputs.push(self.leads(&status.borrow_and_update())),
                Some(Ok(outcome)) = under_way.join_next() => inputs.extend(self.inputs_after(outcome, &mut entering)),
                Some(report) = reports.recv() => inputs.push(report),
                _ = ticks.tick() => inputs.push(Input::Tick),
            }
        }
    }

    /// Asks the voters that are due, and notes when this node has entered the receipts.
    fn enter(&self, entering: &mut Entering, under_way: &mut JoinSet<Outcome>) {
        let Parts { store, view, roster, .. } = &self.0.parts;
        let (view, roster) = (Arc::clone(&view.borrow()), Arc::clone(&roster.borrow()));
        // Until the node is level with a peer, its roster may lack voters.
        let is_level = self.0.replica.lock().is_caught_up();
        if (is_level && entering.is_complete(&roster, &view, &store.stamp())) || self.has_sought_peers() {
            self.0.has_entered.store(true, Relaxed);
            return;
        }
        for request in entering.due(&roster, &view) {
            let this = self.clone();
            under_way.spawn(hosted(async move {
                Outcome::Enter { voter: request.voter, reply: this.enter_at(request).await }
            }));
        }
    }

    fn time_seeking(&self) -> Duration {
        Duration::from_millis(self.0.parts.clock.up_ms().saturating_sub(self.0.seeks_since_ms.load(Relaxed)))
    }

    fn has_sought_peers(&self) -> bool {
        self.time_seeking() >= SEEK_PEERS
    }

    /// Whether a node that runs may have had no time to answer this process.
    pub(super) fn awaits_first_contact(&self) -> bool {
        self.time_seeking() < self.0.parts.link.pace(None).of(Timer::FirstContact)
    }

    pub(super) fn has_entered(&self) -> bool {
        self.0.has_entered.load(Relaxed)
    }

    /// Answers pushes, comparisons and requests for the catalog.
    #[starling_base::boxed]
    pub async fn answer(&self, from: NodeId, call: Call) -> Reply {
        match call {
            Call::Push { batch, relay } => Reply::Reached(self.on_push(from, batch, relay).await),
            Call::PushToPop { batch, digest } => self.on_push_to_pop(from, batch, digest).await,
            Call::Missing(there) => {
                self.missing(from, there).await.map_or_else(Reply::Refused, Reply::Batches)
            }
            Call::Compare(there, digest) => match self.missing(from, there.clone()).await {
                Ok(batches) => Reply::Compared(self.comparison(from, &there, digest, batches)),
                Err(refusal) => Reply::Refused(refusal),
            },
            Call::Catalog => self.catalog(None).await,
            Call::CatalogPart(digests) => self.catalog(Some(&digests)).await,
            _ => Reply::Refused(Refusal::NotServed),
        }
    }

    async fn missing(&self, from: NodeId, there: Versions) -> Result<Vec<Batch>, Refusal> {
        // The request also reports the requester's positions.
        let has = there.iter().filter(|(_, at)| *at != IGNORED);
        has.for_each(|(region, at)| self.report_position(from, region, Some(at)));
        if there.covers(&self.0.parts.store.stamp()) {
            return Ok(Vec::new());
        }
        self.0.parts.store.missing(Stamp::new(there)).await.map_err(|error| {
            tracing::error!(%error, "the entries that a peer lacks could not be read");
            Refusal::Failed(error.to_string())
        })
    }

    /// A node's applied position in a log, from its own reports or from gossip.
    pub fn reached(&self, node: &NodeId, region: &Region) -> Option<Version> {
        let said = self.0.replica.lock().reached(region, node);
        said.or_else(|| self.0.parts.view.borrow().members.get(node)?.versions.get(region))
    }

    /// How far a log is applied here.
    pub fn applied(&self, region: &Region) -> Option<Version> {
        self.0.parts.store.stamp().get(region)
    }

    fn leads(&self, status: &GroupStatus) -> Input {
        if let Some(at) = status.committed {
            self.0.parts.ack_log.committed(at, self.0.parts.clock.up_ms());
        }
        Input::Leads((status.leader == Some(self.0.me)).then(|| self.0.own.clone()))
    }

    /// Runs the state machine, and records the acknowledgements in the input.
    fn decide(&self, input: Input) -> Vec<Output> {
        let Parts { clock, ack_log, link, .. } = &self.0.parts;
        let (now_ms, pace) = (clock.up_ms(), link.pace(None));
        let mut replica = self.0.replica.lock();
        // Catching up is no routine, and `SEEK_PEERS` does not grow.
        let pace = if replica.is_caught_up() { pace } else { Pace::default() };
        let paced_ms = self.0.replica_clock.lock().read_ms(now_ms, pace);
        let mut reporters = Vec::new();
        match &input {
            Input::Applied(stamp) => {
                if let Some(at) = stamp.get(&self.0.own) {
                    ack_log.applied_here(at, now_ms);
                }
            }
            Input::PopReached { region, pop, at, .. } if *region == self.0.own => {
                ack_log.pop_reached(pop, *at, now_ms)
            }
            Input::Told { node, region, .. } if *region == self.0.own => reporters.push(*node),
            Input::View(view) => reporters = view.members.changed_since(replica.members()),
            _ => {}
        }
        let decisions = replica.handle(input, paced_ms);
        if !reporters.is_empty() {
            let position = |node| Some((node, replica.reached(&self.0.own, &node)?));
            ack_log.reached(reporters.into_iter().filter_map(position), now_ms);
        }
        decisions
    }

    async fn execute(self, decision: Output) -> Outcome {
        match decision {
            Output::Push { to, region, after, relay } => {
                let reached = self.push(to, &region, after, relay).await;
                Outcome::Push { to, region, reached }
            }
            Output::PushToPop { to, region, after, pop } => {
                match self.push_to_pop(to, &region, after, &pop).await {
                    Ok(at) => Outcome::PopReached { to, region, pop, at },
                    Err(reached) => Outcome::Push { to, region, reached },
                }
            }
            Output::Compare { with } => {
                let level = has_bug(InjectedBug::NobodyCompares) || self.converge(with).await;
                Outcome::Compare { with, level }
            }
        }
    }

    fn inputs_after(&self, outcome: Outcome, entering: &mut Entering) -> Vec<Input> {
        let counters = &self.0.parts.counters;
        match outcome {
            Outcome::Push { to, region, reached } => {
                let count = if reached.is_some() { &counters.pushes } else { &counters.pushes_failed };
                count.increment();
                let answered = reached.is_some();
                let report = |Reach { node, at }| Input::Told { node, region: region.clone(), at };
                let mut inputs: Vec<Input> = reached.into_iter().flatten().map(report).collect();
                inputs.push(Input::Pushed { to, region, answered });
                inputs
            }
            Outcome::PopReached { to, region, pop, at } => {
                counters.pushes.increment();
                vec![Input::PopReached { to, region, pop, at }]
            }
            Outcome::Compare { with, level } => {
                let count = if level { &counters.comparisons } else { &counters.comparisons_failed };
                count.increment();
                vec![Input::Compared { with, level }]
            }
            Outcome::Enter { voter, reply } => {
                entering.record(voter, reply);
                Vec::new()
            }
        }
    }

    pub(super) fn report_position(&self, node: NodeId, region: &Region, at: Option<Version>) {
        self.report(Input::Told { node, region: region.clone(), at });
    }

    /// A full queue drops the report, and gossip or the next call repeats it.
    pub(super) fn report(&self, input: Input) {
        let _ = self.0.report.try_send(input);
    }

    /// Guarantee P4: a node catches up when it starts, and when it meets peers again without a lease. While it reaches
    /// none, it has nothing to catch up with, and the fence alone decides. A starting node first enters the receipts (P19).
    pub fn is_caught_up(&self) -> bool {
        let Parts { view, roster, clock, trust, .. } = &self.0.parts;
        let is_level = self.0.replica.lock().is_caught_up();
        if (is_level && self.has_entered()) || has_bug(InjectedBug::ServesBeforeItCaughtUp) {
            self.0.was_caught_up.store(true, Relaxed);
            return true;
        }
        let is_alone = !view.borrow().has_live_peer();
        // A node that has lost its disk knows no other.
        if is_alone && self.has_sought_peers() && roster.borrow().nodes.keys().any(|id| *id != self.0.me) {
            self.0.was_caught_up.store(true, Relaxed);
        }
        (self.0.was_caught_up.load(Relaxed) && (is_alone || trust.is_fenced(clock.up_ms())))
            || self.is_whole_mesh()
    }

    /// Whether the mesh has no other node, by this one's configuration and roster.
    fn is_whole_mesh(&self) -> bool {
        let Parts { store, view, has_peers, roster, .. } = &self.0.parts;
        let (roster, me, own) = (Arc::clone(&roster.borrow()), self.0.me, &self.0.own);
        let had_peers =
            !(roster.removed.is_empty() && roster.retired.is_empty() && roster.revoked.is_empty());
        let is_alone = view.borrow().members.keys().all(|id| *id == me);
        (!has_peers || had_peers)
            && is_alone
            && roster.nodes.values().all(|node| {
                node.claim.node == me || roster.retired.contains(&Region::new(&node.claim.region))
            })
            && store.stamp().iter().all(|(region, _)| region == own || roster.is_closed(region))
            && roster.voters_of(own) == [me]
    }

    pub(super) fn accepts(&self, region: &Region) -> bool {
        let stamp = self.0.parts.store.stamp();
        stamp.get(region).is_some() || stamp.len() < LOGS_MAX
    }
}
