//! Admission and greetings.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use parking_lot::RwLock;
use starling_base::{clock::Clock, identity::Identity, metrics::Counter};
use starling_proto::{NodeId, UnixMs, purge::Versions, ticket::TicketError, wire};
use tokio::sync::watch;
use tracing::{debug, warn};

use super::frame::{Frame, FrameError, Framed, Kind};

/// Verifies tickets and sends greetings.
pub(super) struct Authenticator {
    pub(super) identity: Arc<Identity>,
    hello: watch::Receiver<Arc<wire::Hello>>,
    clock: Clock,
    /// When a rejection was last logged, or 0. It throttles the log.
    warned_ms: AtomicU64,
    pub(super) strangers: Counter,
    pub(super) revoked: RwLock<BTreeSet<NodeId>>,
    pub(super) refuses_all: AtomicBool,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum HandshakeError {
    #[error(transparent)]
    Ticket(#[from] TicketError),
    #[error("the greeting is invalid: {0}")]
    NoGreeting(FrameError),
    #[error("it closed the connection instead of greeting: its log may say why")]
    Closed,
    #[error("the TLS handshake failed: {0}")]
    Handshake(String),
    #[error("its certificate is invalid: {0}")]
    Certificate(String),
    #[error("the greeting timed out")]
    Late,
}

impl Authenticator {
    pub(super) fn new(identity: Arc<Identity>, hello: watch::Receiver<Arc<wire::Hello>>) -> Self {
        Self {
            identity,
            hello,
            clock: Clock::start(),
            warned_ms: AtomicU64::new(0),
            strangers: Counter::default(),
            revoked: RwLock::default(),
            refuses_all: AtomicBool::new(false),
        }
    }

    /// Queues a connection's first frame. It omits the roster, the versions and the hot keys.
    pub(super) fn put_hello(&self, framed: &mut Framed) {
        let mut state = self.hello.borrow().state.clone();
        state.hot.clear();
        state.versions = Versions::default();
        let hello = wire::Hello { state, roster: Vec::new() };
        framed
            .put(Kind::Hello, &hello)
            .expect("a state without hot keys and versions is far below the limit");
    }

    /// Queues the full greeting, with the roster.
    pub(super) fn put_greet(&self, framed: &mut Framed) {
        let hello = self.hello.borrow().clone();
        if framed.put(Kind::Greet, &*hello).is_err() {
            warn!(entries = hello.roster.len(), "the roster is too long for a greeting: greeting without it");
            let mut state = hello.state.clone();
            state.versions = Versions::default();
            let hello = wire::Hello { state, roster: Vec::new() };
            framed.put(Kind::Greet, &hello).expect("a state without versions is far below the limit");
        }
    }

    /// Verifies the greeting against the connection's key, and returns the admission's expiry.
    pub(super) fn check(
        &self,
        hello: &wire::Hello,
        shown_by: NodeId,
        address: SocketAddr,
    ) -> Result<UnixMs, TicketError> {
        let ticket = &hello.state.profile.ticket;
        self.identity.admission.check(ticket, shown_by, address.ip(), self.clock.wall_ms())?;
        if self.is_revoked(shown_by) {
            return Err(TicketError::Revoked { name: ticket.claim.name.clone() });
        }
        Ok(ticket.claim.expires_ms)
    }

    /// Checks the result of reading the first frame.
    pub(super) fn authenticate(
        &self,
        first: Result<Option<Frame>, FrameError>,
        shown_by: NodeId,
        address: SocketAddr,
    ) -> Result<(Box<wire::Hello>, UnixMs), HandshakeError> {
        match first {
            Ok(Some(Frame::Hello(hello))) => {
                let expires_ms = self.check(&hello, shown_by, address)?;
                Ok((hello, expires_ms))
            }
            Ok(Some(_)) => Err(HandshakeError::NoGreeting(FrameError::Protocol(
                "the first frame is not a Hello".to_owned(),
            ))),
            Ok(None) | Err(FrameError::Broken(_)) => Err(HandshakeError::Closed),
            Err(error) => Err(HandshakeError::NoGreeting(error)),
        }
    }

    pub(super) fn is_expired(&self, expires_ms: UnixMs) -> bool {
        self.clock.wall_ms() >= expires_ms
    }

    pub(super) fn is_revoked(&self, node: NodeId) -> bool {
        self.refuses_all.load(Relaxed) || self.revoked.read().contains(&node)
    }

    /// Counts a rejection, and logs at most one per second.
    pub(super) fn log_rejection(&self, address: SocketAddr, id: Option<NodeId>, why: &HandshakeError) {
        // The name of a seed may include this node's own address.
        if id == Some(self.identity.id) {
            return;
        }
        self.strangers.add(1);
        let id = id.map_or_else(|| "unknown".to_owned(), |id| id.to_string());
        let now_ms = self.clock.up_ms().max(1);
        let before_ms = self.warned_ms.load(Relaxed);
        let is_quiet = before_ms != 0 && now_ms < before_ms + 1_000;
        if !is_quiet && self.warned_ms.compare_exchange(before_ms, now_ms, Relaxed, Relaxed).is_ok() {
            warn!(%address, node = %id, %why, "a stranger was turned away");
        } else {
            debug!(%address, node = %id, %why, "a stranger was turned away");
        }
    }
}
