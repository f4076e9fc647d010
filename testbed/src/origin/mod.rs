//! An origin server: a real tree of files; below `/demo/` resources that are large, slow, tagged,
//! private, or that break; endless exchanges below `/held/`; and the [versioned origin](crate::versioned) at `/o/` and `/control/`.
//!
//! It is written apart from the cache that it is put behind: it shares no parser with it, so that a mistake
//! in one does not hide in the other. It speaks HTTP/1.1 in clear and is meant for loopback.

pub(crate) mod body;
mod demo;
pub(crate) mod entity;
pub(crate) mod held;
mod pattern;
mod site;
mod stats;

use std::{
    io,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use http::{Method, Request, Response, StatusCode};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use pattern::pattern;
pub use stats::{Snapshot, Stats};

use crate::versioned;

use body::{Body, Counted};
use site::Site;

/// An idle connection is closed after this time.
const HEAD_TIMEOUT: Duration = Duration::from_secs(75);

const CONNECTION_TIMEOUT: Duration = Duration::from_secs(3600);

/// How long requests may take to end after a stop was asked for.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub struct Settings {
    pub listen: SocketAddr,
    pub root: PathBuf,
    /// Whether each request is written to standard error.
    pub log: bool,
    /// More connections than this wait to be accepted.
    pub connections_max: usize,
    /// The file that preserves content versions across restarts.
    pub content_versions: Option<PathBuf>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            listen: SocketAddr::from(([127, 0, 0, 1], 0)),
            root: PathBuf::from("/usr/share/doc"),
            log: false,
            connections_max: 4096,
            content_versions: None,
        }
    }
}

/// Why an origin did not start. Nothing is left running.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("cannot serve {}: {source}", root.display())]
    Root { root: PathBuf, source: io::Error },
    #[error("cannot listen on {listen}: {source}")]
    Listen { listen: SocketAddr, source: io::Error },
    #[error(transparent)]
    VersionedOrigin(#[from] versioned::VersionStoreError),
}

/// A running origin. Dropped, it stops by itself; [`Origin::stop`] also waits.
pub struct Origin {
    addr: SocketAddr,
    stats: Arc<Stats>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Origin {
    /// Starts to listen and serve.
    pub async fn start(settings: Settings) -> Result<Self, StartError> {
        let root = settings.root;
        let site = Site::new(&root).map_err(|source| StartError::Root { root, source })?;
        let unavailable = |source| StartError::Listen { listen: settings.listen, source };
        let listener = TcpListener::bind(settings.listen).await.map_err(unavailable)?;
        let addr = listener.local_addr().map_err(unavailable)?;
        let versioned = versioned::Server::new(settings.content_versions.as_deref())?;
        let stats = Arc::new(Stats::default());
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        let held = held::Server { stop: stop.clone(), tasks: tasks.clone() };
        let server = Arc::new(Server { site, versioned, held, stats: Arc::clone(&stats), log: settings.log });
        let accepting = Accepting {
            listener,
            server,
            slots: Arc::new(Semaphore::new(settings.connections_max)),
            stop: stop.clone(),
            tasks: tasks.clone(),
        };
        tasks.spawn(accepting.run());
        tasks.close();
        Ok(Self { addr, stats, stop, tasks })
    }

    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    pub fn stats(&self) -> Snapshot {
        self.stats.snapshot()
    }

    /// Stops accepting, gives requests a few seconds to finish, and waits until all connections are closed.
    pub async fn stop(self) {
        self.stop.cancel();
        self.tasks.wait().await;
    }
}

impl Drop for Origin {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// The task that takes connections.
struct Accepting {
    listener: TcpListener,
    server: Arc<Server>,
    slots: Arc<Semaphore>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Accepting {
    async fn run(self) {
        loop {
            let accept = async {
                let slot = Arc::clone(&self.slots).acquire_owned().await;
                (slot, self.listener.accept().await)
            };
            let (slot, accepted) = tokio::select! {
                () = self.stop.cancelled() => return,
                accepted = accept => accepted,
            };
            let Ok((stream, _)) = accepted else {
                // The process is out of descriptors until some connections close.
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            };
            let (server, stop) = (Arc::clone(&self.server), self.stop.clone());
            self.tasks.spawn(async move {
                let _slot = slot;
                server.serve(stream, stop).await;
            });
        }
    }
}

struct Server {
    site: Site,
    versioned: versioned::Server,
    held: held::Server,
    stats: Arc<Stats>,
    log: bool,
}

impl Server {
    async fn serve(self: Arc<Self>, stream: TcpStream, stop: CancellationToken) {
        self.stats.connected();
        // Nagle's algorithm would delay small responses. A failure is harmless.
        let _ = stream.set_nodelay(true);
        let client_ip = stream.peer_addr().ok().map(|peer| peer.ip());
        let service = service_fn(|request| {
            let server = Arc::clone(&self);
            async move { Ok::<_, std::convert::Infallible>(server.answer(request, client_ip).await) }
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_TIMEOUT)
            .serve_connection(TokioIo::new(stream), service)
            .with_upgrades();
        let mut connection = std::pin::pin!(connection);
        tokio::select! {
            // A broken connection is its client's affair, or was asked for (`/demo/die`).
            _ = tokio::time::timeout(CONNECTION_TIMEOUT, connection.as_mut()) => return,
            () = stop.cancelled() => connection.as_mut().graceful_shutdown(),
        }
        let _ = tokio::time::timeout(STOP_TIMEOUT, connection).await;
    }

    async fn answer(&self, request: Request<Incoming>, client_ip: Option<IpAddr>) -> Response<Counted> {
        let began = Instant::now();
        let (method, target) = (request.method().clone(), request.uri().clone());
        let count = self.stats.asked(target.path());
        let response = if target.path() == "/demo" || target.path().starts_with("/demo/") {
            demo::answer(request, count, &self.stats).await
        } else if versioned::Server::has(target.path()) {
            self.versioned.answer(request, client_ip).await
        } else if target.path().starts_with(held::PATH) {
            self.held.answer(request, client_ip)
        } else if matches!(method, Method::GET | Method::HEAD) {
            self.site.answer(&request).await
        } else {
            entity::message(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD here\n")
        };
        if self.log {
            eprintln!(
                "{method} {target} {} head after {} ms",
                response.status().as_u16(),
                began.elapsed().as_millis()
            );
        }
        let response = if method == Method::HEAD { response.map(|_| body::empty()) } else { response };
        response.map(|body: Body| Counted::new(body, Arc::clone(&self.stats)))
    }
}

#[cfg(test)]
mod tests;
