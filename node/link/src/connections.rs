//! The QUIC connections to a peer, opened as they are needed.
//!
//! | connection | carries | stream window |
//! | --- | --- | --- |
//! | `calls` | calls | the longest reply |
//! | `fetches` | the first fetches | large, for high-latency paths |
//! | `overflow` | further fetches | small |
//!
//! A body is read at its client's pace, and unread data also counts against the connection (RFC 9000 section 4.1). A
//! connection's window therefore covers all of its streams' windows. A stalled reader blocks no other stream, and
//! memory stays bounded.

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use quinn::{Connection, ConnectionError};
use starling_proto::wire::{self, Message};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use super::{
    Inner,
    error::AskErrorKind,
    frame::{Expect, Framed, HEADER_BYTES},
    peers::{CALLS_MAX, PeerEntry},
    quic::{close, peer_of, protocol_of},
    tls,
    transport::Transport,
};

/// The window of a reply, which is read as it arrives.
const CALL_BYTES: u32 = (wire::Reply::BYTES_MAX + HEADER_BYTES) as u32;
/// The window of a body: 100 ms at 20 MB/s.
const FETCH_BYTES: u32 = 2 << 20;
/// The window of an overflow body: 100 ms at 2.5 MB/s.
const OVERFLOW_BYTES: u32 = 256 << 10;

/// The flow-control limits of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    /// The window of one response.
    pub(super) stream_bytes: u32,
    /// The limit of concurrent responses.
    streams_max: usize,
}

impl Window {
    pub(super) fn connection_bytes(self) -> u64 {
        u64::from(self.stream_bytes).saturating_mul(self.streams_max as u64)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Use {
    Call,
    Fetch,
}

/// The connections to one peer.
pub(super) struct Connections {
    calls: Shared,
    fetches: Shared,
    overflow: Shared,
}

impl Connections {
    /// Allows `fetches_max` concurrent fetches, of which the first `wide_max` get large windows.
    pub(super) fn new(fetches_max: usize, wide_max: usize) -> Self {
        Self {
            calls: Shared::new(CALL_BYTES, CALLS_MAX),
            fetches: Shared::new(FETCH_BYTES, wide_max.min(fetches_max)),
            overflow: Shared::new(OVERFLOW_BYTES, fetches_max),
        }
    }

    /// Picks the connection for a new stream, and takes a permit.
    fn place(&self, of: Use) -> Option<(&Shared, OwnedSemaphorePermit)> {
        let order: &[&Shared] = match of {
            Use::Call => &[&self.calls],
            Use::Fetch => &[&self.fetches, &self.overflow],
        };
        order.iter().find_map(|shared| Some((*shared, shared.places.clone().try_acquire_owned().ok()?)))
    }

    pub(super) fn close_idle(&self, idle_timeout: Duration) {
        for shared in self.all() {
            shared.close_if_idle(idle_timeout);
        }
    }

    fn all(&self) -> [&Shared; 3] {
        [&self.calls, &self.fetches, &self.overflow]
    }
}

/// A connection that several streams share.
struct Shared {
    window: Window,
    /// One for each stream.
    places: Arc<Semaphore>,
    open: Mutex<Option<Open>>,
    /// Held while dialling. It stores the last failure for the tasks that waited.
    dialling: tokio::sync::Mutex<Option<(Instant, AskErrorKind)>>,
}

struct Open {
    connection: Connection,
    address: SocketAddr,
    used: Instant,
}

impl Shared {
    fn new(stream_bytes: u32, streams_max: usize) -> Self {
        Self {
            window: Window { stream_bytes, streams_max },
            places: Arc::new(Semaphore::new(streams_max)),
            open: Mutex::default(),
            dialling: tokio::sync::Mutex::default(),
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

    fn set(&self, connection: Connection, address: SocketAddr) {
        let open = Open { connection, address, used: Instant::now() };
        if let Some(before) = self.open.lock().replace(open) {
            close(&before.connection);
        }
    }

    fn close_if_idle(&self, idle_timeout: Duration) {
        let mut open = self.open.lock();
        // A task that takes a permit later must take the lock to get the connection.
        let is_idle = self.places.available_permits() == self.window.streams_max;
        let is_old =
            |open: &mut Open| open.used.elapsed() >= idle_timeout || open.connection.close_reason().is_some();
        if is_idle && let Some(old) = open.take_if(is_old) {
            close(&old.connection);
        }
    }
}

impl Inner {
    /// Opens a stream for one request. Also returns whether the connection is new.
    pub(super) async fn quic_stream(
        &self,
        peer: &Arc<PeerEntry>,
        address: SocketAddr,
        of: Use,
    ) -> Result<(Framed, bool), AskErrorKind> {
        let (shared, place) = peer.quic.place(of).ok_or(AskErrorKind::Full)?;
        let within = self.settings.connect_timeout;
        let opened = timeout(within, async {
            let (connection, is_fresh) = self.quic_connection(peer, shared, address).await?;
            match connection.open_bi().await {
                Ok(streams) => Ok((streams, is_fresh)),
                // The connection has just closed, so redial once.
                Err(_) if !is_fresh => {
                    let (connection, _) = self.quic_connection(peer, shared, address).await?;
                    let streams = connection.open_bi().await.map_err(|_| AskErrorKind::Broken)?;
                    Ok((streams, true))
                }
                Err(_) => Err(AskErrorKind::Broken),
            }
        });
        let ((send, recv), is_fresh) = opened.await.unwrap_or(Err(AskErrorKind::Connect))?;
        Ok((Framed::new(Transport::Quic { send, recv, _place: Some(place) }), is_fresh))
    }

    async fn quic_connection(
        &self,
        peer: &Arc<PeerEntry>,
        shared: &Shared,
        address: SocketAddr,
    ) -> Result<(Connection, bool), AskErrorKind> {
        if let Some(connection) = shared.get(address) {
            return Ok((connection, false));
        }
        let since = Instant::now();
        let mut failure = shared.dialling.lock().await;
        if let Some(connection) = shared.get(address) {
            return Ok((connection, false));
        }
        if let Some((at, kind)) = &*failure
            && *at >= since
        {
            return Err(kind.clone());
        }
        match self.dial_quic(peer, shared.window, address).await {
            Ok(connection) => {
                peer.counters.connects.add(1);
                shared.set(connection.clone(), address);
                Ok((connection, true))
            }
            Err(kind) => {
                *failure = Some((Instant::now(), kind.clone()));
                Err(kind)
            }
        }
    }

    /// Connects and greets. A failed admission closes the connection.
    async fn dial_quic(
        &self,
        peer: &Arc<PeerEntry>,
        window: Window,
        address: SocketAddr,
    ) -> Result<Connection, AskErrorKind> {
        let refused = |error: ConnectionError| match error {
            ConnectionError::TransportError(error) => AskErrorKind::NotAdmitted(error.to_string()),
            ConnectionError::ApplicationClosed(_) => {
                AskErrorKind::NotAdmitted("it closed the connection: its log may say why".to_owned())
            }
            _ => AskErrorKind::Connect,
        };
        let connecting = self.dialler.connect(address, window).map_err(|_| AskErrorKind::Connect)?;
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
        checked.map_err(|why| AskErrorKind::NotAdmitted(why.to_string()))?;
        Ok(dialled.keep())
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
