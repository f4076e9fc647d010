//! One origin's connection pool: idle HTTP/1.1 connections, shared HTTP/2 ones, and connecting.
//!
//! The newest idle connection is used first, because its congestion window is still open, and so that the others expire.

use super::{
    Access, BoxError, ServiceConnectors,
    connector::{Opened, Wanted},
    error::FetchErrorKind,
    exchange::Connection,
    framing,
    http1::Http1,
    http2::Shared,
    metrics::Counters,
    owner::Owner,
    settings::PoolSettings,
    sharing::Sharing,
    stream::{Behind, Carrier, Stream},
    target::{OriginUrl, Outgoing},
    tls::{self, Tls},
};
use parking_lot::Mutex;
use rustls_pki_types::ServerName;
use starling_portable::dial::{Addresses, Dialer, Gate};
use starling_proto::FieldList;
use std::{
    collections::{HashMap, VecDeque},
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    net::UnixStream,
    time::{Instant, timeout},
};
use tokio_util::task::TaskTracker;

/// Limit on idle connections per origin and HTTP version.
const IDLE_MAX: usize = 256;

/// Caps the connection age, so that `Instant` arithmetic cannot overflow.
const AGE_LIMIT: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Connections are kept warm for this long after a response.
const WARM_FOR: Duration = Duration::from_secs(600);

/// An idle connection that may hold a worker of the origin waits this long for another request. A busy node still reuses it.
pub(super) const BRIEF_IDLE: Duration = Duration::from_millis(50);

/// The requests that a connection serves.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Name {
    /// `None` without TLS.
    pub(super) sni: Option<ServerName<'static>>,
    owner: Owner,
}

/// The connection that a request needs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    Http1,
    Own,
    Any,
}

/// An origin's connections. Each serves only requests for its [`Name`].
pub(super) struct Connections {
    pub(super) place: OriginUrl,
    pub(super) dialer: Dialer,
    connectors: Option<ServiceConnectors>,
    tls: Option<Tls>,
    idle: Mutex<VecDeque<Box<Http1>>>,
    shared: Mutex<Vec<Arc<Shared>>>,
    sharing: Arc<Sharing>,
    /// Held while a connection is made to an origin that may speak HTTP/2: others for the same name will share it.
    making: Mutex<HashMap<Name, Arc<tokio::sync::Mutex<()>>>>,
    /// Notified when a connection is about to be made. Before the first one there is nothing to prune.
    pub(super) connecting: tokio::sync::Notify,
    speaks_http1: AtomicBool,
    warm_connections: usize,
    /// Only the operator can ask for that, because many servers give a thread to a connection that has sent nothing.
    warms_http1: bool,
    /// The last sign that the origin keeps connections open: when it came, for which name, and how long they may idle.
    last_kept: Mutex<Option<(Instant, Name, Duration)>>,
    keep_alive: Duration,
    age_max: Duration,
    connect_timeout: Duration,
    head_bytes_max: usize,
    pub(super) tasks: TaskTracker,
    counters: Arc<Counters>,
}

type Dialed = (Box<dyn Carrier>, Option<Behind>);

pub(super) type ConnectError = (FetchErrorKind, Option<BoxError>);

impl Connections {
    pub(super) fn new(
        place: OriginUrl,
        tls: Option<Tls>,
        settings: &PoolSettings,
        access: Access,
        tasks: TaskTracker,
        counters: Arc<Counters>,
    ) -> Self {
        let addresses = Addresses::new(&place.host, place.port, settings.connection_age_max, tasks.clone());
        Self {
            warms_http1: settings.warm_connections.is_some(),
            warm_connections: settings.warm_connections.unwrap_or(usize::from(!place.is_local())),
            last_kept: Mutex::default(),
            place,
            dialer: Dialer::new(addresses, access.reach.map(|reach| Box::new(reach) as Box<dyn Gate>)),
            connectors: access.connectors,
            tls,
            idle: Mutex::default(),
            shared: Mutex::default(),
            sharing: Arc::default(),
            making: Mutex::default(),
            connecting: tokio::sync::Notify::new(),
            speaks_http1: AtomicBool::new(false),
            keep_alive: settings.keep_alive,
            age_max: settings.connection_age_max.min(AGE_LIMIT),
            connect_timeout: settings.connect_timeout,
            head_bytes_max: settings.head_bytes_max,
            tasks,
            counters,
        }
    }

    /// Gets a connection for one request. `after` requires one opened after that time. `is_alone` requires
    /// HTTP/1.1, for an upgrade or a login.
    pub(super) async fn take(
        &self,
        request: &Outgoing,
        after: Option<Instant>,
        is_alone: bool,
    ) -> Result<Connection, ConnectError> {
        // Some pools are never pruned, such as that of `forward_auth`.
        self.dialer.addresses.renew_if_due();
        let sni = self.tls.as_ref().map(|tls| tls.name(&request.authority));
        let name = Name { sni, owner: request.owner.clone() };
        if after.is_none() && !self.is_http1() {
            self.keep_warm(Instant::now(), &name, self.keep_alive);
        }
        if after.is_none()
            && let Some(connection) = self.take_idle(&name)
        {
            self.counters.reuses.increment();
            return Ok(Connection::Http1(connection));
        }
        let need = match is_alone {
            true => Need::Http1,
            false if self.sharing.allows(request) => Need::Any,
            false => Need::Own,
        };
        if !is_alone && let Some(stream) = self.take_shared(&name, after, need) {
            return Ok(stream);
        }
        self.connecting.notify_one();
        match Box::pin(timeout(self.connect_timeout, self.make(name, after, need))).await {
            Ok(made) => made,
            Err(_) => Err((FetchErrorKind::ConnectTimeout, None)),
        }
    }

    /// How long an HTTP/1.1 connection may idle after a response with these fields.
    pub(super) fn idle_max_after(&self, fields: &FieldList, owner: &Owner) -> Duration {
        if owner.must_close(fields) {
            return Duration::ZERO;
        }
        let granted = framing::keep_alive(fields, self.keep_alive);
        // Apache counts an idle connection against its workers, so those of a few idle nodes would keep all others waiting.
        let holds_worker = fields
            .get("server")
            .is_some_and(|server| server.split(|byte| *byte == b'/').next() == Some(b"Apache"));
        // A client's login lasts only as long as its connection.
        let is_wanted = self.warms_http1 || matches!(owner, Owner::Client(_));
        if holds_worker && !is_wanted { granted.min(BRIEF_IDLE) } else { granted }
    }

    /// Closes the idle HTTP/1.1 connections whose time is over.
    pub(super) fn close_expired(&self, now: Instant) {
        self.idle.lock().retain_mut(|connection| self.is_usable(connection, now));
    }

    /// Returns a connection to the pool. One that was opened for an upgrade to an HTTP/2 origin is dropped.
    pub(super) fn put_back(&self, connection: Box<Http1>, idle_max: Duration) {
        if !self.is_http1() && connection.name.owner == Owner::Everybody {
            return;
        }
        let now = Instant::now();
        let until = (now + idle_max.min(self.age_max)).min(connection.made + self.age_max);
        let Some(connection) = connection.rest(until, now) else { return };
        if self.warms_http1 {
            self.keep_warm(now, &connection.name, idle_max);
        }
        let mut idle = self.idle.lock();
        idle.push_back(connection);
        if idle.len() > IDLE_MAX {
            idle.pop_front();
        }
    }

    /// Drops all kept connections, after one has turned out to be dead. Requests under way end on theirs.
    pub(super) fn drop_kept(&self) {
        self.idle.lock().clear();
        self.shared.lock().clear();
    }

    /// Drops expired, closed and surplus connections, and renews the addresses. Called periodically.
    pub(super) fn prune(&self, now: Instant) {
        self.dialer.addresses.renew_if_due();
        self.close_expired(now);
        let is_over = |since: Instant| now.saturating_duration_since(since) >= self.keep_alive;
        let (mut all, mut idle) = (self.shared.lock(), 0);
        all.sort_by_cached_key(|shared| std::cmp::Reverse(shared.idle_since()));
        all.retain(|shared| {
            let since = shared.idle_since();
            idle += usize::from(since.is_some());
            self.takes_requests(shared, now) && !since.is_some_and(|since| is_over(since) || idle > IDLE_MAX)
        });
    }

    /// Opens a connection if too few are ready for the next request. After a failure it waits for another response.
    pub(super) async fn warm(&self) {
        let recent = self.last_kept.lock().clone().filter(|(at, ..)| at.elapsed() < WARM_FOR);
        let Some((_, name, idle_max)) = recent else { return };
        if self.is_http1() && !self.warms_http1 {
            return;
        }
        let idle = self.idle.lock().iter().filter(|connection| connection.name == name).count();
        let is_ready = |shared: &&Arc<Shared>| {
            // While requests share, a connection in use serves as well as an idle one.
            shared.name == name
                && (shared.idle_since().is_some() || (self.sharing.is_on() && shared.has_room()))
        };
        if idle + self.shared.lock().iter().filter(is_ready).count() >= self.warm_connections {
            return;
        }
        match timeout(self.connect_timeout, self.make(name, None, Need::Own)).await {
            Ok(Ok(Connection::Http1(mut connection))) if self.warms_http1 => {
                connection.idle_until(connection.made + idle_max.min(self.age_max));
                self.idle.lock().push_front(connection);
            }
            Ok(Ok(_)) => {}
            Ok(Err(_)) | Err(_) => *self.last_kept.lock() = None,
        }
    }

    /// The number of idle HTTP/1.1 connections.
    pub(super) fn idle(&self) -> usize {
        self.idle.lock().len()
    }

    /// Whether a connection awaits this owner's next request.
    pub(super) fn has_one_of(&self, owner: &Owner) -> bool {
        let is_idle = self.idle.lock().iter().any(|connection| connection.name.owner == *owner);
        is_idle || self.shared.lock().iter().any(|shared| shared.name.owner == *owner)
    }

    fn keep_warm(&self, now: Instant, name: &Name, idle_max: Duration) {
        if !matches!(name.owner, Owner::Client(_)) {
            *self.last_kept.lock() = Some((now, name.clone(), idle_max));
        }
    }

    fn take_idle(&self, name: &Name) -> Option<Box<Http1>> {
        loop {
            let mut connection = {
                let mut idle = self.idle.lock();
                let newest = idle.iter().rposition(|connection| connection.name == *name)?;
                idle.remove(newest)?
            };
            if self.is_usable(&mut connection, Instant::now()) {
                return Some(connection);
            }
        }
    }

    fn take_shared(&self, name: &Name, after: Option<Instant>, need: Need) -> Option<Connection> {
        let (mut all, now, may_share) = (self.shared.lock(), Instant::now(), need == Need::Any);
        let fits = |shared: &Shared| shared.name == *name && after.is_none_or(|after| shared.made > after);
        loop {
            let free = all.iter().enumerate().filter_map(|(at, shared)| {
                let warmth = shared.warmth();
                ((warmth.is_some() || (may_share && shared.has_room())) && fits(shared))
                    .then_some((warmth, at))
            });
            // An idle connection goes first, in case the response is large after all.
            let (_, at) = free.max()?;
            if self.takes_requests(&all[at], now) {
                self.counters.reuses.increment();
                return Some(Connection::Http2(all[at].stream(true, may_share)));
            }
            // Streams under way hold their connection, and end on it.
            all.swap_remove(at);
        }
    }

    fn is_usable(&self, connection: &mut Http1, now: Instant) -> bool {
        !connection.is_over(now) && !self.dialer.addresses.has_forgotten_since(connection.made)
    }

    fn takes_requests(&self, shared: &Shared, now: Instant) -> bool {
        let is_retired = shared.meter.is_retired() || self.dialer.addresses.has_forgotten_since(shared.made);
        shared.is_open() && now < shared.made + self.age_max && !is_retired
    }

    #[starling_base::boxed]
    async fn make(&self, name: Name, after: Option<Instant>, need: Need) -> Result<Connection, ConnectError> {
        if need != Need::Any || self.is_http1() {
            return self.connect(name, need).await;
        }
        let making = ConnectLock::of(self, &name);
        let turn = making.lock.lock().await;
        if let Some(stream) = self.take_shared(&name, after, need) {
            return Ok(stream);
        }
        // The origin may have turned out to lack HTTP/2 during the wait.
        if self.speaks_http1.load(Relaxed) {
            drop(turn);
        }
        self.connect(name.clone(), need).await
    }

    async fn connect(&self, name: Name, need: Need) -> Result<Connection, ConnectError> {
        let (made, is_alone) = (Instant::now(), need == Need::Http1);
        let stream = if let (Some(tls), Some(name)) = (&self.tls, &name.sni) {
            self.secure(tls, name, is_alone).await?
        } else {
            let (carrier, behind) = self.dial().await?;
            Stream::plain(carrier, self.place.is_h2c && !is_alone).through(behind)
        };
        self.counters.connects.increment();
        let is_http2 = stream.is_http2();
        if !is_alone {
            // An origin that turns out to lack HTTP/2 has yet to show that it keeps connections open.
            if !self.speaks_http1.swap(!is_http2, Relaxed) && !is_http2 {
                *self.last_kept.lock() = None;
            }
        }
        let new = NewConnection { io: stream, name, made, head_bytes_max: self.head_bytes_max };
        if !is_http2 {
            return Ok(Connection::Http1(Http1::new(new)));
        }
        let shared = Shared::open(new, self.sharing.clone(), &self.tasks)
            .await
            .map_err(|error| (FetchErrorKind::Connect, Some(error.into())))?;
        let stream = shared.stream(false, need == Need::Any);
        self.keep(shared);
        Ok(Connection::Http2(stream))
    }

    /// Whether it is known to speak no HTTP/2.
    pub(super) fn is_http1(&self) -> bool {
        (self.tls.is_none() && !self.place.is_h2c) || self.speaks_http1.load(Relaxed)
    }

    pub(super) async fn dial(&self) -> Result<Dialed, ConnectError> {
        self.open_carrier().await.map_err(|error| (FetchErrorKind::Connect, Some(error.into())))
    }

    async fn open_carrier(&self) -> io::Result<Dialed> {
        if let Some(socket) = &self.place.socket {
            return Ok((Box::new(UnixStream::connect(socket).await?), None));
        }
        let Some(scheme) = self.place.scheme_behind else {
            return Ok((Box::new(self.dialer.dial().await?), None));
        };
        let Some(ServiceConnectors { service, connectors }) = &self.connectors else {
            return Err(io::Error::other("only the definition of one service can name a connector"));
        };
        let wanted = Wanted {
            connector: self.place.host.clone(),
            service: service.to_string(),
            scheme: scheme.to_owned(),
        };
        let Opened { carrier, target, counter } = connectors.open(wanted).await?;
        let target = OriginUrl::parse(&target).map_err(io::Error::other)?;
        let place = OriginUrl { base: self.place.base.clone(), ..target };
        Ok((carrier, Some(Behind { place, counter })))
    }

    /// Handshakes with SNI `name`. If the server rejects it, retries with the name in the origin's URL.
    async fn secure(
        &self,
        tls: &Tls,
        name: &ServerName<'static>,
        is_alone: bool,
    ) -> Result<Stream, ConnectError> {
        let connector = tls.connector(is_alone).map_err(|error| (FetchErrorKind::Tls, Some(error.into())))?;
        let (carrier, behind) = self.dial().await?;
        let error = match connector.connect(name.clone(), carrier).await {
            Ok(stream) => return Ok(Stream::tls(stream).through(behind)),
            Err(error) => (FetchErrorKind::Tls, Some(tls::explain(error))),
        };
        let Some(own) = tls.instead_of(name) else { return Err(error) };
        let (carrier, behind) = self.dial().await?;
        let stream = connector.connect(own.clone(), carrier).await.map_err(|_| error)?;
        Ok(Stream::tls(stream).through(behind))
    }

    /// Adds a shared connection. At the limit, evicts the one that has been idle longest.
    fn keep(&self, shared: Arc<Shared>) {
        let mut all = self.shared.lock();
        all.push(shared);
        let idle = all.iter().enumerate().filter_map(|(at, shared)| Some((shared.idle_since()?, at)));
        let (count, oldest) = idle.fold((0, None), |(count, oldest), one| {
            (count + 1, Some(oldest.map_or(one, |oldest: (Instant, usize)| oldest.min(one))))
        });
        if let Some((_, at)) = oldest.filter(|_| count > IDLE_MAX) {
            all.swap_remove(at);
        }
    }
}

/// A newly opened connection and its parameters.
pub(super) struct NewConnection {
    pub(super) io: Stream,
    pub(super) name: Name,
    pub(super) made: Instant,
    pub(super) head_bytes_max: usize,
}

/// Serialises connecting for one name. The last holder removes it from the table.
struct ConnectLock<'a> {
    connections: &'a Connections,
    name: &'a Name,
    lock: Arc<tokio::sync::Mutex<()>>,
}

impl<'a> ConnectLock<'a> {
    fn of(connections: &'a Connections, name: &'a Name) -> Self {
        let lock = connections.making.lock().entry(name.clone()).or_default().clone();
        Self { connections, name, lock }
    }
}

impl Drop for ConnectLock<'_> {
    fn drop(&mut self) {
        let mut making = self.connections.making.lock();
        // One is held here, and one in the table.
        if Arc::strong_count(&self.lock) <= 2 {
            making.remove(self.name);
        }
    }
}
