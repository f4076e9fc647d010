//! The machines of a run, and its history. A run has a process to itself, so nothing is ever freed.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering::Relaxed},
};

use libp2p_identity::Keypair;
use parking_lot::Mutex;
use starling_base::simulation::{InjectedBug, RareBranch};
use starling_proto::members::Load;
use starling_testbed::chaos::history::{Event, Fact, Micros};
use tokio::time::Instant;

use crate::{
    disk::Disk,
    edge::Origin,
    network::Network,
    node::Node,
    plan::{Plan, Site},
    process::Process,
    replay::ReplayedPop,
    story,
};

/// The machine with number 0 has this port.
const FIRST_PORT: u16 = 7_000;

pub struct World {
    pub plan: Plan,
    pub bug: Option<InjectedBug>,
    pub started: Instant,
    pub machines: Vec<Machine>,
    pub replayed: Vec<ReplayedPop>,
    pub network: Network,
    pub origin: Origin,
    /// What every node reports as its load.
    pub load: Mutex<Load>,
    pub history: Mutex<Vec<Event>>,
    pub reached: Mutex<BTreeSet<RareBranch>>,
    /// Whether a disk has lost data so far, or an operator has given up a region.
    pub may_have_lost_entries: AtomicBool,
    /// The first time that a leader declared entries lost without that.
    pub false_loss: Mutex<Option<String>>,
    last_us: AtomicU64,
}

/// What outlasts a node's process.
pub struct Machine {
    pub key: Mutex<Keypair>,
    pub disk: Disk,
    pub clock_off_ms: AtomicI64,
    /// Its node gets one core, divided by this.
    pub core_sharers: AtomicU32,
    pub process: Mutex<Option<&'static Process>>,
}

impl World {
    pub fn new(plan: Plan, bug: Option<InjectedBug>) -> &'static Self {
        let machine = |_| Machine {
            key: Mutex::new(new_key()),
            disk: Disk { sync_ms: plan.geography.sync_ms, ..Disk::default() },
            clock_off_ms: 0.into(),
            core_sharers: plan.geography.core_sharers().into(),
            process: Mutex::default(),
        };
        let replayed = |(number, size): (usize, &usize)| {
            ReplayedPop::new(number, plan.sites.len() + number * size, *size)
        };
        Box::leak(Box::new(Self {
            bug,
            started: Instant::now(),
            machines: plan.sites.iter().map(machine).collect(),
            replayed: plan.replayed.iter().enumerate().map(replayed).collect(),
            network: Network::new(&plan),
            origin: Origin::default(),
            load: Mutex::default(),
            history: Mutex::default(),
            reached: Mutex::default(),
            may_have_lost_entries: false.into(),
            false_loss: Mutex::default(),
            last_us: 0.into(),
            plan,
        }))
    }

    /// Each call gives a later time, since the checker orders events by it.
    pub fn now_us(&self) -> Micros {
        let now_us = (self.started.elapsed().as_micros() as Micros).max(self.last_us.load(Relaxed) + 1);
        self.last_us.store(now_us, Relaxed);
        now_us
    }

    pub fn record(&self, event: Event) {
        story::tell(&event);
        self.history.lock().push(event);
    }

    pub fn observe(&self, site: &Site, fact: Fact) {
        self.may_have_lost_entries.fetch_or(matches!(fact, Fact::GivesUpRegion), Relaxed);
        self.record(Event::Observed { node: site.name.clone(), at_us: self.now_us(), fact });
    }

    pub fn process(&self, number: usize) -> Option<&'static Process> {
        *self.machines[number].process.lock()
    }

    /// Whether a fault gives this machine less of a core than the others have.
    pub fn is_starved(&self, number: usize) -> bool {
        self.machines[number].core_sharers.load(Relaxed) != self.plan.geography.core_sharers()
    }

    /// The replayed PoP that has the address with this number.
    pub fn replayed_at(&self, number: usize) -> Option<&ReplayedPop> {
        self.replayed.get(number.checked_sub(self.machines.len())? / self.plan.replayed.first()?)
    }

    /// The node on this machine, once it listens.
    pub fn node(&self, number: usize) -> Option<&'static Node> {
        self.process(number)?.node.get()
    }

    pub fn nodes(&self) -> impl Iterator<Item = &'static Node> {
        (0..self.machines.len()).filter_map(|number| self.node(number))
    }
}

pub fn new_key() -> Keypair {
    Keypair::ed25519_from_bytes(rand::random::<[u8; 32]>()).expect("any 32 bytes are a key")
}

/// No socket is ever opened. An open mesh admits only addresses of loopback.
pub fn address_of(number: usize) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], FIRST_PORT + number as u16))
}

pub fn number_at(address: SocketAddr) -> usize {
    (address.port() - FIRST_PORT).into()
}
