//! The addresses of an origin's name. They are renewed in the background, so a request does not wait for a resolver, and
//! stay in use while it fails (RFC 8767).
//!
//! The system's resolver gives them, so `/etc/hosts` and search domains hold. It does not tell their TTL, which takes a query of our own.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use starling_base::{channels::seen, dns, tasks::Tasks};
use tokio::{
    net::lookup_host,
    sync::watch,
    time::{Instant, timeout},
};
use tokio_util::task::TaskTracker;

use super::reach::Server;

/// Connections are spread over this many addresses.
const RESOLVED_MAX: usize = 256;
/// A name is not resolved more often than this.
const TTL_MIN: Duration = Duration::from_secs(1);
/// The TTL of a name that no name server knows as it is written, and the pause after a failure.
const TTL_UNKNOWN: Duration = Duration::from_secs(5);
/// The addresses are renewed for this long after the last new connection.
const RENEWED_FOR: Duration = Duration::from_secs(600);
/// A connection waits this long for a resolver, if it has reason to doubt the known addresses.
const WAIT_MAX: Duration = Duration::from_secs(1);

pub(super) type List = Arc<[SocketAddr]>;

pub(super) struct Addresses {
    host: String,
    port: u16,
    ttl_max: Duration,
    state: watch::Sender<State>,
    tasks: TaskTracker,
}

#[derive(Clone)]
struct State {
    /// It is sorted, and has the family that the resolver prefers first.
    known: List,
    /// Why the last resolution failed.
    failure: Option<Arc<str>>,
    is_resolving: bool,
    resolved: Instant,
    ttl: Duration,
    used: Instant,
}

impl Addresses {
    pub(super) fn new(host: &str, port: u16, ttl_max: Duration, tasks: TaskTracker) -> Arc<Self> {
        let known = host.parse().into_iter().map(|ip: IpAddr| SocketAddr::new(ip, port)).collect();
        let now = Instant::now();
        let state =
            State { known, failure: None, is_resolving: false, resolved: now, ttl: TTL_MIN, used: now };
        Arc::new(Self { host: host.to_owned(), port, ttl_max, state: watch::Sender::new(state), tasks })
    }

    pub(super) fn server(&self) -> Server {
        Server::new(&self.host, self.port)
    }

    /// The addresses for a new connection. The caller bounds the time.
    pub(super) async fn get(self: &Arc<Self>) -> io::Result<List> {
        let before = self.state.borrow().clone();
        self.state.send_modify(|state| state.used = Instant::now());
        if before.known.is_empty() {
            self.resolve();
            let State { known, failure, .. } = self.settled().await;
            if known.is_empty() {
                let text = format!("`{}` is not found: {}", self.host, failure.unwrap_or_default());
                return Err(io::Error::new(io::ErrorKind::NotFound, text));
            }
            return Ok(known);
        }
        // Nothing has renewed these, and by now they may belong to somebody else.
        if before.used.elapsed() > RENEWED_FOR {
            return Ok(self.doubt().await);
        }
        self.renew_if_due();
        Ok(before.known)
    }

    /// Resolves the name before its time, because the known addresses do not answer.
    pub(super) async fn doubt(self: &Arc<Self>) -> List {
        let before = self.state.borrow().clone();
        if before.resolved.elapsed() >= TTL_MIN {
            self.resolve();
        }
        // Waiting for a failing resolver would only delay the failover to another origin.
        if before.failure.is_some() {
            return before.known;
        }
        timeout(WAIT_MAX, self.settled()).await.map_or(before.known, |state| state.known)
    }

    /// Called periodically.
    pub(super) fn renew_if_due(self: &Arc<Self>) {
        let is_due = |state: &State| {
            !state.known.is_empty()
                && state.resolved.elapsed() >= state.ttl
                && state.used.elapsed() <= RENEWED_FOR
        };
        if is_due(&self.state.borrow()) {
            self.resolve();
        }
    }

    /// Starts a resolution, unless one is under way or the host is an address.
    fn resolve(self: &Arc<Self>) {
        let is_name = self.host.parse::<IpAddr>().is_err();
        if is_name && self.state.send_if_modified(|state| !std::mem::replace(&mut state.is_resolving, true)) {
            self.tasks.start(Arc::clone(self).ask_resolver());
        }
    }

    async fn settled(&self) -> State {
        let mut changes = self.state.subscribe();
        seen(&mut changes, |state| !state.is_resolving).await.expect("this holds the sender")
    }

    async fn ask_resolver(self: Arc<Self>) {
        let found = lookup_host((self.host.as_str(), self.port)).await.map(sorted);
        let first = found.as_ref().ok().and_then(|list| list.first().copied());
        self.state.send_modify(|state| {
            match found {
                Ok(list) if !list.is_empty() => (state.known, state.failure) = (list, None),
                Ok(_) => state.failure = Some("it has no address".into()),
                Err(error) => state.failure = Some(error.to_string().into()),
            }
            state.is_resolving = false;
            state.resolved = Instant::now();
            state.ttl = TTL_UNKNOWN.min(self.ttl_max);
        });

        // A name without a dot comes from `/etc/hosts` or a search domain.
        if let Some(address) = first
            && self.host.contains('.')
            && let Some(ttl) = dns::ttl_of(self.host.trim_end_matches('.'), address.ip()).await
        {
            self.state.send_modify(|state| state.ttl = ttl.min(self.ttl_max).max(TTL_MIN));
        }
    }
}

/// A resolver may rotate its answers, which would look like a change, and cancel the turns of connections.
fn sorted(found: impl Iterator<Item = SocketAddr>) -> List {
    let mut addresses: Vec<_> = found.take(RESOLVED_MAX).collect();
    let prefers_v6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
    addresses.sort_unstable_by_key(|address| (address.is_ipv6() != prefers_v6, *address));
    addresses.into()
}

#[cfg(test)]
impl Addresses {
    /// A name that has these addresses for the next hour.
    pub(super) fn with_known(host: &str, port: u16, known: &[SocketAddr]) -> Arc<Self> {
        let addresses = Self::new(host, port, TTL_UNKNOWN, TaskTracker::new());
        addresses.state.send_modify(|state| {
            state.known = known.into();
            state.resolved -= TTL_UNKNOWN;
            state.ttl = Duration::from_secs(3_600);
        });
        addresses
    }
}
