//! What an operator may say of the node's routes.

use std::time::Duration;

use starling_proto::traffic::{self, FailoverTarget, Limits, Override};

use super::{WithoutAddress, bgp, bird, exabgp, sidecar};

/// The routes of a node, and the doors by which they leave it.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Prefixes, levels, bounds and steps; and where DNS sends clients.
    pub routes: traffic::Settings,
    /// Set by hand, on top of what load makes of it.
    pub overrides: Vec<Override>,
    /// Who takes over clients that are shed; when empty the nearest PoPs do.
    pub failover_pops: Vec<FailoverTarget>,
    /// What becomes of a prefix of which this machine has no address.
    pub without_address: WithoutAddress,
    /// How long the node waits at its end until its traffic is gone; none: as long as it may take.
    pub stop_limit: Option<Duration>,
    /// The BGP speaker in the node.
    pub bgp: Option<bgp::Settings>,
    /// For `starling routes --bird`.
    pub bird: Option<bird::Settings>,
    /// For `starling routes --exabgp`.
    pub exabgp: Option<exabgp::Settings>,
    /// For both of these.
    pub ask: sidecar::Settings,
}

/// Who is told the routes by a process beside the node.
#[derive(Clone, Debug)]
pub enum Sidecar {
    /// BIRD, by a file.
    Bird(bird::Settings),
    /// ExaBGP, by commands.
    ExaBgp(exabgp::Settings),
}

/// What the node bears.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// In the unit that all PoPs share.
    pub units: u64,
    /// What counts as full.
    pub limits: Limits,
}

/// The capacity of one core, where nothing else is said.
const UNITS_PER_CORE: u64 = 1_000;

impl Default for Capacity {
    /// By the cores; 10,000 requests under way, 20 ms of queueing, 10 Gbit/s.
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64);
        Self {
            units: UNITS_PER_CORE * cores,
            limits: Limits { in_flight: 10_000, queue_us: 20_000, bytes_per_s: 1_250_000_000 },
        }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            routes: traffic::Settings::new(Vec::new()),
            overrides: Vec::new(),
            failover_pops: Vec::new(),
            without_address: WithoutAddress::Auto,
            stop_limit: None,
            bgp: None,
            bird: None,
            exabgp: None,
            ask: sidecar::Settings::default(),
        }
    }
}
