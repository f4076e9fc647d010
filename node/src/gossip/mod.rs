//! The control plane: the swarm, and what the node makes of what it hears.
//!
//! One task owns the swarm and [`Members`](members::Members), and waits for one event at a time: something from
//! the swarm, a greeting, word of the link, an errand carried out, a tick. Decisions are those of
//! `proto::members`; here is only what carries them out. The task waits for nobody: what it needs of the link
//! goes out as an [`Probe`] and comes back as an event.
//!
//! Edges: who is behind a greeting was checked by the link before it comes here; the swarm lets in only who
//! greeted, or whose ticket was seen and checked. Nothing of a stranger is read.
//!
//! | file | what it is for |
//! | --- | --- |
//! | `task` | the task: one event, its handling, the outputs |
//! | `swarm` | what the swarm is made of, and where it listens |
//! | `validation` | which gossip is believed |
//! | `ticket_cache` | tickets, checked once |
//! | `flood` | how fast others may speak |
//! | `seeds` | the peers the operator named |
//! | `peer_manager` | whom to greet and dial, and when |
//! | `probes` | what is asked of the link |
//! | `log_throttle` | logs, in bounds |

mod flood;
mod log_throttle;
mod metrics;
mod peer_manager;
mod probes;
mod seeds;
mod settings;
mod swarm;
mod task;
#[cfg(test)]
mod tests;
mod ticket_cache;
mod validation;

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use starling_proto::{
    Key, NodeId,
    members::{Addresses, Health, Load, View},
    purge::Versions,
    ticket::{Ticket, TicketError},
    traffic::{FailoverTarget, RouteStatus},
    wire,
};
use tokio::sync::{mpsc, oneshot, watch};

use self::metrics::Counters;
pub use self::{settings::Settings, task::Task};
use crate::identity::Identity;

/// Nodes that are looked for at a time because something waits for them.
const MISSED_MAX: usize = 64;

/// What the node says of itself, asked for at every heartbeat.
#[derive(Clone, Debug, Default)]
pub struct Local {
    /// Its load.
    pub load: Load,
    /// Its health.
    pub health: Health,
    /// How far it has applied each log.
    pub versions: Versions,
    /// What its clients ask for most.
    pub hot: Vec<Key>,
    /// How its routes stand.
    pub routes: RouteStatus,
    /// Where clients of the PoP go when it sheds them.
    pub failover_pops: Vec<FailoverTarget>,
}

/// What gossip needs of the link, carried out by who wires the two.
pub enum Probe {
    /// Greet whoever is at this address.
    Greet {
        /// Where.
        address: SocketAddr,
        /// Who should be there.
        expected: Option<NodeId>,
        /// What it said, or why there was no greeting.
        reply: oneshot::Sender<Result<VerifiedHello, String>>,
    },
    /// Ask a node whether it is there, by itself or through another.
    Ping {
        /// The node in question.
        target: NodeId,
        /// Whom to ask about it; itself when none.
        via: Option<(NodeId, Addresses)>,
        /// Where the node in question is.
        addresses: Addresses,
        /// Whether it answered, and how long that took. Dropped when nobody was asked.
        reply: oneshot::Sender<Option<Duration>>,
    },
}

/// A checked greeting.
#[derive(Clone, Debug)]
pub struct VerifiedHello {
    /// Who greeted.
    pub from: NodeId,
    /// What it said.
    pub hello: wire::Hello,
}

/// What the link learnt about a peer, in a word.
#[derive(Clone, Copy, Debug)]
pub struct LinkUpdate {
    /// The peer.
    pub peer: NodeId,
    /// The time until it took a question on; none when it failed.
    pub took: Option<Duration>,
}

/// Everything that crosses between gossip and the rest of the node.
pub struct Channels {
    /// Greetings that came in.
    pub greetings: mpsc::Receiver<VerifiedHello>,
    /// What the link learns about peers.
    pub link_news: mpsc::Receiver<LinkUpdate>,
    /// What gossip needs of the link.
    pub probes: mpsc::Sender<Probe>,
    /// What this node says when it greets; kept up to date here.
    pub hello: watch::Sender<Arc<wire::Hello>>,
}

/// Reads this node's load and health for a heartbeat.
pub type ReadLocal = Arc<dyn Fn() -> Local + Send + Sync>;

/// The gossip of this node; a cheap handle.
#[derive(Clone)]
pub struct Gossip {
    view: watch::Receiver<Arc<View>>,
    counts: Arc<Counters>,
    listening: SocketAddr,
    heartbeat_now: Arc<AtomicBool>,
    missed: Arc<Mutex<BTreeSet<NodeId>>>,
    renewed: Arc<Mutex<Option<Ticket>>>,
}

/// Why gossip cannot start.
#[derive(Debug, thiserror::Error)]
pub enum GossipError {
    /// The swarm cannot listen.
    #[error("the node cannot listen for the mesh on {address}: {detail}")]
    Listen {
        /// Where.
        address: SocketAddr,
        /// Why.
        detail: String,
    },
    /// No node would let this one in.
    #[error("this node's own ticket is invalid: {0}")]
    Ticket(#[from] TicketError),
    /// The swarm cannot be made.
    #[error("the libp2p swarm cannot start: {0}")]
    Swarm(String),
}

impl Gossip {
    /// Binds the port, which needs a runtime. The node joins the mesh when the returned task runs.
    pub fn bind(
        settings: Settings,
        identity: Arc<Identity>,
        wires: Channels,
    ) -> Result<(Self, Task), GossipError> {
        let (task, view) = Task::new(settings, identity, wires)?;
        let (counts, listening, heartbeat_now) = (task.counts(), task.listening(), task.heartbeat_now());
        let (missed, renewed) = (task.missed(), task.renewed());
        let gossip = Self { view, counts, listening, heartbeat_now, missed, renewed };
        Ok((gossip, task))
    }

    /// The next heartbeat is due at once: what the node says of itself is something that others act on.
    pub fn heartbeat_now(&self) {
        self.heartbeat_now.store(true, Relaxed);
    }

    /// Shows this ticket from now on; one of the same node and place, that was checked.
    pub fn renew_ticket(&self, ticket: Ticket) {
        *self.renewed.lock() = Some(ticket);
    }

    /// Something waits for these nodes: whether they are there is found out, if nobody tells of them. To be called
    /// again while it waits.
    pub fn seek(&self, nodes: &[NodeId]) {
        let mut missed = self.missed.lock();
        let room = MISSED_MAX.saturating_sub(missed.len());
        missed.extend(nodes.iter().take(room));
    }

    /// The mesh as it is seen from here, whenever that changes.
    pub fn view(&self) -> watch::Receiver<Arc<View>> {
        self.view.clone()
    }

    /// Where the swarm listens (UDP).
    pub fn listening(&self) -> SocketAddr {
        self.listening
    }
}
