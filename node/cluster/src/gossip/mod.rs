//! The control plane: the libp2p swarm and membership gossip.
//!
//! One task owns the swarm and [`Members`](members::Members), and handles one event at a time. `proto::members`
//! decides, and this module does the I/O. The task never blocks on a peer: it sends a [`Probe`] to the link and gets
//! the result as an event.
//!
//! The link authenticates greetings before they arrive here. The swarm admits only nodes that greeted or whose ticket
//! was verified, and reads nothing from others.
//!
//! | file | what it is for |
//! | --- | --- |
//! | `task` | the task: one event, its handling, the outputs |
//! | `overlay` | what the task needs of its connections |
//! | `swarm`, `swarm_overlay` | libp2p behind that: construction and listener; events |
//! | `validation` | message validation |
//! | `ticket_cache` | tickets, checked once |
//! | `flood` | rate limits and bans |
//! | `seeds` | the peers the operator named |
//! | `peer_manager` | whom to greet and dial, and when |
//! | `probes` | requests to the link |
//! | `log_throttle` | throttling of repeated log messages |

mod flood;
mod log_throttle;
mod metrics;
pub mod overlay;
mod peer_manager;
mod probes;
mod seeds;
mod settings;
mod swarm;
mod swarm_overlay;
mod task;
#[cfg(test)]
mod tests;
mod ticket_cache;
mod validation;

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use starling_base::identity::Identity;
use starling_link::Caller;
use starling_proto::{
    Key, NodeId,
    members::{Addresses, Health, Load, NewsRequest, PopNews, View},
    purge::Versions,
    roster::Roster,
    ticket::{Ticket, TicketError},
    traffic::{FailoverTarget, RouteStatus},
    wire,
};
use tokio::sync::{Notify, mpsc, oneshot, watch};

use self::metrics::Counters;
pub(crate) use self::task::bridges::silent_pops;
pub use self::{settings::Settings, task::Task};

/// The most nodes probed at once on behalf of [`Gossip::seek`].
const MISSED_MAX: usize = 64;

/// The node's own state, sampled at every heartbeat.
#[derive(Clone, Debug, Default)]
pub struct Local {
    pub load: Load,
    pub health: Health,
    /// How far it has applied each log.
    pub versions: Versions,
    /// Its most requested keys.
    pub hot: Vec<Key>,
    pub routes: RouteStatus,
    /// Where clients of the PoP go when it sheds them.
    pub failover_pops: Vec<FailoverTarget>,
}

/// A request from gossip to the link.
pub enum Probe {
    /// Greet whoever is at this address.
    Greet {
        address: SocketAddr,
        /// The node expected at that address.
        expected: Option<NodeId>,
        /// The peer's greeting, or the error. Dropped if no greeting was sent.
        reply: oneshot::Sender<Result<VerifiedHello, String>>,
    },
    /// Ping a node, directly or through another.
    Ping {
        target: NodeId,
        /// The intermediary; `None` for a direct ping.
        via: Option<(NodeId, Addresses)>,
        /// The target's addresses.
        addresses: Addresses,
        /// The round-trip time, or `None` on failure. Dropped if no ping was sent.
        reply: oneshot::Sender<Option<Duration>>,
    },
}

/// A checked greeting.
#[derive(Clone, Debug)]
pub struct VerifiedHello {
    pub from: NodeId,
    pub hello: wire::Hello,
}

/// The outcome of a link request to a peer.
#[derive(Clone, Copy, Debug)]
pub struct LinkUpdate {
    pub peer: NodeId,
    /// The time until the peer accepted the request; `None` on failure.
    pub took: Option<Duration>,
}

/// Everything that crosses between gossip and the rest of the node.
pub struct Channels {
    /// Greetings that came in.
    pub greetings: mpsc::Receiver<VerifiedHello>,
    /// The link's observations of peers.
    pub link_news: mpsc::Receiver<LinkUpdate>,
    /// Requests to the link.
    pub probes: mpsc::Sender<Probe>,
    /// This node's greeting, which gossip keeps current.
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
    dead_after: Duration,
    requests: Arc<Requests>,
    questions: mpsc::Sender<Question>,
}

/// A peer's request for news, and the way back.
type Question = (NewsRequest, oneshot::Sender<Vec<PopNews>>);

/// What the handles leave for the task's next tick.
#[derive(Default)]
struct Requests {
    heartbeat_now: AtomicBool,
    /// Nodes that a caller is waiting for.
    missed: Mutex<BTreeSet<NodeId>>,
    /// A ticket to replace the current one.
    renewed: Mutex<Option<Ticket>>,
    /// An address to replace the current one.
    advertised: Mutex<Option<std::net::IpAddr>>,
    roster: Mutex<Option<Arc<Roster>>>,
    /// Carries the requests for news, and knows the node's pace.
    link: OnceLock<Arc<dyn Caller>>,
    /// Wakes the task for a request that should not wait for its next tick.
    urgent: Notify,
}

/// Why gossip cannot start.
#[derive(Debug, thiserror::Error)]
pub enum GossipError {
    /// The swarm cannot listen.
    #[error("the node cannot listen for the mesh on {address}: {detail}")]
    Listen { address: SocketAddr, detail: String },
    /// This node's own ticket is invalid.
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
        Self::over(swarm_overlay::SwarmOverlay::bind(&settings, &identity)?, settings, identity, wires)
    }

    #[doc(hidden)]
    pub fn over(
        overlay: Box<dyn overlay::Overlay>,
        settings: Settings,
        identity: Arc<Identity>,
        wires: Channels,
    ) -> Result<(Self, Task), GossipError> {
        let dead_after = Duration::from_millis(settings.members.missed_dead_after_ms());
        let (task, view) = Task::over(overlay, settings, identity, wires)?;
        let gossip = Self {
            view,
            counts: task.counts(),
            listening: task.listening(),
            dead_after,
            requests: task.requests(),
            questions: task.questions(),
        };
        Ok((gossip, task))
    }

    /// The silence after which a node that is [sought](Self::seek) counts as dead, in whichever PoP.
    pub(crate) fn dead_after(&self) -> Duration {
        self.dead_after
    }

    /// Sends the next heartbeat immediately, for changes that other nodes act on.
    pub fn heartbeat_now(&self) {
        self.requests.heartbeat_now.store(true, Relaxed);
        self.requests.urgent.notify_one();
    }

    /// Switches to a renewed ticket, which must be verified and name the same node and PoP.
    pub fn renew_ticket(&self, ticket: Ticket) {
        *self.requests.renewed.lock() = Some(ticket);
    }

    /// Changes the address at which others are to reach this node.
    pub fn advertise(&self, address: std::net::IpAddr) {
        *self.requests.advertised.lock() = Some(address);
    }

    /// Sets the nodes that are expected, and those that are revoked.
    pub fn expect(&self, roster: Arc<Roster>) {
        // In a large mesh, each node that joins would cost every other a view.
        let is_urgent = !self.view.borrow().is_large();
        *self.requests.roster.lock() = Some(roster);
        if is_urgent {
            self.requests.urgent.notify_one();
        }
    }

    /// Lets gossip ask delegates for news. The first link stays.
    pub(crate) fn call_over(&self, link: Arc<dyn Caller>) {
        self.requests.link.get_or_init(|| link);
    }

    /// Answers a peer's request for news. It is `None` once gossip has stopped.
    pub(crate) async fn news(&self, request: NewsRequest) -> Option<Vec<PopNews>> {
        let (reply, replied) = oneshot::channel();
        self.questions.send((request, reply)).await.ok()?;
        replied.await.ok()
    }

    /// Whether any gossip connection is open.
    pub fn is_connected(&self) -> bool {
        self.counts.connections.get() > 0
    }

    /// Probes these nodes if there is no recent news of them. Call it repeatedly while waiting for them.
    pub fn seek(&self, nodes: &[NodeId]) {
        let mut missed = self.requests.missed.lock();
        let room = MISSED_MAX.saturating_sub(missed.len());
        missed.extend(nodes.iter().take(room));
    }

    /// Subscribes to this node's view of the mesh.
    pub fn view(&self) -> watch::Receiver<Arc<View>> {
        self.view.clone()
    }

    /// Where the swarm listens (UDP).
    pub fn listening(&self) -> SocketAddr {
        self.listening
    }
}
