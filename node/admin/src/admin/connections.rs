//! Admission control for the connections and requests of the admin API.
//!
//! Load balancers, Prometheus and health-check sidecars treat a silent node as dead, so other clients must not delay
//! them. Slow requests have their own limit, and a new connection evicts an idle one.

mod framing;

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, Weak},
    time::Duration,
};

use axum::{
    Router,
    body::Body,
    response::{IntoResponse, Response},
};
use http::{HeaderValue, Request, Version, header};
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
use starling_api::VERSION_FIELD;
use starling_base::listen::{self, ConnectionLimiter, ConnectionLimits, ConnectionPermit};
use starling_proto::traffic::Prefix;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    sync::{Semaphore, SemaphorePermit},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tokio_util::sync::CancellationToken;

use self::framing::{Credit, CreditReader};
use super::{ApiError, auth::attempts::name_client};

/// These paths are exempt from the request limit.
const ALWAYS_ANSWERED: [&str; 5] = ["/healthz", "/readyz", "/metrics", "/v1/status", "/v1/routes/adverts"];
/// The limit of all other requests in flight, across all listeners.
pub(super) const REQUESTS_MAX: usize = 256;
/// A short queue absorbs a burst of purges. It is smaller in tests, which hold both ends of each connection.
const WAITING_MAX: usize = if cfg!(test) { 8 } else { 1_024 };
/// A request that is queued for longer is refused.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The limit across all listeners. It leaves room for the exempt paths when the queue is full.
pub(super) const CONNECTIONS_MAX: usize = REQUESTS_MAX + WAITING_MAX + 64;
/// Time to a complete request head.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that requests in flight get when the node stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// The limits on discarding what a client still sends after the last response.
const LINGER_BYTES_MAX: u64 = 1 << 20;
const LINGER_READ_BYTES: usize = 64 << 10;
const LINGER_TIMEOUT: Duration = Duration::from_secs(2);

/// The limits that all listeners share.
#[derive(Clone)]
pub(super) struct Admission {
    limiter: ConnectionLimiter,
    connections: Arc<Mutex<Connections>>,
    requests: Requests,
}

/// The parts that serve a listener's connections.
#[derive(Clone)]
pub(super) struct Server {
    pub router: Router,
    /// The router here serves other machines that connect in cleartext. Without TLS, all clients get `router`.
    pub tls: Option<(TlsAcceptor, Router)>,
    pub admission: Admission,
}

/// The limit and the queue of slow requests.
#[derive(Clone)]
struct Requests {
    in_flight: Arc<Semaphore>,
    waiting: Arc<Semaphore>,
}

#[derive(Default)]
struct Connections {
    /// A logical clock that orders the uses of connections.
    clock: u64,
    open: BTreeMap<u64, Open>,
}

struct Open {
    /// The clock at the connection's start, or at the last start or end of a request.
    used: u64,
    is_busy: bool,
    _permit: ConnectionPermit,
    evicted: CancellationToken,
}

/// A connection's entry in [`Connections`]. Dropping it frees the permit.
struct Tracked {
    peer: IpAddr,
    /// Whether the peer is on this machine.
    is_local: bool,
    number: u64,
    evicted: CancellationToken,
    connections: Weak<Mutex<Connections>>,
}

impl Default for Admission {
    fn default() -> Self {
        let permits = |max| Arc::new(Semaphore::new(max));
        let requests = Requests { in_flight: permits(REQUESTS_MAX), waiting: permits(WAITING_MAX) };
        Self {
            limiter: ConnectionLimiter::new(ConnectionLimits::total(CONNECTIONS_MAX)),
            connections: Arc::default(),
            requests,
        }
    }
}

impl Requests {
    /// Takes a permit, after a short wait if necessary.
    async fn acquire(&self) -> Option<SemaphorePermit<'_>> {
        if let Ok(permit) = self.in_flight.try_acquire() {
            return Some(permit);
        }
        let _waiting = self.waiting.try_acquire().ok()?;
        tokio::time::timeout(WAIT_TIMEOUT, self.in_flight.acquire()).await.ok()?.ok()
    }
}

impl Admission {
    /// At the limit, this evicts the connection that has been idle longest. It never evicts a busy one.
    fn admit(&self, address: IpAddr, is_local: bool) -> Option<Tracked> {
        let mut connections = self.connections.lock();
        let permit = self.limiter.admit(address).ok().or_else(|| {
            let idle = connections.open.iter().filter(|(_, open)| !open.is_busy);
            let (number, _) = idle.min_by_key(|(_, open)| open.used)?;
            let number = *number;
            connections.open.remove(&number)?.evicted.cancel();
            self.limiter.admit(address).ok()
        })?;
        connections.clock += 1;
        let (number, evicted) = (connections.clock, CancellationToken::new());
        connections
            .open
            .insert(number, Open { used: number, is_busy: false, _permit: permit, evicted: evicted.clone() });
        Some(Tracked {
            peer: address,
            is_local,
            number,
            evicted,
            connections: Arc::downgrade(&self.connections),
        })
    }
}

impl Tracked {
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

impl Drop for Tracked {
    fn drop(&mut self) {
        if let Some(connections) = self.connections.upgrade() {
            connections.lock().open.remove(&self.number);
        }
    }
}

/// Marks a connection as busy while a request on it is under way.
struct Busy(Arc<Tracked>);

impl Busy {
    fn on(tracked: &Arc<Tracked>) -> Self {
        tracked.set_busy(true);
        Self(Arc::clone(tracked))
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.set_busy(false);
    }
}

/// Serves one listener until `stop`, and then drains its connections.
pub(super) async fn serve(listener: TcpListener, server: Server, stop: CancellationToken) {
    let connections = listen::accept(&listener, &stop, None, |(stream, peer)| {
        let tracked = server.admission.admit(peer.ip(), is_of_this_machine(&stream, peer.ip()))?;
        Some(receive(stream, server.clone(), tracked, stop.clone()))
    })
    .await;
    drop(listener);
    if connections.drain(STOP_TIMEOUT).await.aborted > 0 {
        tracing::warn!("admin requests were cut off at the end");
    }
}

/// Serves the clients in `networks` until `stop`. Their connections end with this call, without a drain.
pub(super) async fn serve_networks(
    listener: &TcpListener,
    networks: &[Prefix],
    server: Server,
    stop: &CancellationToken,
) {
    let connections = listen::accept(listener, stop, None, |(stream, peer)| {
        if !networks.iter().any(|network| network.contains(&peer.ip())) {
            tracing::debug!(%peer, "a client is outside the allowed networks");
            return None;
        }
        let tracked = server.admission.admit(peer.ip(), is_of_this_machine(&stream, peer.ip()))?;
        Some(receive(stream, server.clone(), tracked, stop.clone()))
    })
    .await;
    drop(connections);
}

fn is_of_this_machine(stream: &TcpStream, peer: IpAddr) -> bool {
    peer.to_canonical().is_loopback() || stream.local_addr().is_ok_and(|own| own.ip() == peer)
}

/// The type of a TLS record that begins a handshake (RFC 8446 section 5.1); no HTTP request begins so.
const HANDSHAKE: u8 = 22;

/// Detects whether the client uses TLS. Clients on this machine do not need it.
async fn receive(stream: TcpStream, server: Server, tracked: Tracked, stop: CancellationToken) {
    let Server { router, tls, admission } = server;
    let Some((tls, cleartext)) = tls else {
        return serve_http(stream, router, tracked, admission.requests, stop).await;
    };
    let evicted = tracked.evicted.clone();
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
        () = evicted.cancelled() => return,
        () = stop.cancelled() => return,
    };
    match begun {
        Ok(Ok(Begun::Tls(stream))) => serve_http(stream, router, tracked, admission.requests, stop).await,
        Ok(Ok(Begun::Clear(stream))) => {
            let router = if tracked.is_local { router } else { cleartext };
            serve_http(stream, router, tracked, admission.requests, stop).await;
        }
        Ok(Err(error)) => tracing::debug!(%error, "an admin connection did not begin"),
        Err(_) => tracing::debug!("an admin connection did not begin in time"),
    }
}

enum Begun {
    Tls(Box<TlsStream<TcpStream>>),
    Clear(TcpStream),
}

async fn serve_http(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    router: Router,
    tracked: Tracked,
    requests: Requests,
    stop: CancellationToken,
) {
    let (evicted, tracked) = (tracked.evicted.clone(), Arc::new(tracked));
    let (mut reader, mut writer) = tokio::io::split(stream);
    let credit = Credit::unlimited();
    let halves = tokio::io::join(CreditReader { reader: &mut reader, credit: credit.clone() }, &mut writer);
    let service = service_fn(|request: Request<Incoming>| {
        // `hyper` begins to read the body before it polls the future.
        let request = request.map(|body| credit.begin_body(body));
        answer(router.clone(), request, Arc::clone(&tracked), requests.clone())
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        // Uploads are read in pieces of this length.
        .max_buf_size(128 << 10)
        .serve_connection(TokioIo::new(halves), service);
    let mut connection = Box::pin(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        // Only an idle connection is evicted.
        () = evicted.cancelled() => return,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.as_mut().await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "an admin connection ended early");
    }

    drop(connection);
    tokio::select! {
        _ = tokio::time::timeout(LINGER_TIMEOUT, linger(reader.unsplit(writer))) => {}
        () = evicted.cancelled() => {}
        () = stop.cancelled() => {}
    }
}

/// Closes in stages (RFC 9112 section 9.6). Many clients send a whole body before they read, and a reset would hide its refusal.
async fn linger(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> std::io::Result<u64> {
    stream.shutdown().await?;
    let mut rest = BufReader::with_capacity(LINGER_READ_BYTES, stream.take(LINGER_BYTES_MAX));
    tokio::io::copy_buf(&mut rest, &mut tokio::io::sink()).await
}

async fn answer(
    router: Router,
    mut request: Request<Body>,
    tracked: Arc<Tracked>,
    requests: Requests,
) -> Result<Response, std::convert::Infallible> {
    let _busy = Busy::on(&tracked);
    let _permit = match ALWAYS_ANSWERED.contains(&request.uri().path()) {
        true => None,
        false => match requests.acquire().await {
            Some(permit) => Some(permit),
            None => return Ok(refused().into_response()),
        },
    };
    // A plain `proxy_pass` of nginx adds no field, and shows only in its version.
    if request.version() < Version::HTTP_11 {
        request.headers_mut().entry(header::VIA).or_insert(HeaderValue::from_static("1.0 unknown"));
    }
    name_client(request.headers_mut(), tracked.peer, tracked.is_local);
    let is_of_api = request.uri().path().starts_with("/v1/");
    let mut response = TowerToHyperService::new(router).call(request).await?;
    if is_of_api {
        response.headers_mut().entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
        response.headers_mut().insert(VERSION_FIELD, HeaderValue::from_static(env!("CARGO_PKG_VERSION")));
    }
    Ok(response)
}

fn refused() -> ApiError {
    let message = format!("{REQUESTS_MAX} requests to the admin API are under way here already; try again");
    ApiError::unavailable(message)
}
