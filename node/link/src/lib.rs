#![doc = include_str!("../README.md")]
//!
//! ## Files
//!
//! | file | what it does |
//! | --- | --- |
//! | [`settings`] | peer addresses, settings and limits |
//! | [`client`] | sends requests |
//! | [`response`] | reads their responses |
//! | [`caller`] | the trait through which the cluster calls |
//! | [`rpc`] | typed calls to one node or to many |
//! | [`server`] | sends keep-alives and responses |
//! | [`accept`] | inbound connections and their shutdown |
//! | [`dial`], [`pool`], [`warm`] | new, idle and spare connections to peers over TCP |
//! | [`control`] | the calls that must not wait behind clients |
//! | [`policy`] | when a call is made, how long it may take, and what it says about its peer |
//! | [`budget`] | fewer handshakes while the node is short of CPU |
//! | [`detour`] | calls through a third node, around a bad path |
//! | [`fallback`] | the choice between TCP and QUIC for a fetch from another PoP |
//! | [`quic`], [`connections`], [`window`] | the socket of QUIC; connections to peers over it, and their windows |
//! | [`turns`] | how much of that socket a busy node reads at once |
//! | [`auth`] | greetings and admission |
//! | [`join`] | connections of machines that have no ticket yet |
//! | [`tls`] | peer identity and protocol versions |
//! | [`frame`], [`transport`] | frames and their transport |
//! | [`peers`], [`slots`], [`ack`], [`path`], [`brake`], [`metrics`] | per-peer state and counters |
//! | [`events`], [`error`] | inbound queues; errors |

#![warn(clippy::print_stdout, clippy::print_stderr)]

mod accept;
mod ack;
mod auth;
mod brake;
mod budget;
mod caller;
mod client;
mod connections;
mod control;
mod detour;
mod dial;
mod error;
mod events;
mod fallback;
mod frame;
mod join;
mod metrics;
mod path;
mod peers;
mod policy;
mod pool;
mod quic;
mod response;
pub mod rpc;
mod server;
mod settings;
mod slots;
pub mod spread;
#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test's tasks end with its runtime")]
mod tests;
mod tls;
mod transport;
mod turns;
mod warm;
mod window;

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use parking_lot::Mutex;
use starling_base::{
    identity::Identity,
    listen::{self, ConnectionLimiter, ConnectionLimits, Overlap, PassedSocket},
};
use starling_proto::{NodeId, members::View, wire};
use tokio::{
    net::TcpListener,
    sync::{Notify, mpsc, watch},
};
use tokio_util::sync::CancellationToken;

pub use caller::Caller;
pub use control::ControlPlane;
pub use detour::{answer_by_any_path, call_by_any_path, early_detour};
pub use error::{AskError, AskErrorKind, Gone};
pub use events::{Events, Greeting, Incoming, IncomingCall, Report};
pub use join::JoinConnection;
pub use metrics::LinkMetrics;
pub use path::PathStats;
pub use policy::{Network, Policy};
pub use response::{Answered, Body, PendingResponse};
pub use server::{Answering, BodySender, Reporter};
pub use settings::{Carrier, LinkError, Peer, Settings};

use self::{auth::Authenticator, events::EventSenders, metrics::Totals, peers::Peers, settings::Limits};

/// Why a connection that leads back to this node is not admitted.
pub const ITSELF: &str = "it is this node itself";

/// Connections that the system holds until they are accepted.
const BACKLOG: i32 = 1024;
const HANDSHAKES_MAX: usize = 1_024;
const HANDSHAKES_PER_ADDRESS_MAX: usize = 64;

/// The link; a cheap handle.
#[derive(Clone)]
pub struct Link(Arc<Inner>);

struct Inner {
    settings: Settings,
    limits: Limits,
    auth: Authenticator,
    senders: EventSenders,
    control: Option<ControlPlane>,
    /// Whether the runtime of the clients is too slow for fetches.
    is_behind: AtomicBool,
    policy: Policy,
    joins: Mutex<Option<mpsc::Sender<JoinConnection>>>,
    peers: Peers,
    /// The shields of this node's region.
    shields: Mutex<Vec<NodeId>>,
    spare_taken: Notify,
    tls: tls::Configs,
    endpoint: quinn::Endpoint,
    dialler: quic::Dialler,
    /// `run` takes this.
    listener: Mutex<Option<TcpListener>>,
    addresses: (SocketAddr, SocketAddr),
    /// Connections whose greeting is not checked yet. They have their own limit, so that strangers cannot crowd out peers.
    handshakes: ConnectionLimiter,
    /// The inbound connections of authenticated peers.
    connections: ConnectionLimiter,
    /// No more requests are taken.
    stopping: CancellationToken,
    overlap: Overlap,
    /// In an overlap, the next process may listen from now on.
    ports_left: CancellationToken,
    totals: Totals,
}

impl Link {
    /// Binds the listeners. `hello` is this node's greeting, and must carry the identity's ticket.
    #[starling_base::boxed]
    pub async fn bind(
        settings: Settings,
        identity: Arc<Identity>,
        hello: watch::Receiver<Arc<wire::Hello>>,
    ) -> Result<(Self, Events), LinkError> {
        Self::bind_limited(settings, Limits::default(), identity, hello, None)
    }

    /// Like [`Self::bind`], for a node whose control plane has its own runtime.
    pub fn bind_with_control(
        settings: Settings,
        identity: Arc<Identity>,
        hello: watch::Receiver<Arc<wire::Hello>>,
        control: ControlPlane,
    ) -> Result<(Self, Events), LinkError> {
        Self::bind_limited(settings, Limits::default(), identity, hello, Some(control))
    }

    fn bind_limited(
        settings: Settings,
        limits: Limits,
        identity: Arc<Identity>,
        hello: watch::Receiver<Arc<wire::Hello>>,
        control: Option<ControlPlane>,
    ) -> Result<(Self, Events), LinkError> {
        let _runtime = control.as_ref().map(ControlPlane::enter);
        let tls = tls::Configs::new(&identity.keypair).map_err(LinkError::Tls)?;
        let refused = |source| LinkError::Listen { address: settings.listen, source };
        let listener = listen::tcp(settings.listen, BACKLOG).map_err(refused)?;
        let (endpoint, dialler) = quic::bind(&settings, &tls)?;
        let quic_address = endpoint.local_addr();
        let quic_address =
            quic_address.map_err(|source| LinkError::Listen { address: settings.listen_quic, source })?;
        let addresses = (listener.local_addr().map_err(refused)?, quic_address);
        let (senders, events) = EventSenders::new();
        let stopping = CancellationToken::new();
        let inner = Inner {
            policy: Policy::new(
                settings.ack_timeout,
                settings.connect_timeout,
                senders.reports.clone(),
                stopping.clone(),
            ),
            limits,
            auth: Authenticator::new(identity, hello),
            senders,
            control: control.clone(),
            is_behind: AtomicBool::new(false),
            joins: Mutex::default(),
            peers: Peers::new(limits, settings.requests_max),
            shields: Mutex::default(),
            spare_taken: Notify::new(),
            tls,
            endpoint,
            dialler,
            listener: Mutex::new(Some(listener)),
            addresses,
            handshakes: ConnectionLimiter::new(ConnectionLimits {
                total: HANDSHAKES_MAX,
                per_address: HANDSHAKES_PER_ADDRESS_MAX,
                exempt: ["127.0.0.0/8", "::1/128"]
                    .map(|loopback| loopback.parse().expect("it is a network"))
                    .into(),
            }),
            connections: ConnectionLimiter::new(ConnectionLimits::total(settings.connections_max)),
            stopping,
            overlap: Overlap::default(),
            ports_left: CancellationToken::new(),
            totals: Totals::default(),
            settings,
        };
        Ok((Self(Arc::new(inner)), events))
    }

    /// Makes fetches from other PoPs prefer TCP, at the addresses in this view, and keeps connections warm for them.
    /// Only the first call counts.
    pub fn follow(&self, view: watch::Receiver<Arc<View>>) {
        self.0.policy.follow(view);
    }

    /// Sets the congestion control of the TCP connections on which this node sends bodies. Call it before `run`.
    pub fn set_tcp_congestion(&self, name: &str) -> std::io::Result<()> {
        let listener = self.0.listener.lock();
        listener
            .iter()
            .try_for_each(|listener| socket2::SockRef::from(listener).set_tcp_congestion(name.as_bytes()))
    }

    /// The measurements of the path to a peer with which this node has been in contact lately.
    pub fn path(&self, peer: NodeId) -> Option<PathStats> {
        self.0.peers.get(peer).map(|peer| peer.path_stats())
    }

    /// Refuses these nodes from now on, also on open connections.
    pub fn revoke(&self, nodes: BTreeSet<NodeId>) {
        *self.0.auth.revoked.write() = nodes;
    }

    /// The TCP and the QUIC address.
    pub fn addresses(&self) -> (SocketAddr, SocketAddr) {
        self.0.addresses
    }

    /// With an overlap, [`Self::run`] finishes its bodies after the stop, and the link can still ask its peers.
    #[doc(hidden)]
    pub fn overlap(&self) -> &Overlap {
        &self.0.overlap
    }

    /// Waits until a link that stops in an overlap no longer listens.
    #[doc(hidden)]
    pub async fn ports_left(&self) {
        self.0.ports_left.cancelled().await;
    }

    /// Closed connections may keep this socket open, so the next process could not bind its own.
    #[doc(hidden)]
    pub fn copy_quic_socket(&self) -> std::io::Result<Option<PassedSocket>> {
        self.0
            .dialler
            .port
            .lock()
            .as_ref()
            .map(|socket| PassedSocket::copy(self.0.addresses.1, socket))
            .transpose()
    }

    /// Accepts peers until `stop`, then closes all connections. Requests in progress get `silence_timeout` to finish.
    /// Call it once, and await it at shutdown.
    #[starling_base::boxed]
    pub async fn run(&self, stop: CancellationToken) {
        let listener = self.0.listener.lock().take();
        if let Some(listener) = listener {
            self.0.run(listener, stop).await;
        }
    }

    /// Requests an object, and waits up to `ack_timeout` after connecting for the acknowledgement. A refusal is an
    /// error. Dropping the future cancels the request.
    #[starling_base::boxed]
    pub async fn ask(&self, to: Peer, fetch: &wire::Fetch) -> Result<PendingResponse, AskError> {
        self.0.ask(to, fetch, None).await
    }

    /// Like [`Self::ask`], with the facts of a cache. A peer of an earlier release gets them in the form that it knows.
    #[doc(hidden)]
    #[starling_base::boxed]
    pub async fn ask_fully(&self, to: Peer, full: &wire::FullFetch) -> Result<PendingResponse, AskError> {
        self.0.ask(to, &full.fetch, Some(full)).await
    }

    /// The time that a peer has to accept a connection and a request on it.
    pub fn accept_timeout(&self) -> Duration {
        self.0.settings.connect_timeout + self.0.settings.ack_timeout
    }

    /// A high percentile of the peer's recent acknowledgement latencies, if there are any.
    pub fn usual_ack(&self, peer: NodeId) -> Option<Duration> {
        let entry = self.0.peers.get(peer)?;
        entry.acks.lock().usual()
    }

    /// Makes a call. `timeout` includes connecting. A call to a suspect node goes through a third one.
    #[starling_base::boxed]
    pub async fn call(&self, to: Peer, call: wire::Call, timeout: Duration) -> Result<wire::Reply, AskError> {
        call_by_any_path(&self.0, to, call, timeout).await
    }

    /// Exchanges identities and member lists over TCP with the node at this address, which must match `expected` if
    /// given. Only a peer with a valid ticket gets this node's list.
    #[starling_base::boxed]
    pub async fn greet(&self, address: SocketAddr, expected: Option<NodeId>) -> Result<Greeting, AskError> {
        self.0.greet(address, expected).await
    }
}
