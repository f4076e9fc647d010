//! The data plane between nodes: object fetches and small calls, streamed, authenticated, bounded.
//!
//! Two carriers behind one door, with one framing: pooled TCP with TLS 1.3, one request at a time on a
//! connection, and QUIC, one stream for each request. Both sides prove by TLS which
//! node they are, and show a ticket before anything else is said; to a stranger nothing is said at all.
//!
//! The edges of the room: it knows nothing of objects, rings or caches. What peers ask leaves it as [`Events`];
//! whom to ask, and where they are, comes with each request.
//!
//! | file | what it does |
//! | --- | --- |
//! | [`settings`] | whom to ask, how to behave |
//! | [`client`] | the side that asks: requests, answers, bodies |
//! | [`server`] | the side that answers: tells that work goes on, carries the answer back |
//! | [`accept`] | connections that peers make, and their end |
//! | [`dial`] | connections to peers over TCP |
//! | [`quic`], [`connections`] | the socket of QUIC; connections to peers over it |
//! | [`auth`] | greetings: who is let in |
//! | [`tls`] | who is behind a connection |
//! | [`frame`], [`carried`] | frames, and what carries them |
//! | [`peers`], [`ack`], [`metrics`] | what is remembered and counted of each peer |
//! | [`events`], [`error`] | what comes in; what can go wrong |

mod accept;
mod ack;
mod auth;
mod carried;
mod client;
mod connections;
mod dial;
mod error;
mod events;
mod frame;
mod metrics;
mod peers;
mod quic;
mod server;
mod settings;
#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test's tasks end with its runtime")]
mod tests;
mod tls;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use starling_proto::{NodeId, wire};
use tokio::{net::TcpListener, sync::watch};
use tokio_util::sync::CancellationToken;

pub use client::{Answered, Body, PendingResponse};
pub use error::{AskError, AskErrorKind, Gone};
pub use events::{Events, Greeting, Incoming, IncomingCall, Report};
pub use metrics::LinkMetrics;
pub use server::{Answering, BodySender};
pub use settings::{Carrier, LinkError, Peer, Settings};

use self::{auth::Authenticator, events::EventSenders, metrics::Totals, peers::Peers, settings::Limits};
use crate::{
    identity::Identity,
    listen::{self, ConnectionLimiter, ConnectionLimits},
};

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
    peers: Peers,
    tls: tls::Configs,
    endpoint: quinn::Endpoint,
    dialler: quic::Dialler,
    /// Until it runs.
    listener: Mutex<Option<TcpListener>>,
    addresses: (SocketAddr, SocketAddr),
    /// Connections whose greeting is not checked yet. They have their own limit, so that strangers cannot crowd out peers.
    handshakes: ConnectionLimiter,
    /// The inbound connections of authenticated peers.
    connections: ConnectionLimiter,
    /// No more requests are taken.
    stopping: CancellationToken,
    totals: Totals,
}

impl Link {
    /// Binds the listeners. `hello` is what this node says when it greets; its ticket must be the identity's.
    pub async fn bind(
        settings: Settings,
        identity: Arc<Identity>,
        hello: watch::Receiver<Arc<wire::Hello>>,
    ) -> Result<(Self, Events), LinkError> {
        Self::bind_limited(settings, Limits::default(), identity, hello)
    }

    fn bind_limited(
        settings: Settings,
        limits: Limits,
        identity: Arc<Identity>,
        hello: watch::Receiver<Arc<wire::Hello>>,
    ) -> Result<(Self, Events), LinkError> {
        let tls = tls::Configs::new(&identity.keypair).map_err(LinkError::Tls)?;
        let refused = |source| LinkError::Listen { address: settings.listen, source };
        let listener = listen::tcp(settings.listen, BACKLOG).map_err(refused)?;
        let (endpoint, dialler) = quic::bind(&settings, &tls)?;
        let quic_address = endpoint.local_addr();
        let quic_address =
            quic_address.map_err(|source| LinkError::Listen { address: settings.listen_quic, source })?;
        let addresses = (listener.local_addr().map_err(refused)?, quic_address);
        let (senders, events) = EventSenders::new();
        let inner = Inner {
            limits,
            auth: Authenticator::new(identity, hello),
            senders,
            peers: Peers::new(limits, settings.requests_max),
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
            stopping: CancellationToken::new(),
            totals: Totals::default(),
            settings,
        };
        Ok((Self(Arc::new(inner)), events))
    }

    /// Where it listens: TCP, and QUIC.
    pub fn addresses(&self) -> (SocketAddr, SocketAddr) {
        self.0.addresses
    }

    /// Accepts peers until `stop`, then ends all connections: those on which a request is being answered have
    /// `silence_timeout` to finish. To be called once, and awaited at drain.
    pub async fn run(&self, stop: CancellationToken) {
        let listener = self.0.listener.lock().take();
        if let Some(listener) = listener {
            self.0.accept(listener, stop).await;
        }
    }

    /// Asks a peer for an object: returns when the peer has taken the request on, within `ack_timeout` after it
    /// was connected to. A refusal is an error. Dropped, the request is given up.
    pub async fn ask(&self, to: Peer, fetch: &wire::Fetch) -> Result<PendingResponse, AskError> {
        self.0.ask(to, fetch).await
    }

    /// The time within which this peer usually takes a request on (a high percentile of the last ones), if it
    /// was asked before.
    pub fn usual_ack(&self, peer: NodeId) -> Option<Duration> {
        let entry = self.0.peers.get(peer)?;
        entry.acks.lock().usual()
    }

    /// Asks a small request; answered within `timeout`, connecting included.
    pub async fn call(&self, to: Peer, call: wire::Call, timeout: Duration) -> Result<wire::Reply, AskError> {
        self.0.call(to, &call, timeout).await
    }

    /// Greets whoever is at this address over TCP: learns who it is, and what it knows. A node that is expected
    /// there can be named. What this node knows is told only to who has shown a valid ticket.
    pub async fn greet(&self, address: SocketAddr, expected: Option<NodeId>) -> Result<Greeting, AskError> {
        self.0.greet(address, expected).await
    }
}
