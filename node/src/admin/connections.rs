//! Who gets a connection to the admin API, and whose request is taken on.
//!
//! A load balancer that is not answered takes the node for dead, and so do Prometheus and the announcers of routes. So
//! nothing that others do here keeps them waiting: requests that may take long have a limit of their own, and a
//! connection that nothing is asked on gives its place to a new one.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use axum::{
    Router,
    response::{IntoResponse, Response},
};
use http::Request;
use hyper::{
    body::Incoming,
    server::conn::http1,
    service::{Service, service_fn},
};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    sync::{Semaphore, SemaphorePermit},
    task::JoinSet,
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tokio_util::sync::CancellationToken;

use super::ApiError;

/// What is answered at once, however much else is under way.
const ALWAYS_ANSWERED: [&str; 5] = ["/healthz", "/readyz", "/metrics", "/v1/status", "/v1/routes/adverts"];
/// Other requests under way, over all listeners.
pub(super) const REQUESTS_MAX: usize = 256;
/// More wait for a moment, so that a burst of purges is carried out and not refused. Tests hold both ends of each.
const WAITING_MAX: usize = if cfg!(test) { 8 } else { 1_024 };
/// For so long; then they are refused.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Connections at a time, over all listeners. There are always some on which no such request is under way.
pub(super) const CONNECTIONS_MAX: usize = REQUESTS_MAX + WAITING_MAX + 64;
/// Time to a complete request head.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Time given to requests under way when the node stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The places of all listeners; a cheap handle.
#[derive(Clone)]
pub(super) struct Places {
    connections: Arc<Mutex<Connections>>,
    requests: Requests,
}

/// What a listener answers with.
#[derive(Clone)]
pub(super) struct Answering {
    pub router: Router,
    /// With what it answers those on other machines who speak cleartext all the same. Without it, all do.
    pub tls: Option<(TlsAcceptor, Router)>,
    pub places: Places,
}

/// Who may ask for what takes long.
#[derive(Clone)]
struct Requests {
    under_way: Arc<Semaphore>,
    waiting: Arc<Semaphore>,
}

#[derive(Default)]
struct Connections {
    /// Counts what happens, so that it is known what happened first.
    clock: u64,
    open: BTreeMap<u64, Open>,
}

struct Open {
    /// When it was opened, or its last request began or ended.
    used: u64,
    is_busy: bool,
    leave: CancellationToken,
}

/// A connection's place; given back when dropped.
struct Place {
    number: u64,
    leave: CancellationToken,
    connections: Weak<Mutex<Connections>>,
}

impl Default for Places {
    fn default() -> Self {
        let places = |max| Arc::new(Semaphore::new(max));
        let requests = Requests { under_way: places(REQUESTS_MAX), waiting: places(WAITING_MAX) };
        Self { connections: Arc::default(), requests }
    }
}

impl Requests {
    /// A place for one more, if there is one soon.
    async fn take_on(&self) -> Option<SemaphorePermit<'_>> {
        if let Ok(place) = self.under_way.try_acquire() {
            return Some(place);
        }
        let _waiting = self.waiting.try_acquire().ok()?;
        tokio::time::timeout(WAIT_TIMEOUT, self.under_way.acquire()).await.ok()?.ok()
    }
}

impl Places {
    /// A place for a new connection. Where there is none the one that was idle for longest gives way; none gives way
    /// whose request is under way.
    fn enter(&self) -> Option<Place> {
        let mut connections = self.connections.lock();
        if connections.open.len() >= CONNECTIONS_MAX {
            let idle = connections.open.iter().filter(|(_, open)| !open.is_busy);
            let (number, _) = idle.min_by_key(|(_, open)| open.used)?;
            let number = *number;
            connections.open.remove(&number)?.leave.cancel();
        }
        connections.clock += 1;
        let (number, leave) = (connections.clock, CancellationToken::new());
        connections.open.insert(number, Open { used: number, is_busy: false, leave: leave.clone() });
        Some(Place { number, leave, connections: Arc::downgrade(&self.connections) })
    }
}

impl Place {
    fn set_busy(&self, is_busy: bool) {
        let Some(connections) = self.connections.upgrade() else { return };
        let mut connections = connections.lock();
        connections.clock += 1;
        let used = connections.clock;
        if let Some(open) = connections.open.get_mut(&self.number) {
            (open.used, open.is_busy) = (used, is_busy);
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if let Some(connections) = self.connections.upgrade() {
            connections.lock().open.remove(&self.number);
        }
    }
}

/// Marks a connection as busy while a request on it is under way.
struct Busy(Arc<Place>);

impl Busy {
    fn on(place: &Arc<Place>) -> Self {
        place.set_busy(true);
        Self(Arc::clone(place))
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.set_busy(false);
    }
}

/// Answers at one listener until `stop`, then finishes what is under way, within bounds.
pub(super) async fn serve(listener: TcpListener, answering: Answering, stop: CancellationToken) {
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => break,
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, _)) => {
                if let Some(place) = answering.places.enter() {
                    connections.spawn(receive(stream, answering.clone(), place, stop.clone()));
                }
            }
            // Out of file descriptors, or the client is gone already: the listener itself is fine.
            Err(error) => {
                tracing::warn!(%error, "an admin connection was not accepted");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
    drop(listener);
    let finish = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(STOP_TIMEOUT, finish).await.is_err() {
        tracing::warn!("admin requests were cut off at the end");
    }
}

/// The type of a TLS record that begins a handshake (RFC 8446 section 5.1); no HTTP request begins so.
const HANDSHAKE: u8 = 22;

/// Finds out whether the client speaks TLS. Load balancers, Prometheus and announcers of routes on this machine need none.
async fn receive(stream: TcpStream, answering: Answering, place: Place, stop: CancellationToken) {
    let Answering { router, tls, places } = answering;
    let Some((tls, in_clear)) = tls else {
        return converse(stream, router, place, places.requests, stop).await;
    };
    let leave = place.leave.clone();
    let begin = async {
        let mut first = [0];
        stream.peek(&mut first).await?;
        match first {
            [HANDSHAKE] => Ok(Begun::Tls(Box::new(tls.accept(stream).await?))),
            _ => Ok::<_, std::io::Error>(Begun::Clear(stream)),
        }
    };
    let begun = tokio::select! {
        begun = tokio::time::timeout(HEAD_TIMEOUT, begin) => begun,
        () = leave.cancelled() => return,
        () = stop.cancelled() => return,
    };
    match begun {
        Ok(Ok(Begun::Tls(stream))) => converse(stream, router, place, places.requests, stop).await,
        Ok(Ok(Begun::Clear(stream))) => {
            let is_near = stream.peer_addr().is_ok_and(|peer| peer.ip().to_canonical().is_loopback());
            let router = if is_near { router } else { in_clear };
            converse(stream, router, place, places.requests, stop).await;
        }
        Ok(Err(error)) => tracing::debug!(%error, "an admin connection did not begin"),
        Err(_) => tracing::debug!("an admin connection did not begin in time"),
    }
}

enum Begun {
    Tls(Box<TlsStream<TcpStream>>),
    Clear(TcpStream),
}

async fn converse(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    router: Router,
    place: Place,
    requests: Requests,
    stop: CancellationToken,
) {
    let (leave, place) = (place.leave.clone(), Arc::new(place));
    let service = service_fn(|request| answer(router.clone(), request, Arc::clone(&place), requests.clone()));
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        // Uploads are read in pieces of this length.
        .max_buf_size(128 << 10)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = std::pin::pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        // Nothing is under way on it.
        () = leave.cancelled() => return,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "an admin connection ended early");
    }
}

async fn answer(
    router: Router,
    request: Request<Incoming>,
    place: Arc<Place>,
    requests: Requests,
) -> Result<Response, std::convert::Infallible> {
    let _busy = Busy::on(&place);
    let _permit = match ALWAYS_ANSWERED.contains(&request.uri().path()) {
        true => None,
        false => match requests.take_on().await {
            Some(permit) => Some(permit),
            None => return Ok(refused().into_response()),
        },
    };
    TowerToHyperService::new(router).call(request).await
}

fn refused() -> ApiError {
    let message = format!("{REQUESTS_MAX} requests to the admin API are under way here already; try again");
    ApiError::unavailable(message)
}
