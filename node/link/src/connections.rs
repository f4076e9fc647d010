//! The QUIC connections to a peer, opened as they are needed.
//!
//! | connection | carries | stream window |
//! | --- | --- | --- |
//! | `calls` | calls | the longest reply |
//! | `fetches` | one fetch each | [grows with the path](super::window) |
//! | `overflow` | further fetches | small |
//!
//! A body is read at its client's pace, and unread data also counts against the connection (RFC 9000 section 4.1). A
//! connection's window therefore covers all of its streams' windows. A stalled reader blocks no other stream, and
//! memory stays bounded.
//!
//! The handshake for calls goes on when its callers give up. A starved node would otherwise spend its whole budget on handshakes
//! that each last longer than one heartbeat, and never get a connection.
//!
//! A node has dozens of connections for calls, and most are idle. Frequent keep-alives on them would be most of what an idle node does.
//! So such a connection is given up only if a call gets no packet in return, or if its peer has restarted.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use quinn::{Connection, ConnectionError};
use starling_base::channels::seen;
use starling_proto::wire::{self, Message};
use tokio::{
    sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore, watch},
    time::timeout,
};

use super::{
    ControlPlane, Inner,
    error::AskErrorKind,
    frame::{Expect, Framed, HEADER_BYTES},
    peers::{CALLS_MAX, DIALS_MAX, PeerEntry},
    quic::{SILENCE_MAX, close, peer_of, protocol_of},
    tls,
    transport::Transport,
    window::{GrowingWindow, WINDOW_MAX, WINDOW_MIN},
};

/// The window of a reply, which is read as it arrives.
const CALL_BYTES: u32 = (wire::Reply::BYTES_MAX + HEADER_BYTES) as u32;
/// The connection of a single fetch, where the window of the connection limits the stream.
const OWN: Window = Window { stream_bytes: WINDOW_MAX, connection_bytes: WINDOW_MIN as u64, streams_max: 1 };
/// The window of an overflow body: 100 ms at 2.5 MB/s.
const OVERFLOW_BYTES: u32 = 256 << 10;

/// The flow-control limits of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Window {
    /// The window of one response.
    pub(super) stream_bytes: u32,
    pub(super) connection_bytes: u64,
    /// The limit of concurrent responses.
    streams_max: usize,
}

impl Window {
    fn shared(stream_bytes: u32, streams_max: usize) -> Self {
        Self {
            stream_bytes,
            connection_bytes: u64::from(stream_bytes).saturating_mul(streams_max as u64),
            streams_max,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Use {
    Call,
    Fetch,
    /// A fetch that gets no connection of its own.
    Overflow,
}

/// The connections to one peer.
pub(super) struct Connections {
    calls: Shared,
    /// Most peers never need them.
    fetches: OnceLock<Vec<Shared>>,
    wide_max: usize,
    overflow: Shared,
    /// Separate from those of TCP, which a firewall may be holding up.
    dials: Semaphore,
}

impl Connections {
    /// Allows `fetches_max` concurrent fetches, of which the first `wide_max` get a connection each.
    pub(super) fn new(fetches_max: usize, wide_max: usize) -> Self {
        Self {
            calls: Shared::new(Window::shared(CALL_BYTES, CALLS_MAX)),
            fetches: OnceLock::new(),
            wide_max,
            dials: Semaphore::new(DIALS_MAX),
            overflow: Shared::new(Window::shared(OVERFLOW_BYTES, fetches_max)),
        }
    }

    /// Picks the connection for a new stream, and takes a permit. At most `own_max` fetches get one each.
    fn place(&self, of: Use, own_max: usize) -> Option<(&Shared, OwnedSemaphorePermit)> {
        let new = || (0..self.wide_max).map(|_| Shared::new(OWN)).collect();
        let (own, shared): (&[Shared], _) = match of {
            Use::Call => (&[], &self.calls),
            Use::Fetch => (self.fetches.get_or_init(new), &self.overflow),
            Use::Overflow => (&[], &self.overflow),
        };
        own.iter()
            .take(own_max)
            .chain([shared])
            .find_map(|shared| Some((shared, shared.places.clone().try_acquire_owned().ok()?)))
    }

    pub(super) fn has_or_dials_one_for_calls(&self, address: SocketAddr) -> bool {
        self.calls.get(address).is_some() || self.calls.dialling.try_lock().is_err()
    }

    /// Closes the connections that nobody has used, and one on which a call has got no packet in return.
    pub(super) fn prune(&self, idle_timeout: Duration, dead_after: Duration) {
        self.calls.close_if(|open| open.has_waited_in_vain(dead_after));
        for shared in self.fetches.get().into_iter().flatten().chain([&self.calls, &self.overflow]) {
            shared.close_if_idle(idle_timeout);
        }
    }
}

/// A connection that streams share, at once or in turn.
struct Shared {
    window: Window,
    /// One for each stream.
    places: Arc<Semaphore>,
    open: Mutex<Option<Open>>,
    /// Held while dialling.
    dialling: Arc<tokio::sync::Mutex<LastFailure>>,
    /// The address that the latest caller without a connection has named.
    wanted: watch::Sender<Option<SocketAddr>>,
}

/// It is kept for the tasks that waited for that dial.
type LastFailure = Option<(Instant, AskErrorKind)>;

struct Open {
    connection: Connection,
    address: SocketAddr,
    /// A later one belongs to another process of the peer.
    incarnation: u64,
    used: Instant,
    /// When the first request after the latest datagram began, and how many datagrams had arrived by then.
    waiting: Option<(Instant, u64)>,
}

impl Open {
    fn received_datagrams(&self) -> u64 {
        self.connection.stats().udp_rx.datagrams
    }

    fn note_request(&mut self) {
        let received = self.received_datagrams();
        if self.waiting.is_none_or(|(_, before)| before != received) {
            self.waiting = Some((Instant::now(), received));
        }
    }

    fn has_waited_in_vain(&self, time: Duration) -> bool {
        self.waiting
            .is_some_and(|(since, before)| since.elapsed() >= time && before == self.received_datagrams())
    }
}

impl Shared {
    fn new(window: Window) -> Self {
        Self {
            window,
            places: Arc::new(Semaphore::new(window.streams_max)),
            open: Mutex::default(),
            dialling: Arc::default(),
            wanted: watch::Sender::default(),
        }
    }

    fn get(&self, address: SocketAddr) -> Option<Connection> {
        let mut open = self.open.lock();
        let found = open.as_mut().filter(|open| open.address == address)?;
        if found.connection.close_reason().is_some() {
            *open = None;
            return None;
        }
        found.used = Instant::now();
        Some(found.connection.clone())
    }

    fn set(&self, connection: Connection, address: SocketAddr, incarnation: u64) {
        let open = Open { connection, address, incarnation, used: Instant::now(), waiting: None };
        if let Some(before) = self.open.lock().replace(open) {
            close(&before.connection);
        }
    }

    fn close_if(&self, is_over: impl FnOnce(&mut Open) -> bool) {
        if let Some(over) = self.open.lock().take_if(is_over) {
            close(&over.connection);
        }
    }

    fn close_if_idle(&self, idle_timeout: Duration) {
        // A task that takes a permit later must take the lock to get the connection.
        self.close_if(|open| {
            self.places.available_permits() == self.window.streams_max
                && (open.used.elapsed() >= idle_timeout || open.connection.close_reason().is_some())
        });
    }
}

impl Inner {
    /// The silence after which a connection in use is given up. The timeouts of requests notice a frozen peer or a cut path much earlier.
    pub(super) fn dead_after(&self) -> Duration {
        (self.settings.silence_timeout * 4).min(SILENCE_MAX)
    }

    /// Opens a stream for one request. Also returns whether the connection is new.
    pub(super) async fn quic_stream(
        self: &Arc<Self>,
        peer: &Arc<PeerEntry>,
        address: SocketAddr,
        of: Use,
    ) -> Result<(Framed, bool), AskErrorKind> {
        let (shared, place) = peer.quic.place(of, self.fair_share()).ok_or(AskErrorKind::Full)?;
        let within = if of == Use::Call {
            let running = self.policy.process_of(peer.id).incarnation;
            shared.close_if(|open| running > Some(open.incarnation));
            self.policy.handshake_timeout(Some(peer.id))
        } else {
            self.settings.connect_timeout
        };
        let opened = timeout(within, async {
            let (connection, is_fresh) = self.quic_connection(peer, shared, address).await?;
            match connection.open_bi().await {
                Ok(streams) => Ok((connection, streams, is_fresh)),
                // The connection has just closed, so redial once.
                Err(_) if !is_fresh => {
                    let (connection, _) = self.quic_connection(peer, shared, address).await?;
                    let streams = connection.open_bi().await.map_err(|_| AskErrorKind::Broken)?;
                    Ok((connection, streams, true))
                }
                Err(_) => Err(AskErrorKind::Broken),
            }
        });
        let (connection, (send, recv), is_fresh) = opened.await.unwrap_or(Err(AskErrorKind::Connect))?;
        if of == Use::Call
            && let Some(open) = &mut *shared.open.lock()
        {
            open.note_request();
        }
        let window = (shared.window == OWN).then(|| GrowingWindow::new(connection));
        Ok((Framed::new(Transport::Quic { send, recv, _place: Some(place), window }), is_fresh))
    }

    async fn quic_connection(
        self: &Arc<Self>,
        peer: &Arc<PeerEntry>,
        shared: &Shared,
        address: SocketAddr,
    ) -> Result<(Connection, bool), AskErrorKind> {
        if let Some(connection) = shared.get(address) {
            return Ok((connection, false));
        }
        // A peer that has restarted may have another address, and a dial to its former one would hold up all others.
        shared.wanted.send_if_modified(|wanted| wanted.replace(address) != Some(address));
        let mut wanted = shared.wanted.subscribe();
        loop {
            let address = wanted.borrow_and_update().unwrap_or(address);
            tokio::select! {
                biased;
                _ = wanted.changed() => {}
                opened = self.dial_in_turn(peer, shared, address) => return opened,
            }
        }
    }

    /// Dials, unless the dial before it brings a connection or fails.
    async fn dial_in_turn(
        self: &Arc<Self>,
        peer: &Arc<PeerEntry>,
        shared: &Shared,
        address: SocketAddr,
    ) -> Result<(Connection, bool), AskErrorKind> {
        let since = Instant::now();
        let failure = Arc::clone(&shared.dialling).lock_owned().await;
        if let Some(connection) = shared.get(address) {
            return Ok((connection, false));
        }
        if let Some((at, kind)) = &*failure
            && *at >= since
        {
            return Err(kind.clone());
        }
        if !std::ptr::eq(shared, &peer.quic.calls) {
            return self.dial_and_keep(peer, shared, address, failure).await;
        }
        let (link, peer) = (Arc::clone(self), Arc::clone(peer));
        let dial = self.policy.late_calls.spawn(async move {
            let (calls, within) = (&peer.quic.calls, link.policy.handshake_timeout(Some(peer.id)));
            let mut wanted = calls.wanted.subscribe();
            tokio::select! {
                opened = timeout(within, link.dial_and_keep(&peer, calls, address, failure)) => opened.ok(),
                _ = seen(&mut wanted, |wanted| *wanted != Some(address)) => None,
            }
        });
        dial.await.ok().flatten().unwrap_or(Err(AskErrorKind::Connect))
    }

    async fn dial_and_keep(
        &self,
        peer: &Arc<PeerEntry>,
        shared: &Shared,
        address: SocketAddr,
        mut failure: OwnedMutexGuard<LastFailure>,
    ) -> Result<(Connection, bool), AskErrorKind> {
        // Calls and overflow fetches never wait behind other handshakes.
        let _turn = if shared.window == OWN { Some(peer.quic.dials.acquire().await) } else { None };
        match self.dial_quic(peer, shared, address).await {
            Ok((connection, incarnation)) => {
                peer.counters.connects.add(1);
                // A node with a restored disk greets with an earlier incarnation than the known one, until it learns of that.
                let known = self.policy.process_of(peer.id).incarnation.unwrap_or_default();
                shared.set(connection.clone(), address, incarnation.max(known));
                Ok((connection, true))
            }
            Err(kind) => {
                *failure = Some((Instant::now(), kind.clone()));
                Err(kind)
            }
        }
    }

    /// Connects and greets, and also returns the incarnation of the peer. A failed admission closes the connection.
    async fn dial_quic(
        &self,
        peer: &Arc<PeerEntry>,
        shared: &Shared,
        address: SocketAddr,
    ) -> Result<(Connection, u64), AskErrorKind> {
        let refused = |error: ConnectionError| match error {
            ConnectionError::TransportError(error) => AskErrorKind::NotAdmitted(error.to_string()),
            ConnectionError::ApplicationClosed(_) => {
                AskErrorKind::NotAdmitted("it closed the connection: its log may say why".to_owned())
            }
            _ => AskErrorKind::Connect,
        };
        let connecting = {
            let is_for_calls = std::ptr::eq(shared, &peer.quic.calls);
            let _runtime = self.control.as_ref().filter(|_| is_for_calls).map(ControlPlane::enter);
            let silence_max = if is_for_calls { SILENCE_MAX } else { self.dead_after() };
            self.dialler.connect(address, shared.window, silence_max).map_err(|_| AskErrorKind::Connect)?
        };
        let connection = connecting.await.map_err(refused)?;
        let dialled = Dialled(Some(connection.clone()));
        let shown = peer_of(&connection).map_err(AskErrorKind::NotAdmitted)?;
        self.must_be(shown, Some(peer.id))?;
        peer.protocol.store(tls::number_of(protocol_of(&connection).as_deref()), Relaxed);
        let stream = connection.open_bi().await.map_err(refused)?;
        let mut framed = Framed::new(Transport::quic(stream));
        framed.belongs_to(peer);
        self.auth.put_hello(&mut framed);
        framed.flush(self.settings.connect_timeout).await?;
        framed.finish();
        let first = framed.next(Expect::Hello).await;
        let checked = self.auth.authenticate(first, peer.id, address);
        let (hello, _) = checked.map_err(|why| AskErrorKind::NotAdmitted(why.to_string()))?;
        Ok((dialled.keep(), hello.state.profile.incarnation))
    }
}

/// Closes a connection whose greeting fails or is given up.
struct Dialled(Option<Connection>);

impl Dialled {
    fn keep(mut self) -> Connection {
        self.0.take().expect("it is kept once")
    }
}

impl Drop for Dialled {
    fn drop(&mut self) {
        if let Some(connection) = self.0.take() {
            close(&connection);
        }
    }
}
