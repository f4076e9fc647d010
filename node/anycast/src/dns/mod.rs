//! An authoritative DNS server that steers each client to its PoPs.
//!
//! It answers from two things: the zones of the [`Settings`], and the [`Weights`] of the PoPs. Both may change at any time
//! and hold from the next query on. It keeps no zone file, transfers no zones, signs nothing and
//! resolves nothing for others.
//!
//! Queries are parsed strictly, replies are small, and each client's cost is bounded. A panic affects only the query
//! that caused it.
//!
//! Why not `hickory-server`: it starts a task for every datagram with no bound on them, and does not limit
//! connections or the queries on one. `hickory-proto` has the names and records; the loops around it are short.
//!
//! | file | what it does |
//! | --- | --- |
//! | [`settings`] | configuration |
//! | [`zone`] | name lookup |
//! | [`records`] | ordinary records beside the names that lead to PoPs |
//! | [`challenges`] | ACME DNS-01 records |
//! | [`cdns`] | which CDN a client is sent to |
//! | [`steer`], [`family`] | which PoP a client is sent to |
//! | [`clients`], [`journal`], [`learned`] | the locations and round trips of clients |
//! | [`query`], [`edns`] | query parsing |
//! | [`responder`], [`reply`] | from a query to its reply |
//! | [`limit`], [`cookie`] | against forged addresses |
//! | [`listen`], [`udp`], [`tcp`] | sockets and loops |
//! | [`metrics`] | what is counted |

mod cdns;
mod challenges;
mod clients;
mod cookie;
mod edns;
mod family;
#[doc(hidden)]
pub mod fuzz;
mod journal;
mod learned;
mod limit;
mod listen;
pub mod metrics;
mod query;
mod records;
mod reply;
mod responder;
pub mod settings;
mod steer;
mod tcp;
#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test's tasks end with its runtime")]
mod tests;
mod udp;
mod zone;

use std::{
    io,
    net::SocketAddr,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Instant,
};

use starling_base::output::low_port;
use starling_base::{
    listen::{ConnectionLimiter, ConnectionLimits},
    tasks::Tasks,
};
use starling_proto::traffic::{Prefix, Weights};
use tokio::{sync::watch, task::JoinSet};
use tokio_util::sync::CancellationToken;

pub use cdns::{Cdn, CdnChooser};
pub use clients::Locator;
pub use family::Family;
pub use listen::Listeners;
pub use metrics::{Counters, Reason};
pub use settings::{NameserverSettings, RateSettings, RecordSettings, Settings, TcpSettings, ZoneSettings};
pub use steer::{Candidate, Explanation};
pub use zone::SettingsError;

use self::responder::{Responder, Secrets, Transport};

/// A DNS server that is bound but not yet running.
pub struct Server {
    listeners: Listeners,
    answerer: Arc<Answerer>,
    weights: watch::Receiver<Arc<Weights>>,
}

/// A cheap handle for changing a running server's records.
#[derive(Clone)]
pub struct Names(Arc<Answerer>);

impl Names {
    /// Applies these settings, except for those of sockets. On error nothing changes.
    pub fn renew(&self, settings: &Settings) -> Result<(), SettingsError> {
        self.0.responder.set_names(settings)
    }

    /// Whether the server has a zone.
    pub fn is_serving(&self) -> bool {
        self.0.responder.has_zones()
    }

    /// Binds more sockets for this server, by `listen`, `udp_sockets` and `tcp`. On failure nothing is left bound.
    pub fn listen(&self, settings: &Settings) -> Result<Listeners, BindError> {
        Listeners::bind(settings, Answerer::new(Arc::clone(&self.0.responder), &settings.tcp, self.0.start))
    }

    /// Lets other CDNs answer for names that lead to the PoPs. Only the first call counts.
    pub fn share_with(&self, cdns: Box<dyn CdnChooser>) {
        self.0.responder.cdns.get_or_init(|| cdns);
    }

    /// Serves these TXT values for a few minutes, overriding the name's records. The name is lower case, without a
    /// trailing dot.
    pub fn prove(&self, name: &str, texts: Vec<String>) {
        self.0.responder.proofs.set(name, texts, self.0.now_ms());
    }
}

/// Why the DNS server cannot start.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// An address cannot be listened on.
    #[error("the node cannot listen for DNS on {address}: {source}{}", low_port(*address, source))]
    Listen { address: SocketAddr, source: io::Error },
    #[error(transparent)]
    Settings(#[from] SettingsError),
}

impl Settings {
    /// Validates the settings without binding sockets.
    pub fn check(&self) -> Result<(), SettingsError> {
        zone::Zones::new(self).map(|_| ())
    }

    /// Checks that a PoP's client prefix can ever match.
    pub fn check_clients(&self, prefix: &Prefix) -> Result<(), String> {
        let (bits, key) = match prefix {
            Prefix::V4(_) => (self.client_bits_v4, "client_bits_v4"),
            Prefix::V6(_) => (self.client_bits_v6, "client_bits_v6"),
        };
        if prefix.prefix_len() <= bits {
            return Ok(());
        }
        Err(format!(
            "{prefix} never matches: `dns.{key}` is {bits}, and no more of a client's address is looked at"
        ))
    }
}

impl Server {
    /// Checks the settings and binds all addresses; on failure nothing is left bound. It is to be called inside a
    /// runtime. Until weights are decided, names that lead to the PoPs are SERVFAIL.
    pub fn bind(settings: &Settings, mut weights: watch::Receiver<Arc<Weights>>) -> Result<Self, BindError> {
        let secrets = Secrets {
            cookie_key: rand::random(),
            cookie_epoch_s: rand::random(),
            limiter_seed: rand::random(),
        };
        let now = weights.borrow_and_update().clone();
        let responder = Responder::new(settings, &now, secrets)?;
        let answerer = Answerer::new(Arc::new(responder), &settings.tcp, Instant::now());
        Ok(Self { listeners: Listeners::bind(settings, Arc::clone(&answerer))?, answerer, weights })
    }

    /// The addresses bound, in the order of the settings, with the ports that the system chose for port 0; each is
    /// for UDP and TCP.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.listeners.addresses()
    }

    pub fn names(&self) -> Names {
        Names(self.answerer.clone())
    }

    pub fn counters(&self) -> Arc<Counters> {
        self.answerer.responder.counters.clone()
    }

    /// Answers until `shutdown`. Queries that came before are answered; that takes no longer than
    /// `tcp.write_timeout_ms`.
    #[starling_base::boxed]
    pub async fn run(self, shutdown: CancellationToken) {
        let mut tasks = JoinSet::new();
        tasks.keep("DNS weights", &shutdown, follow(self.weights, self.answerer, shutdown.clone()));
        self.listeners.run(shutdown).await;
        while tasks.join_next().await.is_some() {}
    }
}

/// Takes over new weights. When nobody sends any more, the last ones stay.
async fn follow(
    mut weights: watch::Receiver<Arc<Weights>>,
    answerer: Arc<Answerer>,
    shutdown: CancellationToken,
) {
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return,
            Ok(()) = weights.changed() => {}
        }
        let now = weights.borrow_and_update().clone();
        answerer.responder.set_weights(&now);
    }
}

/// The state that all loops share.
struct Answerer {
    responder: Arc<Responder>,
    tcp: TcpSettings,
    connections: ConnectionLimiter,
    start: Instant,
}

impl Answerer {
    fn new(responder: Arc<Responder>, tcp: &TcpSettings, start: Instant) -> Arc<Self> {
        let limits = ConnectionLimits {
            per_address: tcp.connections_per_address_max,
            ..ConnectionLimits::total(tcp.connections_max)
        };
        let counters = Arc::clone(&responder.counters);
        let connections = ConnectionLimiter::with_gauge(limits, move |open| counters.tcp_open.set(open));
        Arc::new(Self { responder, tcp: tcp.clone(), connections, start })
    }

    fn now_ms(&self) -> u64 {
        self.start.elapsed().as_millis() as u64
    }

    /// As [`Responder::respond`]; a panic is logged and is no reply.
    fn respond(&self, message: &[u8], peer: SocketAddr, transport: Transport, out: &mut Vec<u8>) -> bool {
        let now_ms = self.now_ms();
        // A panic can leave only counters and token buckets half-updated, which is harmless.
        let answered =
            catch_unwind(AssertUnwindSafe(|| self.responder.respond(message, peer, transport, now_ms, out)));
        answered.unwrap_or_else(|_| {
            self.responder.counters.panics.increment();
            tracing::error!(%peer, "the DNS server panicked on a query");
            false
        })
    }
}
