//! The door to DNS: an authoritative responder for the names of the service, which answers each client with the PoPs
//! that it should use.
//!
//! It answers from two things: the zones of the [`Settings`], and the [`Weights`] of the PoPs. Both may change at any time
//! and hold from the next query on. It keeps no zone file, transfers no zones, signs nothing and
//! resolves nothing for others.
//!
//! A query is read strictly and a reply is small; what a client may cost is limited. A query that makes the door
//! panic costs that query alone.
//!
//! Why not `hickory-server`: it starts a task for every datagram with no bound on them, and does not limit
//! connections or the queries on one. `hickory-proto` has the names and records; the loops around it are short.
//!
//! | file | what it does |
//! | --- | --- |
//! | [`settings`] | what the door is told |
//! | [`zone`] | names: what is there and what is not |
//! | [`records`] | ordinary records beside the names that lead to PoPs |
//! | [`challenges`] | texts that show to an authority whose a name is |
//! | [`steer`], [`family`] | which PoP a client is sent to |
//! | [`query`], [`edns`] | a message as a query, or why it is none |
//! | [`responder`], [`reply`] | from a query to its reply |
//! | [`limit`], [`cookie`] | against forged addresses |
//! | [`listen`], [`udp`], [`tcp`] | sockets and loops |
//! | [`metrics`] | what is counted |

mod challenges;
mod cookie;
mod edns;
mod family;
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
    thread::available_parallelism,
    time::Instant,
};

use starling_proto::traffic::{Prefix, Weights};
use tokio::{sync::watch, task::JoinSet};
use tokio_util::sync::CancellationToken;

pub use family::Family;
pub use metrics::{Counters, Reason};
pub use settings::{NameserverSettings, RateSettings, RecordSettings, Settings, TcpSettings, ZoneSettings};
pub use zone::SettingsError;

use self::{
    listen::Sockets,
    responder::{Responder, Secrets, Transport},
};
use crate::listen::{ConnectionLimiter, ConnectionLimits};
use crate::output::low_port;

/// The door, bound and not yet answering.
pub struct Server {
    sockets: Vec<Sockets>,
    answerer: Arc<Answerer>,
    weights: watch::Receiver<Arc<Weights>>,
}

/// What the door answers, to be changed while it does; a cheap handle.
#[derive(Clone)]
pub struct Names(Arc<Answerer>);

impl Names {
    /// From now on the zones of these settings are answered, and `nsid` holds; on an error all stays as it was.
    pub fn renew(&self, settings: &Settings) -> Result<(), SettingsError> {
        self.0.responder.set_names(settings)
    }

    /// These texts stand at a name for some minutes, in place of whatever else is there. The name is in lower case, without the
    /// dot at its end.
    pub fn prove(&self, name: &str, texts: Vec<String>) {
        self.0.responder.proofs.set(name, texts, self.0.now_ms());
    }
}

/// Why the door cannot open.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// An address cannot be listened on.
    #[error("the node cannot listen for DNS on {address}: {source}{}", low_port(*address, source))]
    Listen {
        /// Which.
        address: SocketAddr,
        /// Why.
        source: io::Error,
    },
    /// A setting cannot be.
    #[error(transparent)]
    Settings(#[from] SettingsError),
}

impl Settings {
    /// Whether a door could be made of this, sockets apart.
    pub fn check(&self) -> Result<(), SettingsError> {
        zone::Zones::new(self).map(|_| ())
    }

    /// Whether a PoP's prefix of clients can ever be met, and if not, why.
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
        let udp_sockets = match settings.udp_sockets {
            0 => available_parallelism().map_or(1, usize::from),
            count => count,
        };
        let bind = |&address: &SocketAddr| {
            Sockets::bind(address, udp_sockets).map_err(|source| BindError::Listen { address, source })
        };
        let sockets = settings.listen.iter().map(bind).collect::<Result<_, _>>()?;
        let limits = ConnectionLimits {
            per_address: settings.tcp.connections_per_address_max,
            ..ConnectionLimits::total(settings.tcp.connections_max)
        };
        let counters = Arc::clone(&responder.counters);
        let answerer = Answerer {
            responder,
            tcp: settings.tcp.clone(),
            connections: ConnectionLimiter::with_gauge(limits, move |open| counters.tcp_open.set(open)),
            start: Instant::now(),
        };
        Ok(Self { sockets, answerer: Arc::new(answerer), weights })
    }

    /// The addresses bound, in the order of the settings, with the ports that the system chose for port 0; each is
    /// for UDP and TCP.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.sockets.iter().map(|sockets| sockets.address).collect()
    }

    /// What it answers.
    pub fn names(&self) -> Names {
        Names(self.answerer.clone())
    }

    /// What is counted, for as long as it is wanted.
    pub fn counters(&self) -> Arc<Counters> {
        self.answerer.responder.counters.clone()
    }

    /// Answers until `shutdown`. Queries that came before are answered; that takes no longer than
    /// `tcp.write_timeout_ms`.
    pub async fn run(self, shutdown: CancellationToken) {
        let mut tasks = JoinSet::new();
        for Sockets { tcp, udp, .. } in self.sockets {
            for socket in udp {
                tasks.spawn(udp::serve(socket, self.answerer.clone(), shutdown.clone()));
            }
            tasks.spawn(tcp::serve(tcp, self.answerer.clone(), shutdown.clone()));
        }
        tasks.spawn(follow(self.weights, self.answerer, shutdown));
        while let Some(ended) = tasks.join_next().await {
            if let Err(error) = ended
                && error.is_panic()
            {
                tracing::error!(%error, "a task of the DNS server panicked");
            }
        }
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
            changed = weights.changed() => if changed.is_err() { return },
        }
        let now = weights.borrow_and_update().clone();
        answerer.responder.set_weights(&now);
    }
}

/// What all loops share.
struct Answerer {
    responder: Responder,
    tcp: TcpSettings,
    connections: ConnectionLimiter,
    start: Instant,
}

impl Answerer {
    fn now_ms(&self) -> u64 {
        self.start.elapsed().as_millis() as u64
    }

    /// As [`Responder::respond`]; a panic is logged and is no reply.
    fn respond(&self, message: &[u8], peer: SocketAddr, transport: Transport, out: &mut Vec<u8>) -> bool {
        let now_ms = self.now_ms();
        // No state is left half changed that a later query could not bear: counters, and buckets of tokens.
        let answered =
            catch_unwind(AssertUnwindSafe(|| self.responder.respond(message, peer, transport, now_ms, out)));
        answered.unwrap_or_else(|_| {
            self.responder.counters.panics.increment();
            tracing::error!(%peer, "the DNS server panicked on a query");
            false
        })
    }
}
