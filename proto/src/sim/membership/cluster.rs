//! A simulated cluster, and measurements on it.

use std::rc::Rc;

use super::{Directory, Peer, PeerSettings};
use crate::{
    members::Status,
    sim::{Distribution, Micros, Network, Node, Rng, Settings, Sim, World},
};

/// One second of simulated time.
pub const SECOND: Micros = 1_000_000;

/// The cluster's size and its nodes' behaviour.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSettings {
    pub nodes: u32,
    /// Nodes of one PoP.
    pub pop_size: u32,
    /// Regions, over which the PoPs are spread.
    pub regions: u8,
    /// Only this many PoPs store other PoPs' summaries. The rest just relay them.
    ///
    /// All messages are still delivered. This saves work, since views of remote PoPs are alike anyway.
    pub pops_that_listen: u16,
    pub sim: Settings,
    pub peer: PeerSettings,
}

impl Default for ClusterSettings {
    fn default() -> Self {
        Self {
            nodes: 200,
            pop_size: 20,
            regions: 5,
            pops_that_listen: u16::MAX,
            sim: Settings::default(),
            peer: PeerSettings::default(),
        }
    }
}

/// False positives of the failure detector.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Errors {
    /// How often a node declared a healthy one of its PoP dead.
    pub dead: usize,
    /// How often it suspected one, and so passed it over.
    pub suspected: usize,
}

/// A simulated mesh of [`Peer`]s.
pub struct SimCluster {
    /// Faults injected directly here, bypassing the cluster's methods, count as network faults.
    pub sim: Sim<Peer>,
    directory: Rc<Directory>,
    listening: Rc<PeerSettings>,
    deaf: Rc<PeerSettings>,
    pops_that_listen: u16,
    /// When nodes were not healthy: from when, until when.
    ill: Vec<(Node, Micros, Micros)>,
    seed: u64,
}

impl SimCluster {
    /// Creates a cluster with no running nodes.
    pub fn new(seed: u64, settings: &ClusterSettings) -> Self {
        let world = World::new(settings.nodes, settings.pop_size, settings.regions);
        let mut directory = Directory::new(world.clone(), &mut Rng::new(!seed));
        let mut sim = Sim::new(seed, world.clone(), settings.sim.clone());
        directory.pop_topics = (0..world.pops()).map(|pop| sim.topic(&world.pop(pop))).collect();
        let everybody: Vec<Node> = (0..settings.nodes).collect();
        directory.world_topic = sim.topic(&everybody);
        Self {
            sim,
            directory: Rc::new(directory),
            listening: Rc::new(settings.peer.clone()),
            deaf: Rc::new(PeerSettings { hears_world: false, ..settings.peer.clone() }),
            pops_that_listen: settings.pops_that_listen,
            ill: Vec::new(),
            seed,
        }
    }

    /// Creates a converged cluster of all nodes except `but`.
    pub fn settled(seed: u64, settings: &ClusterSettings, but: &[Node]) -> Self {
        let mut cluster = Self::new(seed, settings);
        let nodes: Vec<Node> = (0..settings.nodes).filter(|node| !but.contains(node)).collect();
        // Spread the starts over a second.
        let pause = SECOND / Micros::from(settings.nodes.max(1));
        for node in nodes {
            cluster.start(node);
            cluster.sim.run_for(pause);
        }
        cluster.sim.run_for(5 * SECOND);
        cluster
    }

    /// Starts or restarts a node, seeded with one running node, from its own PoP if possible.
    pub fn start(&mut self, node: Node) {
        let site = self.world().sites()[node as usize];
        let runs = |other: &Node| *other != node && self.sim.is_up(*other);
        let neighbour = self.world().pop(site.pop).into_iter().find(runs);
        let seed = neighbour.or_else(|| (0..self.world().sites().len() as Node).find(runs));
        let settings = if site.pop < self.pops_that_listen { &self.listening } else { &self.deaf };
        let peer = Peer::new(node, self.directory.clone(), settings.clone(), seed, self.sim.now());
        self.recovers(node);
        self.sim.start(node, peer);
    }

    /// kill -9.
    pub fn kill(&mut self, node: Node) {
        self.falls_ill(node);
        self.sim.crash(node);
    }

    /// The host loses power.
    pub fn unplug(&mut self, node: Node) {
        self.falls_ill(node);
        self.sim.go_dark(node);
    }

    /// SIGSTOP.
    pub fn pause(&mut self, node: Node) {
        self.falls_ill(node);
        self.sim.pause(node);
    }

    /// SIGCONT.
    pub fn resume(&mut self, node: Node) {
        self.recovers(node);
        self.sim.resume(node);
    }

    /// SIGTERM: the node announces its departure and exits 100 ms later.
    pub fn stop(&mut self, node: Node) {
        self.falls_ill(node);
        self.sim.act(node, |peer, _, out| peer.leave(out));
        self.sim.run_for(SECOND / 10);
        self.sim.crash(node);
    }

    /// Advances the simulation by `seconds`.
    pub fn run(&mut self, seconds: u64) {
        self.sim.run_for(seconds * SECOND);
    }

    pub fn world(&self) -> &World {
        self.directory.world()
    }

    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    pub fn network(&mut self) -> &mut Network {
        self.sim.network_mut()
    }

    /// Nodes that run.
    pub fn up(&self) -> Vec<Node> {
        self.world().nodes(|_| true).into_iter().filter(|node| self.sim.is_up(*node)).collect()
    }

    /// The running nodes of a node's PoP, but for itself.
    pub fn neighbours(&self, node: Node) -> Vec<Node> {
        let pop = self.world().pop(self.world().sites()[node as usize].pop);
        pop.into_iter().filter(|other| *other != node && self.sim.is_up(*other)).collect()
    }

    /// How one node sees another of its PoP.
    pub fn status(&self, by: Node, of: Node) -> Option<Status> {
        self.sim.machine(by)?.members().status(&self.directory.id(of))
    }

    /// Returns how long after `since` each running neighbour first saw this status or worse; `None` if it never did.
    pub fn times_to(&self, status: Status, of: Node, since: Micros) -> Vec<Option<Micros>> {
        let first = |by: &Node| {
            let turns = self.sim.machine(*by)?.turns();
            let turn = turns.iter().find(|turn| turn.at >= since && turn.about == of && turn.to >= status)?;
            Some(turn.at - since)
        };
        self.neighbours(of).iter().map(first).collect()
    }

    /// Counts false positives between healthy nodes after `since`.
    pub fn errors(&self, since: Micros) -> Errors {
        let mut errors = Errors::default();
        for by in self.up() {
            let turns = self.sim.machine(by).map_or(&[][..], Peer::turns);
            for turn in turns.iter().filter(|turn| turn.at >= since) {
                if self.was_healthy(turn.about, turn.at) && self.was_healthy(by, turn.at) {
                    errors.dead += usize::from(turn.to == Status::Dead);
                    errors.suspected += usize::from(turn.to == Status::Suspect);
                }
            }
        }
        errors
    }

    /// Whether this node's view is the truth: everybody who runs is alive, and nobody else is.
    pub fn sees_the_truth(&self, by: Node) -> bool {
        let Some(peer) = self.sim.machine(by) else { return false };
        let view = peer.members().view(Directory::unix_ms(self.sim.now()));
        (0..self.world().sites().len() as Node).all(|node| {
            let member = view.members.get(&self.directory.id(node));
            let is_alive = member.is_some_and(|member| member.status == Status::Alive);
            is_alive == self.sim.is_up(node)
        })
    }

    /// Whether this node's view of its PoP is the truth.
    pub fn sees_its_pop(&self, by: Node) -> bool {
        let others = self.world().pop(self.world().sites()[by as usize].pop);
        let mut others = others.into_iter().filter(|other| *other != by);
        others.all(|of| (self.status(by, of) == Some(Status::Alive)) == self.sim.is_up(of))
    }

    /// Whether this node has heard of another, wherever it stands.
    pub fn knows(&self, by: Node, of: Node) -> bool {
        let ticket = &self.directory.profile(of, 0).ticket;
        self.sim.machine(by).is_some_and(|peer| peer.members().knows_ticket(ticket))
    }

    /// Runs in steps until it holds; how long that took, or none if it did not within so many seconds.
    pub fn time_until(
        &mut self,
        step: Micros,
        seconds: u64,
        holds: impl Fn(&Self) -> bool,
    ) -> Option<Micros> {
        let begin = self.sim.now();
        while !holds(self) {
            if self.sim.now() - begin >= seconds * SECOND {
                return None;
            }
            self.sim.run_for(step);
        }
        Some(self.sim.now() - begin)
    }

    fn falls_ill(&mut self, node: Node) {
        self.ill.push((node, self.sim.now(), Micros::MAX));
    }

    fn recovers(&mut self, node: Node) {
        let now = self.sim.now();
        let open = self.ill.iter_mut().filter(|(one, _, until)| *one == node && *until == Micros::MAX);
        open.for_each(|(_, _, until)| *until = now + GRACE);
    }

    fn was_healthy(&self, node: Node, at: Micros) -> bool {
        !self.ill.iter().any(|(one, from, until)| *one == node && (*from..*until).contains(&at))
    }
}

/// Status changes this soon after a node's return may still stem from its outage.
const GRACE: Micros = 3 * SECOND;

/// Returns the distribution of the times present, and the number missing.
pub fn spread_ms(times: &[Option<Micros>]) -> (Distribution, usize) {
    let came: Vec<u64> = times.iter().flatten().map(|time| time / 1_000).collect();
    let missing = times.len() - came.len();
    (Distribution::of(came), missing)
}

impl std::fmt::Debug for SimCluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SimCluster")
            .field("seed", &self.seed)
            .field("now", &self.sim.now())
            .finish_non_exhaustive()
    }
}
