//! The process beside an origin.
//!
//! 1. While it has no session, it asks the addresses of its token and command line which nodes there are.
//! 2. It holds a session with each of those (`session`). Every node keeps its own list current, and the agent follows their union,
//!    so that both sides of a partition keep their origin.

mod proxy;
mod session;
mod target;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use starling_proto::NodeId;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_rustls::TlsConnector;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use self::{proxy::Proxy, target::Target};
use crate::{
    Token,
    attempts::{connect_tcp, first_success},
    wire::{self, DIAL_TIMEOUT, Greeting, Hello, Instance, LONG_BYTES_MAX, NODES_MAX, Node, PROTOCOL, Tls},
};

/// The longest pause between attempts on which a site may depend.
const RETRY_MAX: Duration = Duration::from_secs(2);
/// The requests in progress get this long to finish when the agent stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Options {
    pub token: Token,
    pub target: Target,
    /// Further `HOST:PORT` at which any node may answer.
    pub addresses: Vec<String>,
    pub proxy: Option<Proxy>,
    /// The limit on connections to nodes, spare or in use.
    pub connections_max: usize,
}

#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    #[error("the token has been revoked")]
    Revoked,
    #[error("TLS cannot be set up: {0}")]
    Tls(String),
}

struct Agent {
    options: Options,
    instance: Instance,
    client: TlsConnector,
    /// The list of each node that has a session.
    lists: Mutex<BTreeMap<NodeId, Vec<Node>>>,
    /// The union of those lists. It outlasts the last session.
    wanted: watch::Sender<BTreeMap<NodeId, Node>>,
    connections: TaskTracker,
    is_target_down: AtomicBool,
    stop: CancellationToken,
    revoked: CancellationToken,
}

/// Serves until `shutdown`, and then lets the requests in progress finish.
pub async fn run(options: Options, mut shutdown: BoxFuture<'static, ()>) -> Result<(), AgentError> {
    let (client, _) =
        starling_link::mutual_tls(&options.token.keypair(), PROTOCOL).map_err(AgentError::Tls)?;
    let version = env!("CARGO_PKG_VERSION").to_owned();
    let agent = Arc::new(Agent {
        instance: Instance { id: rand::random(), target: options.target.url.clone(), version },
        options,
        client: Arc::new(client).into(),
        lists: Mutex::default(),
        wanted: watch::Sender::default(),
        connections: TaskTracker::new(),
        is_target_down: AtomicBool::new(false),
        stop: CancellationToken::new(),
        revoked: CancellationToken::new(),
    });
    tracing::info!(connector = agent.name(), to = agent.instance.target, "starting");

    let mut search = pin!(agent.search_mesh());
    let mut wanted = agent.wanted.subscribe();
    let mut held = BTreeSet::new();
    let mut holders = JoinSet::new();
    loop {
        tokio::select! {
            () = &mut shutdown => break,
            () = agent.revoked.cancelled() => return Err(AgentError::Revoked),
            () = &mut search => {}
            _ = wanted.changed() => {}
            Some(Ok(id)) = holders.join_next() => {
                held.remove(&id);
            }
        }
        for id in wanted.borrow().keys() {
            if held.insert(*id) {
                holders.spawn(session::hold(Arc::clone(&agent), *id));
            }
        }
    }

    tracing::info!("stopping after the requests in progress");
    agent.stop.cancel();
    agent.connections.close();
    let drained = async {
        holders.join_all().await;
        agent.connections.wait().await;
    };
    let _ = timeout(DRAIN_TIMEOUT, drained).await;
    Ok(())
}

impl Agent {
    fn name(&self) -> String {
        self.options.token.name.clone()
    }

    fn has_session(&self) -> bool {
        !self.lists.lock().is_empty()
    }

    fn wanted_node(&self, id: NodeId) -> Option<Node> {
        if self.stop.is_cancelled() {
            return None;
        }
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

    /// Asks the given addresses for the nodes whenever there is no session. It never ends.
    async fn search_mesh(&self) {
        let addresses = [&self.options.addresses[..], &self.options.token.addresses].concat();
        let mut logged = String::new();
        loop {
            if !self.has_session() {
                let attempts = addresses.iter().map(|address| self.ask_for_nodes(address)).collect();
                match first_success(attempts).await.map_err(joined) {
                    _ if self.has_session() => {}
                    Ok(nodes) => self.want(nodes.iter()),
                    Err(why) if why != logged => {
                        tracing::warn!(
                            why,
                            "no node takes this connector; if the nodes have moved, give one with --address"
                        );
                        logged = why;
                    }
                    Err(_) => {}
                }
            }
            sleep(RETRY_MAX).await;
        }
    }

    async fn ask_for_nodes(&self, address: &str) -> Result<Vec<Node>, String> {
        let named = |error: io::Error| format!("{address}: {error}");
        let (mut tls, key) = self.dial(address).await.map_err(named)?;
        self.greet(&mut tls, key, &Hello::Directory { name: self.name() }).await.map_err(named)
    }

    /// Returns a connection, and the key of whoever answers. The future is boxed so that an idle spare does not keep its size.
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<(Tls, NodeId)>> {
        let dialled = async move {
            let socket = match &self.options.proxy {
                Some(proxy) => proxy.connect(address).await?,
                None => connect_tcp(address).await?,
            };
            wire::secure(&self.client, socket).await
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
        }
        Err(io::Error::other("another node answers there"))
    }

    /// Returns the list of a node that proves to belong to the token's mesh.
    async fn greet(&self, tls: &mut Tls, key: NodeId, hello: &Hello) -> io::Result<Vec<Node>> {
        wire::send(tls, hello).await?;
        let greeting: Greeting = wire::within(DIAL_TIMEOUT, wire::receive(tls, LONG_BYTES_MAX)).await?;
        let welcome = greeting.map_err(|why| io::Error::other(wire::printable(&why)))?;
        if !self.options.token.trusts(key, &welcome.proof) {
            return Err(io::Error::other("the node does not belong to the mesh that made this token"));
        }
        Ok(welcome.nodes)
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

/// The errors in an order that does not change between attempts.
fn joined(mut errors: Vec<String>) -> String {
    errors.sort();
    errors.join("; ")
}
