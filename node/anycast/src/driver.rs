//! The task that owns the traffic policy. It reads the mesh view and publishes decisions to the announcers and
//! neighbours.
//!
//! ```text
//!   view of the mesh ─┐             ┌─▶ adverts ─▶ bgp; bird and exabgp by way of /v1/routes
//!   own clients ──────┼─▶ decide ───┼─▶ weights ─▶ dns
//!   the operator ─────┘             └─▶ status ──▶ the next heartbeat; /v1/routes
//! ```
//!
//! It decides when the view changes and at least once a second. Each decision has a timestamp, so readers can detect a
//! stalled driver.

mod rate;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use starling_base::clock::Clock;
use starling_proto::{
    NodeId,
    members::{Member, Status, View},
    purge::Catalog,
    traffic::{
        Advert, Decision, Drain, DrainStep, FailoverTarget, Fitness, Inputs, Intents, NodeReport, PopDrain,
        PopName, TrafficPolicy, Weights, failover_pops_by_rtt,
    },
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{MissedTickBehavior, interval},
};
use tokio_util::sync::CancellationToken;

use self::rate::Rate;
use super::{
    Settings, blackhole, dns,
    local_address::{LocalAddresses, PrefixAction},
    rpki,
};

/// The longest interval between decisions.
const TICK: Duration = Duration::from_secs(1);
/// Older decisions are not reported as current.
const STALE_MS: u64 = 5_000;
/// The capacity of the command queue.
const ASKS_MAX: usize = 64;
/// The number of failover PoPs if none are configured.
const FAILOVER_POPS: usize = 4;

/// The driver's dependencies.
pub struct Parts {
    pub me: NodeId,
    pub pop: PopName,
    pub settings: Settings,
    /// The mesh as it is now; a node that stands alone sees itself.
    pub view: Arc<dyn Fn() -> Arc<View> + Send + Sync>,
    /// Changes of the view; none when the node stands alone.
    pub changes: Option<watch::Receiver<Arc<View>>>,
    /// This node's client traffic.
    pub clients: Arc<dyn Fn() -> Clients + Send + Sync>,
    /// Whether the node has warmed up enough to announce, or has timed out waiting.
    pub is_met: Arc<dyn Fn() -> bool + Send + Sync>,
    /// Whether a router has any of the routes, as far as the node can tell.
    pub is_told: Arc<dyn Fn() -> bool + Send + Sync>,
    pub clock: Clock,
    pub adverts: watch::Sender<Arc<Vec<Advert>>>,
    pub weights: watch::Sender<Arc<Weights>>,
    /// It holds the blackholes.
    pub catalog: watch::Receiver<Arc<Catalog>>,
}

/// A node's client request counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Clients {
    /// Requests since its start.
    pub requests: u64,
    /// Requests in flight.
    pub in_flight: u64,
}

/// The latest decision, for operators and neighbours.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// The decision time, on the node's monotonic clock.
    pub decided_up_ms: u64,
    pub decision: Decision,
    /// Whether any prefix is announced and, as far as the node can tell, a router knows it.
    pub is_told: bool,
    /// Requests of this node's clients in the last second.
    pub requests_per_s: u64,
    /// The operator's drain request for the PoP.
    pub drain_pop: PopDrain,
    /// The operator's drain request for this node.
    pub drain_node: Option<Drain>,
    /// The PoPs that take over this PoP's clients.
    pub failover_pops: Vec<FailoverTarget>,
    /// The node is about to end, and announces nothing.
    pub is_leaving: bool,
    /// Prefixes that may be unserved, with remedies.
    pub problems: Vec<String>,
    pub rpki: Option<rpki::Report>,
}

/// The target of a drain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrainScope {
    Node,
    /// The node's whole PoP.
    Pop,
}

enum Command {
    Withdraw { withdrawn: crate::Withdrawn, reply: oneshot::Sender<Arc<Snapshot>> },
    Drain { what: DrainScope, wanted: Option<Drain>, reply: oneshot::Sender<Arc<Snapshot>> },
    Leave { reply: oneshot::Sender<Arc<Snapshot>> },
    Renew { settings: Box<Settings>, reply: oneshot::Sender<Arc<Snapshot>> },
}

/// The driver's handle.
#[derive(Clone)]
pub struct Routes {
    asks: mpsc::Sender<Command>,
    news: watch::Receiver<Arc<Snapshot>>,
    clock: Clock,
}

/// The driver's ends of the channels of [`Routes`].
pub struct Mailbox(mpsc::Receiver<Command>, watch::Sender<Arc<Snapshot>>);

impl Routes {
    /// The handle exists before its driver, because the node's health includes its routes and the driver reads that health.
    pub fn channel(clock: Clock) -> (Self, Mailbox) {
        let (requests, decisions) = (mpsc::channel(ASKS_MAX), watch::channel(Arc::default()));
        (Self { asks: requests.0, news: decisions.1, clock }, Mailbox(requests.1, decisions.0))
    }

    /// Returns the latest decision, or `None` if it is stale.
    pub fn now(&self) -> Option<Arc<Snapshot>> {
        let news = Arc::clone(&self.news.borrow());
        let age_ms = self.clock.up_ms().saturating_sub(news.decided_up_ms);
        (news.decided_up_ms > 0 && age_ms < STALE_MS).then_some(news)
    }

    /// Subscribes to decisions.
    pub fn news(&self) -> watch::Receiver<Arc<Snapshot>> {
        self.news.clone()
    }

    /// Starts or ends a drain. Returns the resulting decision, or `None` if the driver has stopped.
    pub async fn drain(&self, what: DrainScope, wanted: Option<Drain>) -> Option<Arc<Snapshot>> {
        self.ask(|reply| Command::Drain { what, wanted, reply }).await
    }

    /// Replaces what this node's DNS leaves out.
    pub async fn withdraw(&self, withdrawn: crate::Withdrawn) -> Option<Arc<Snapshot>> {
        self.ask(|reply| Command::Withdraw { withdrawn, reply }).await
    }

    /// Withdraws all routes permanently. The node keeps serving.
    pub async fn leave(&self) -> Option<Arc<Snapshot>> {
        self.ask(|reply| Command::Leave { reply }).await
    }

    /// Applies new settings without disturbing unchanged routes.
    pub async fn renew(&self, settings: Settings) -> Option<Arc<Snapshot>> {
        self.ask(|reply| Command::Renew { settings: Box::new(settings), reply }).await
    }

    async fn ask(
        &self,
        ask: impl FnOnce(oneshot::Sender<Arc<Snapshot>>) -> Command,
    ) -> Option<Arc<Snapshot>> {
        let (reply, answer) = oneshot::channel();
        self.asks.send(ask(reply)).await.ok()?;
        answer.await.ok()
    }
}

/// The task and its state.
pub struct Driver {
    parts: Parts,
    policy: TrafficPolicy,
    asks: mpsc::Receiver<Command>,
    news: watch::Sender<Arc<Snapshot>>,
    rate: Rate,
    withdrawn: crate::Withdrawn,
    drain_node: Option<Drain>,
    drain_pop: PopDrain,
    is_leaving: bool,
    is_met: bool,
    here: LocalAddresses,
    rpki: Option<rpki::Monitor>,
    names: Option<dns::Names>,
}

impl Driver {
    /// A driver that has not decided yet.
    pub fn new(parts: Parts, Mailbox(asks, news): Mailbox) -> Self {
        let policy = TrafficPolicy::new(parts.me, parts.pop.clone(), parts.settings.routes.clone());
        Self {
            parts,
            policy,
            asks,
            news,
            rate: Rate::default(),
            withdrawn: Default::default(),
            drain_node: None,
            drain_pop: PopDrain::default(),
            is_leaving: false,
            is_met: false,
            here: LocalAddresses::default(),
            rpki: None,
            names: None,
        }
    }

    /// Lets this DNS server find the coordinates of PoPs.
    pub fn locate_with(self, names: dns::Names) -> Self {
        Self { names: Some(names), ..self }
    }

    /// Decides until `stop`.
    #[starling_base::boxed]
    pub async fn run(mut self, stop: CancellationToken) {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut changes = self.parts.changes.take();
        self.here.look(&self.parts.settings.routes.prefixes).await;
        self.renew_rpki();
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                Some(ask) = self.asks.recv() => {
                    if let Command::Renew { settings, .. } = &ask {
                        self.here.look(&settings.routes.prefixes).await;
                    }
                    self.answer(ask);
                }
                is_there = changed(&mut changes) => {
                    if !is_there {
                        changes = None;
                    }
                    self.decide();
                }
                Ok(()) = self.parts.catalog.changed() => drop(self.decide()),
                _ = ticks.tick() => {
                    self.here.look(&self.parts.settings.routes.prefixes).await;
                    self.decide();
                }
            }
        }
    }

    fn answer(&mut self, ask: Command) {
        let reply = match ask {
            Command::Drain { what: DrainScope::Node, wanted, reply } => {
                self.drain_node = wanted;
                reply
            }
            Command::Drain { what: DrainScope::Pop, wanted, reply } => {
                self.drain_pop.set(wanted, self.parts.clock.now_ms());
                reply
            }
            Command::Withdraw { withdrawn, reply } => {
                self.withdrawn = withdrawn;
                reply
            }
            Command::Leave { reply } => {
                self.is_leaving = true;
                reply
            }
            Command::Renew { settings, reply } => {
                self.policy.renew(settings.routes.clone());
                self.parts.settings = *settings;
                self.renew_rpki();
                reply
            }
        };
        // The command takes effect even if the caller is gone.
        let _ = reply.send(self.decide());
    }

    fn renew_rpki(&mut self) {
        let Settings { rpki, routes, .. } = &self.parts.settings;
        rpki::Monitor::renew(&mut self.rpki, rpki.as_ref(), &routes.prefixes);
    }

    fn decide(&mut self) -> Arc<Snapshot> {
        let view = (self.parts.view)();
        let now = self.parts.clock.up_ms().max(1);
        let nodes = nodes(&view);
        for member in nodes.values() {
            self.drain_pop.on_message(member.routes.drain_pop, self.parts.clock.now_ms());
        }
        let reports: BTreeMap<NodeId, NodeReport> =
            nodes.iter().map(|(id, member)| (*id, report(member))).collect();
        let clients = (self.parts.clients)();
        let mut me = view.members.get(&self.parts.me).map(report).unwrap_or_default();
        (me.requests_per_s, me.in_flight) = (self.rate.per_s(clients.requests, now), clients.in_flight);
        let mut pop = view.pops.own.clone();
        pop.wants_drain |= self.drain_pop.wanted.is_some();
        let intents = Intents {
            drain_pop: self.drain_pop.wanted,
            drain_node: self.drain_node,
            manual: self.parts.settings.overrides.clone(),
        };
        self.is_met = self.is_met || (self.parts.is_met)();
        let inputs = Inputs {
            me: &me,
            nodes: &reports,
            pop: &pop,
            pops: &view.pops.others,
            intents: &intents,
            is_met: self.is_met,
        };
        let mut decision = self.policy.decide(&inputs, now);
        let mut weights =
            self.withdrawn.weigh(&self.parts.pop, &inputs, |inputs| self.policy.weights(inputs, now));
        if let Some(names) = &self.names {
            names.locate_pops(&mut weights);
        }
        let (mut problems, rpki) =
            (self.withhold(&mut decision), self.rpki.as_ref().map(rpki::Monitor::report));
        problems.extend(rpki.iter().flat_map(rpki::Report::problems));
        let before = Arc::clone(&self.news.borrow());
        for problem in problems.iter().filter(|problem| !before.problems.contains(problem)) {
            tracing::warn!("{problem}");
        }
        if self.is_leaving {
            withdraw(&mut decision);
        }
        let Parts { settings, pop, clock, .. } = &self.parts;
        let catalog = Arc::clone(&self.parts.catalog.borrow());
        blackhole::add(&mut decision.adverts, &settings.blackhole, &catalog, pop, clock.wall_ms());
        let is_other = |adverts: &mut Arc<Vec<Advert>>| {
            let is_same = |told: &Advert, advert: &Advert| told.is_same_route(advert);
            let is_other = adverts.len() != decision.adverts.len()
                || !adverts.iter().zip(&decision.adverts).all(|(told, advert)| is_same(told, advert));
            if is_other {
                for Advert { prefix, reason, .. } in
                    decision.adverts.iter().filter(|new| !adverts.iter().any(|old| is_same(old, new)))
                {
                    tracing::info!(%prefix, %reason, "a route changed");
                }
                *adverts = Arc::new(decision.adverts.clone());
            }
            is_other
        };
        self.parts.adverts.send_if_modified(is_other);
        self.parts.weights.send_if_modified(|told| {
            let is_other = **told != weights;
            if is_other {
                *told = Arc::new(weights);
            }
            is_other
        });
        let news = Arc::new(Snapshot {
            decided_up_ms: now,
            failover_pops: self.failover_pops(&view),
            is_told: decision.is_announced && (self.parts.is_told)(),
            decision,
            requests_per_s: me.requests_per_s,
            drain_pop: self.drain_pop,
            drain_node: self.drain_node,
            is_leaving: self.is_leaving,
            problems,
            rpki,
        });
        self.news.send_replace(Arc::clone(&news));
        news
    }

    /// Withdraws prefixes that nothing serves. Returns the problems with those and with doubtful ones.
    fn withhold(&self, decision: &mut Decision) -> Vec<String> {
        let mut problems = Vec::new();
        for advert in decision.adverts.iter_mut().filter(|advert| advert.attributes.is_some()) {
            match self.here.evaluate(&advert.prefix, &self.parts.settings) {
                PrefixAction::Announce => {}
                PrefixAction::Doubt(why) => {
                    problems.push(format!("{} is announced, but {why}", advert.prefix))
                }
                PrefixAction::Withhold(why) => {
                    problems.push(format!("{} is not announced: {why}", advert.prefix));
                    (advert.attributes, advert.reason) = (None, format!("withheld: {why}"));
                }
            }
        }
        decision.is_announced = decision.adverts.iter().any(|advert| advert.attributes.is_some());
        problems
    }

    fn failover_pops(&self, view: &View) -> Vec<FailoverTarget> {
        if !self.parts.settings.failover_pops.is_empty() {
            return self.parts.settings.failover_pops.clone();
        }
        let mut rtts: BTreeMap<PopName, u32> = BTreeMap::new();
        for member in view.members.values().filter(|member| member.status == Status::Alive) {
            let Some(rtt_us) = member.rtt_us else { continue };
            let pop = PopName::of(&member.profile.ticket.claim);
            if pop != self.parts.pop {
                rtts.entry(pop).and_modify(|least| *least = rtt_us.min(*least)).or_insert(rtt_us);
            }
        }
        failover_pops_by_rtt(&rtts, FAILOVER_POPS)
    }
}

/// Waits for a new view, and returns false if the sender is gone. Never returns if there is no channel.
async fn changed(changes: &mut Option<watch::Receiver<Arc<View>>>) -> bool {
    match changes {
        Some(views) => views.changed().await.is_ok(),
        None => std::future::pending().await,
    }
}

/// The other nodes of the PoP that are alive.
fn nodes(view: &View) -> BTreeMap<NodeId, &Member> {
    let Some(me) = view.members.get(&view.me) else { return BTreeMap::new() };
    let is_near = |other: &Member| me.profile.ticket.claim.shares_pop(&other.profile.ticket.claim);
    let living = view.members.iter().filter(|(_, member)| member.status == Status::Alive);
    let near = living.filter(|(id, member)| **id != view.me && is_near(member));
    near.map(|(id, member)| (*id, member)).collect()
}

fn report(member: &Member) -> NodeReport {
    NodeReport {
        name: member.profile.name().to_owned(),
        fitness: Fitness::of(&member.health),
        is_announced: member.routes.is_announced,
        wants_drain: member.routes.wants_drain,
        capacity: member.routes.capacity,
        pop_decision: member.routes.pop_decision.clone(),
        notes: member.routes.notes.clone(),
        requests_per_s: u64::from(member.routes.requests_per_s),
        in_flight: u64::from(member.load.in_flight),
    }
}

fn withdraw(decision: &mut Decision) {
    for advert in &mut decision.adverts {
        *advert = Advert {
            prefix: advert.prefix,
            attributes: None,
            reason: "withdrawn: this node is shutting down".to_owned(),
        };
    }
    decision.is_announced = false;
    decision.drain = DrainStep::Withdrawn;
}

#[cfg(test)]
mod tests;
