//! The process beside an origin.
//!
//! 1. While it has no session, it asks the addresses of its token and command line which nodes there are.
//! 2. It holds a session with each of those (`session`). Every node keeps its own list current, and the agent follows their union,
//!    so that both sides of a partition keep their origin.
//! 3. When it is asked to stop, it serves until it can exit without breaking a request (`stop`).

mod session;
mod stop;
mod target;

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use starling_portable::{
    dial::attempts::{connect_tcp, first_success},
    proxy::Proxies,
};
use starling_proto::NodeId;
use tokio::{
    sync::{oneshot, watch},
    task::JoinSet,
    time::sleep,
};
use tokio_rustls::TlsConnector;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::stop::Stop;
pub use self::target::Target;
use crate::{
    registration::Token,
    wire::{
        self, DIAL_TIMEOUT, Greeting, Hello, Instance, LONG_BYTES_MAX, NODES_MAX, Node, PROTOCOL, Tls,
        Welcome,
    },
};

/// The longest pause between attempts on which a site may depend.
const RETRY_MAX: Duration = Duration::from_secs(2);
/// Nodes hold requests while an agent starts, so it asks all its addresses almost at once.
const SEARCH_HEAD_START: Duration = Duration::from_millis(20);

pub struct Options {
    pub token: Token,
    pub target: Target,
    /// Further `HOST:PORT` at which any node may answer.
    pub addresses: Vec<String>,
    pub proxies: Proxies,
    /// The limit on connections to nodes, spare or in use.
    pub connections_max: usize,
}

#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    #[error("the token has been revoked")]
    Revoked,
    #[error(
        "the token has been revoked, or belongs to another mesh: make a new one with `starling connectors create` ({0})"
    )]
    Unknown(String),
    #[error("TLS cannot be set up: {0}")]
    Tls(String),
}

/// Why an address has given no list of nodes.
enum SearchError {
    /// A node answers there, and does not take the token.
    Refused(String),
    Failed(String),
}

struct Agent {
    options: Options,
    instance: Instance,
    client: TlsConnector,
    /// The list of each node that has a session.
    lists: Mutex<BTreeMap<NodeId, Vec<Node>>>,
    /// The union of those lists. It outlasts the last session.
    wanted: watch::Sender<BTreeMap<NodeId, Node>>,
    /// For each node that is being dialled, where to send a connection that has reached it by chance, with its address.
    sought: Mutex<BTreeMap<NodeId, oneshot::Sender<(Tls, String)>>>,
    connections: TaskTracker,
    is_target_down: AtomicBool,
    stop: Stop,
    revoked: CancellationToken,
}

/// Serves until `shutdown`, and then until the requests in progress have finished.
pub async fn run(options: Options, shutdown: BoxFuture<'static, ()>) -> Result<(), AgentError> {
    let (client, _) = starling_portable::peer_tls::mutual_tls(&options.token.keypair(), PROTOCOL)
        .map_err(AgentError::Tls)?;
    let version = env!("CARGO_PKG_VERSION").to_owned();
    let agent = Arc::new(Agent {
        instance: Instance { id: rand::random(), target: options.target.url.clone(), version },
        options,
        client: Arc::new(client).into(),
        lists: Mutex::default(),
        wanted: watch::Sender::default(),
        sought: Mutex::default(),
        connections: TaskTracker::new(),
        is_target_down: AtomicBool::new(false),
        stop: Stop::default(),
        revoked: CancellationToken::new(),
    });
    tracing::info!(connector = agent.name(), to = agent.instance.target, "starting");

    let stopped = async {
        shutdown.await;
        tracing::info!("stopping after the requests in progress; another signal ends them");
        agent.stop.drain().await;
    };
    tokio::select! {
        () = stopped => Ok(()),
        () = agent.revoked.cancelled() => Err(AgentError::Revoked),
        error = agent.search_mesh() => Err(error),
        never = hold_wanted_nodes(&agent) => match never {},
    }
}

async fn hold_wanted_nodes(agent: &Arc<Agent>) -> Infallible {
    let mut wanted = agent.wanted.subscribe();
    let mut held = BTreeSet::new();
    let mut holders = JoinSet::new();
    loop {
        for id in wanted.borrow_and_update().keys() {
            if held.insert(*id) {
                holders.spawn(session::hold(Arc::clone(agent), *id));
            }
        }
        tokio::select! {
            _ = wanted.changed() => {}
            Some(Ok(id)) = holders.join_next() => {
                held.remove(&id);
            }
        }
    }
}

impl Agent {
    fn name(&self) -> String {
        self.options.token.name.clone()
    }

    fn has_session(&self) -> bool {
        !self.lists.lock().is_empty()
    }

    fn wanted_node(&self, id: NodeId) -> Option<Node> {
        self.wanted.borrow().get(&id).cloned()
    }

    /// Notes a node's list, or with `None` the end of its session.
    fn set_list(&self, from: NodeId, nodes: Option<Vec<Node>>) {
        let mut lists = self.lists.lock();
        match nodes {
            Some(nodes) => lists.insert(from, nodes),
            None => lists.remove(&from),
        };
        if !lists.is_empty() {
            self.want(lists.values().flatten());
        }
    }

    fn want<'a>(&self, nodes: impl Iterator<Item = &'a Node>) {
        let distinct: BTreeMap<_, _> = nodes.map(|node| (node.id, node)).collect();
        // The lists differ while the mesh changes.
        let bounded = distinct.into_iter().take(2 * NODES_MAX);
        self.wanted.send_replace(bounded.map(|(id, node)| (id, node.clone())).collect());
    }

    /// Asks the given addresses for the nodes whenever there is no session. It ends only if the token is refused from the start.
    ///
    /// A refusal has no proof. Later it could come from an empty node that is about to be restored, so the agent then goes on.
    async fn search_mesh(&self) -> AgentError {
        let addresses = [&self.options.addresses[..], &self.options.token.addresses].concat();
        let mut was_welcomed = false;
        let mut logged = String::new();
        loop {
            if !self.has_session() {
                let attempts = addresses.iter().map(|address| self.ask_for_nodes(address)).collect();
                match first_success(attempts, SEARCH_HEAD_START).await.map_err(SearchError::merge) {
                    _ if self.has_session() => {}
                    Ok(nodes) => {
                        was_welcomed = true;
                        self.want(nodes.iter());
                    }
                    Err(SearchError::Refused(why)) if !was_welcomed => return AgentError::Unknown(why),
                    Err(SearchError::Refused(why) | SearchError::Failed(why)) if why == logged => {}
                    Err(SearchError::Refused(why)) => {
                        tracing::warn!(
                            why,
                            "the nodes refuse this connector; if its token is revoked, make a new one"
                        );
                        logged = why;
                    }
                    Err(SearchError::Failed(why)) => {
                        tracing::warn!(
                            why,
                            "no node takes this connector; if the nodes have moved, give one with --address"
                        );
                        logged = why;
                    }
                }
            }
            sleep(RETRY_MAX).await;
        }
    }

    async fn ask_for_nodes(&self, address: &str) -> Result<Vec<Node>, SearchError> {
        let failed = |error: io::Error| SearchError::Failed(format!("{address}: {error}"));
        let (mut tls, key) = self.dial(address).await.map_err(failed)?;
        match self.greet(&mut tls, key, &Hello::Directory { name: self.name() }).await.map_err(failed)? {
            Ok(Welcome { nodes, .. }) => Ok(nodes),
            Err(why) => Err(SearchError::Refused(format!("{address}: {why}"))),
        }
    }

    /// Returns a connection, and the key of whoever answers. The future is boxed so that an idle spare does not keep its size.
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<(Tls, NodeId)>> {
        let dialled = async move {
            let socket = match self.options.proxies.for_address(address) {
                Some(proxy) => proxy.connect(address).await?,
                None => connect_tcp(address).await?,
            };
            wire::secure(&self.client, socket, address).await
        };
        wire::within(DIAL_TIMEOUT, dialled).boxed()
    }

    /// Dials again while other nodes answer, as they do behind a load balancer.
    async fn dial_node(&self, node: NodeId, address: &str, dials_max: usize) -> io::Result<Tls> {
        for _ in 0..dials_max {
            let (tls, key) = self.dial(address).await?;
            if key == node {
                return Ok(tls);
            }
            // The site waits for the first session. With round robin, the dials for all nodes could keep reaching each other's.
            if !self.has_session()
                && let Some(seeker) = self.sought.lock().remove(&key)
            {
                drop(seeker.send((tls, address.to_owned())));
            }
        }
        Err(io::Error::other("another node answers there"))
    }

    /// Returns a refusal, or the welcome of a node that proves to belong to the token's mesh.
    async fn greet(&self, tls: &mut Tls, key: NodeId, hello: &Hello) -> io::Result<Greeting> {
        wire::send(tls, hello).await?;
        match wire::within(DIAL_TIMEOUT, wire::receive::<Greeting>(tls, LONG_BYTES_MAX)).await? {
            Ok(welcome) if self.options.token.trusts(key, &welcome.proof) => Ok(Ok(welcome)),
            Ok(_) => Err(io::Error::other("the node does not belong to the mesh that made this token")),
            Err(why) => Ok(Err(wire::printable(&why))),
        }
    }

    fn log_target_change(&self, connected: &Result<(), String>) {
        if self.is_target_down.swap(connected.is_err(), Relaxed) != connected.is_err() {
            match connected {
                Ok(()) => tracing::info!(to = self.instance.target, "the origin is back"),
                Err(why) => tracing::warn!(to = self.instance.target, why, "the origin cannot be reached"),
            }
        }
    }
}

impl SearchError {
    /// A refusal says more than all addresses that do not answer.
    fn merge(errors: Vec<Self>) -> Self {
        let mut refusals = Vec::new();
        let mut failures = Vec::new();
        for error in errors {
            match error {
                Self::Refused(why) => refusals.push(why),
                Self::Failed(why) => failures.push(why),
            }
        }
        refusals.into_iter().min().map_or_else(|| Self::Failed(joined(failures)), Self::Refused)
    }
}

/// The errors in an order that does not change between attempts.
fn joined(mut errors: Vec<String>) -> String {
    errors.sort();
    errors.join("; ")
}
