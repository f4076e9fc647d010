//! The one task of gossip: waits for an event, handles it, carries out the outputs.

mod absent;
pub(super) mod bridges;
mod greetings;
mod heartbeat;
mod leaving;
mod network;
mod news;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use starling_base::{
    clock::{self, Clock},
    identity::Identity,
};
use starling_proto::{
    NodeId, UnixMs,
    members::{self, Input, Members, Notice, Output, Profile, RosterEntry, Status, View},
    pace::Pace,
    roster::Roster,
    wire,
};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::{
    Channels, GossipError, LinkUpdate, Local, Question, ReadLocal, Requests, Settings, VerifiedHello,
    flood::FloodControl,
    log_throttle::LogThrottle,
    metrics::Counters,
    overlay::{Overlay, Topic},
    peer_manager::PeerManager,
    probes::{ProbeResult, Probes},
    seeds::Seeds,
    swarm_overlay::SwarmOverlay,
    ticket_cache::TicketCache,
    validation::MessageValidator,
};

/// The entries that are read of a greeting.
const ROSTER_MAX: usize = 1_000;
/// The entries in this node's greeting. Summaries and news bring the rest of a larger mesh.
const GREETING_NODES_MAX: usize = 64;
const QUESTIONS_MAX: usize = 64;

/// Everything gossip knows; owned by the task.
pub struct Task {
    settings: Settings,
    identity: Arc<Identity>,
    clock: Clock,
    overlay: Box<dyn Overlay>,
    members: Members,
    validator: MessageValidator,
    tickets: TicketCache,
    flood: FloodControl,
    seeds: Seeds,
    peers: PeerManager,
    probes: Probes,
    throttle: LogThrottle,
    counts: Arc<Counters>,
    incoming: Incoming,
    hello: watch::Sender<Arc<wire::Hello>>,
    view: watch::Sender<Arc<View>>,
    /// The roster for greetings.
    roster: Vec<RosterEntry>,
    /// A peer connected since this PoP's roster was last published.
    has_newcomers: bool,
    /// The members or connections changed since neighbours were chosen.
    is_changed: bool,
    /// The overlay has been told not to hear summaries.
    is_following: bool,
    beats: heartbeat::Schedule,
    bridges: bridges::Bridges,
    requests: Arc<Requests>,
    /// The node after which the greetings of absent nodes continue.
    last_absent: NodeId,
}

/// The queues that others fill.
struct Incoming {
    greetings: mpsc::Receiver<VerifiedHello>,
    link_news: mpsc::Receiver<LinkUpdate>,
    questions: (mpsc::Sender<Question>, mpsc::Receiver<Question>),
}

impl Task {
    /// Binds the port. Also returns the watch of the view.
    pub fn new(
        settings: Settings,
        identity: Arc<Identity>,
        wires: Channels,
    ) -> Result<(Self, watch::Receiver<Arc<View>>), GossipError> {
        let overlay = SwarmOverlay::bind(&settings, &identity)?;
        Self::over(overlay, settings, identity, wires)
    }

    pub(super) fn over(
        overlay: Box<dyn Overlay>,
        settings: Settings,
        identity: Arc<Identity>,
        wires: Channels,
    ) -> Result<(Self, watch::Receiver<Arc<View>>), GossipError> {
        let clock = Clock::start();
        let now = clock.now_ms();
        let home = identity.ticket.claim.clone();

        let mut addresses = settings.addresses;
        if addresses.mesh.port() == 0 {
            addresses.mesh.set_port(overlay.listening().port());
        }
        let weight = settings.weight;
        let profile =
            Profile { ticket: identity.ticket.clone(), incarnation: settings.incarnation, addresses, weight };
        let members = Members::new(
            profile,
            members::Settings { remote_connections: settings.connections_target, ..settings.members.clone() },
            now,
        );
        let (view, watched) = watch::channel(Arc::new(members.view(now)));
        let Channels { greetings, link_news, probes, hello } = wires;
        let members_max = settings.members.members_max;
        let mut task = Self {
            validator: MessageValidator { home },
            tickets: TicketCache::new(identity.clone(), members_max),
            flood: FloodControl::new(settings.messages_per_s_max, members_max),
            seeds: Seeds::new(identity.id, &settings.peers),
            peers: PeerManager::new(identity.id, (2 * settings.members.heartbeat_ms).clamp(100, 1_000)),
            probes: Probes::new(probes),
            throttle: LogThrottle::default(),
            counts: Arc::default(),
            incoming: Incoming { greetings, link_news, questions: mpsc::channel(QUESTIONS_MAX) },
            roster: Vec::new(),
            has_newcomers: false,
            is_changed: true,
            is_following: false,
            beats: heartbeat::Schedule::default(),
            bridges: bridges::Bridges::default(),
            requests: Arc::default(),
            last_absent: identity.id,
            settings,
            identity,
            clock,
            overlay,
            members,
            hello,
            view,
        };
        // Verify our own ticket, so that an invalid one fails at startup. An expired one may yet be renewed.
        task.tickets.check(task.members.profile(), task.identity.id, 0)?;
        task.publish_hello();
        Ok((task, watched))
    }

    pub(super) fn requests(&self) -> Arc<Requests> {
        Arc::clone(&self.requests)
    }

    pub(super) fn questions(&self) -> mpsc::Sender<Question> {
        self.incoming.questions.0.clone()
    }

    pub(super) fn counts(&self) -> Arc<Counters> {
        self.counts.clone()
    }

    pub fn listening(&self) -> SocketAddr {
        self.overlay.listening()
    }

    /// Runs until `stop`.
    pub async fn run(mut self, local: ReadLocal, stop: CancellationToken) {
        let mut ticks =
            clock::ticks(Duration::from_millis((self.settings.members.heartbeat_ms / 2).clamp(10, 250)));
        let mut greetings_open = true;
        let mut news_open = true;
        loop {
            tokio::select! {
                () = stop.cancelled() => break,
                event = self.overlay.next() => self.on_overlay(event),
                heard = self.incoming.greetings.recv(), if greetings_open => match heard {
                    Some(heard) => self.on_greeting(heard),
                    None => greetings_open = false,
                },
                news = self.incoming.link_news.recv(), if news_open => match news {
                    Some(news) => self.on_link_update(news),
                    None => news_open = false,
                },
                Some((request, reply)) = self.incoming.questions.1.recv() => {
                    drop(reply.send(self.members.news(&request, self.clock.now_ms())));
                }
                done = self.probes.next() => self.on_done(done),
                _ = ticks.tick() => self.on_tick(&local),
                () = self.requests.urgent.notified() => self.on_tick(&local),
            }
        }
        self.leave().await;
    }

    /// Feeds an input to `Members` and executes its outputs.
    fn feed(&mut self, input: Input) {
        let now = self.clock.now_ms();
        let mut has_changed = false;
        for output in self.members.handle(input, now) {
            match output {
                Output::Changed => has_changed = true,
                Output::AskForNews { node, request } => self.ask_for_news(node, request),
                Output::Probe { target, via } => self.probe(target, via),
                Output::Greet { node, address } => self.greet(node, address),
                Output::Turned { node, from, to } => self.on_turned(node, from, to),
                Output::Forgotten(node) => self.disallow(node),
                Output::Notice(notice) => self.on_notice(&notice, now),
                Output::Silent(nodes) => self.publish(Topic::Watch, &wire::Gossip::Silent(nodes)),
            }
        }
        if has_changed {
            self.is_changed = true;
            self.view.send_replace(Arc::new(self.members.view(now)));
        }
    }

    fn probe(&mut self, target: NodeId, via: Option<NodeId>) {
        let addresses = |node| self.view.borrow().members.get(&node).map(|member| member.profile.addresses);
        let Some(of_target) = addresses(target) else { return };
        let through = match via.map(|via| (via, addresses(via))) {
            None => None,
            Some((via, Some(of_via))) => Some((via, of_via)),
            Some((_, None)) => return,
        };
        if !self.probes.probe(target, of_target, through) {
            self.counts.probes_dropped.add(1);
        }
    }

    /// Logs a member's status change.
    fn on_turned(&mut self, node: NodeId, from: Option<Status>, to: Status) {
        let name = self.tickets.name(node);
        match (from, to) {
            (None, Status::Alive) => info!(node = name, id = %node, "a peer joined the mesh"),
            (_, Status::Alive) => info!(node = name, "a peer is alive again"),
            (_, Status::Suspect) => {
                info!(node = name, "a peer is suspected: it is silent, or unreachable from this node")
            }
            (_, Status::Dead) => warn!(node = name, "a peer is dead: it is silent on every path"),
            (_, Status::Left) => info!(node = name, "a peer left the mesh"),
        }
        if to == Status::Left && self.peers.is_connected(node) {
            self.overlay.disconnect(node);
        }
    }

    fn on_notice(&mut self, notice: &Notice, now: UnixMs) {
        let text = notice.to_string();
        if self.throttle.should_log("notice", &text, "", now) {
            warn!("{text}");
        }
    }

    fn on_link_update(&mut self, LinkUpdate { peer, took }: LinkUpdate) {
        self.feed(match took {
            Some(took) => Input::LinkOk { node: peer, took_us: micros(took) },
            None => Input::LinkFailed { node: peer, refused: false },
        });
    }

    fn on_done(&mut self, done: ProbeResult) {
        match done {
            ProbeResult::Resolved { seed, found } => self.on_resolved(seed, found),
            ProbeResult::Greeted { reason, address, peer_hello } => {
                self.on_greeted(reason, address, peer_hello)
            }
            ProbeResult::NotGreeted(reason) => self.on_not_greeted(reason),
            ProbeResult::Probed { target, via, took } => {
                self.feed(Input::Probed { target, via, took_us: took.map(micros) });
            }
            ProbeResult::News(news) => self.on_news(news),
            ProbeResult::Unsent => {}
        }
    }

    fn on_tick(&mut self, local: &ReadLocal) {
        let now = self.clock.now_ms();
        let roster = self.requests.roster.lock().take();
        if let Some(roster) = roster {
            self.expect(roster);
        }
        self.beat(now, local);
        self.choose_topics();
        let missed = std::mem::take(&mut *self.requests.missed.lock());
        missed.into_iter().for_each(|node| self.feed(Input::Missed(node)));
        if std::mem::take(&mut self.is_changed) {
            let connected = self.peers.all_connected();
            let target = self.settings.connections_target;
            let mut wanted = self.members.greet_candidates(&connected, target);
            wanted.extend(&self.bridges.wanted);
            self.peers.want(&wanted, now);
            // A large mesh changes too often, and leaves this to the chores.
            if !self.view.borrow().is_large() {
                self.renew_greeting(now);
            }
        }
        self.greet_and_dial(now);
    }

    fn pace(&self) -> Pace {
        self.requests.link.get().map_or_default(|link| link.pace(None))
    }

    fn renew_greeting(&mut self, now: UnixMs) {
        self.roster = self.members.roster(GREETING_NODES_MAX, now);
        self.publish_hello();
    }

    fn expect(&mut self, roster: Arc<Roster>) {
        for &node in &roster.revoked {
            if node != self.identity.id && self.tickets.revoke(node) {
                warn!(id = %node, "a node is expelled because its ticket is revoked");
                self.disallow(node);
                self.feed(Input::Expelled(node));
            }
        }
        self.feed(Input::Expected(roster));
    }

    /// Lets `node` in from now on.
    fn allow(&mut self, node: NodeId) {
        let now = self.clock.now_ms();
        if node != self.identity.id && !self.flood.is_banned(node, now) {
            self.overlay.allow(node);
        }
    }

    /// Ends all connections with `node`, and takes no more of it until it greets again.
    fn disallow(&mut self, node: NodeId) {
        self.overlay.disallow(node);
        self.tickets.forget(node);
    }
}

fn micros(duration: Duration) -> u32 {
    u32::try_from(duration.as_micros()).unwrap_or(u32::MAX)
}
