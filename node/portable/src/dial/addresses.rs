//! The addresses of an origin's name. They are renewed in the background, so a request does not wait for a resolver.
//!
//! The system's resolver gives them, so `/etc/hosts` and search domains hold. It does not tell their TTL, which takes a query of our own.
//!
//! | a resolution finds | the known addresses | the connections to them |
//! | --- | --- | --- |
//! | addresses | are replaced | serve until their age limit |
//! | that the name or its addresses do not exist | are forgotten, since they may go to a stranger | take no further request |
//! | no answer | serve for [`STALE_FOR`] (RFC 8767), and are then forgotten | serve as long as those |

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use tokio::{
    net::lookup_host,
    sync::watch,
    time::{Instant, timeout_at},
};
use tokio_util::task::TaskTracker;
use tracing::{info, warn};

use super::absence;
use crate::{channels::seen, dns, tasks::Tasks};

/// Operators filter these events as those of origins.
const LOG_TARGET: &str = "starling_origin::addresses";
/// Connections are spread over this many addresses.
const RESOLVED_MAX: usize = 256;
/// A name is not resolved more often than this.
const TTL_MIN: Duration = Duration::from_secs(1);
/// The TTL of a name that no name server knows as it is written, and the pause after a failure.
const TTL_UNKNOWN: Duration = Duration::from_secs(5);
/// The addresses are renewed for this long after the last new connection, or for as long as that may serve.
const RENEWED_FOR: Duration = Duration::from_secs(600);
/// A failing name that is not in use is resolved this often, so that its problem ends when it returns.
const IDLE_RETRY: Duration = Duration::from_secs(60);
/// Addresses whose renewal is this late are doubted.
const OVERDUE: Duration = Duration::from_secs(3);
/// A connection waits this long for a resolver, if it has reason to doubt the known addresses.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// Addresses serve for this long after the last answer. RFC 8767 section 5 suggests one to three days.
const STALE_FOR: Duration = Duration::from_secs(24 * 3_600);

pub type List = Arc<[SocketAddr]>;

pub struct Addresses {
    pub(super) host: String,
    /// An IP address needs no resolver.
    is_name: bool,
    pub(super) port: u16,
    ttl_max: Duration,
    state: watch::Sender<State>,
    tasks: TaskTracker,
}

/// Why the last resolution of a name has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameFault {
    #[error("the name does not exist, or has no address")]
    Gone,
    #[error("the resolver fails, so the last addresses stay in use for up to a day ({0})")]
    Stale(Arc<str>),
    #[error("the resolver fails, and no address is known ({0})")]
    Unresolved(Arc<str>),
}

/// What one resolution has found.
enum Found {
    Addresses(List),
    Gone,
    NoAnswer(Arc<str>),
}

#[derive(Clone)]
struct State {
    /// It is sorted, and has the family that the resolver prefers first.
    known: List,
    fault: Option<NameFault>,
    /// When the running resolution began.
    resolving: Option<Instant>,
    /// When the last resolution ended.
    resolved: Instant,
    /// When the resolver last gave addresses.
    confirmed: Instant,
    /// When addresses were last forgotten.
    forgotten: Option<Instant>,
    ttl: Duration,
    used: Instant,
}

impl State {
    fn new(known: List, now: Instant) -> Self {
        Self {
            known,
            fault: None,
            resolving: None,
            resolved: now,
            confirmed: now,
            forgotten: None,
            ttl: TTL_MIN,
            used: now,
        }
    }

    /// Applies the table of this module.
    fn record(&mut self, found: Found, now: Instant) {
        self.resolving = None;
        self.resolved = now;
        self.fault = match found {
            Found::Addresses(list) => {
                self.known = list;
                self.confirmed = now;
                None
            }
            Found::Gone => {
                self.forget(now);
                Some(NameFault::Gone)
            }
            Found::NoAnswer(error) => {
                self.expire(now);
                Some(if self.known.is_empty() {
                    NameFault::Unresolved(error)
                } else {
                    NameFault::Stale(error)
                })
            }
        };
    }

    fn expire(&mut self, now: Instant) {
        // An address with a longer TTL is not stale yet.
        if now - self.confirmed > STALE_FOR.max(self.ttl) {
            self.forget(now);
        }
    }

    fn forget(&mut self, now: Instant) {
        if !self.known.is_empty() {
            self.known = List::default();
            self.forgotten = Some(now);
        }
    }

    /// Whether nothing has renewed the addresses in time, so that they may belong to somebody else by now.
    fn is_overdue(&self, now: Instant) -> bool {
        self.resolving.unwrap_or(now).saturating_duration_since(self.resolved) > self.ttl + OVERDUE
    }
}

impl Addresses {
    pub fn new(host: &str, port: u16, ttl_max: Duration, tasks: TaskTracker) -> Arc<Self> {
        let known: List = host.parse().into_iter().map(|ip: IpAddr| SocketAddr::new(ip, port)).collect();
        let is_name = known.is_empty();
        let state = watch::Sender::new(State::new(known, Instant::now()));
        Arc::new(Self { host: host.to_owned(), is_name, port, ttl_max, state, tasks })
    }

    pub fn fault(&self) -> Option<NameFault> {
        self.state.borrow().fault.clone()
    }

    /// Whether a connection was made lately, or may still serve.
    pub fn is_in_use(&self) -> bool {
        self.state.borrow().used.elapsed() <= RENEWED_FOR.max(self.ttl_max)
    }

    /// Whether a connection that was begun at this time leads to an address that the name has lost.
    pub fn has_forgotten_since(&self, made: Instant) -> bool {
        self.is_name && self.state.borrow().forgotten.is_some_and(|forgotten| made <= forgotten)
    }

    /// The addresses for a new connection. The caller bounds the time.
    pub async fn get(self: &Arc<Self>) -> io::Result<List> {
        if !self.is_name {
            return self.known();
        }
        let now = Instant::now();
        self.state.send_modify(|state| {
            state.used = now;
            state.expire(now);
        });

        let before = self.state.borrow().clone();
        if before.known.is_empty() {
            self.resolve();
            self.settled().await;
        } else if before.is_overdue(now) {
            return self.doubt().await;
        } else {
            self.renew_if_due();
        }
        self.known()
    }

    /// Resolves the name before its time, because the known addresses are old or do not answer.
    pub async fn doubt(self: &Arc<Self>) -> io::Result<List> {
        if self.state.borrow().resolved.elapsed() >= TTL_MIN {
            self.resolve();
        }
        let State { resolving, fault, .. } = self.state.borrow().clone();
        // Waiting for a failing resolver would only delay the failover to another origin.
        if let (Some(began), None) = (resolving, fault) {
            // Without an answer in time, the known addresses serve.
            let _ = timeout_at(began + WAIT_MAX, self.settled()).await;
        }
        self.known()
    }

    /// Called periodically, and for each request.
    pub fn renew_if_due(self: &Arc<Self>) {
        if !self.is_name {
            return;
        }
        let is_in_use = self.is_in_use();
        let is_due = {
            let state = self.state.borrow();
            let age = state.resolved.elapsed();
            if is_in_use {
                age >= state.ttl && (state.fault.is_some() || !state.known.is_empty())
            } else {
                age >= IDLE_RETRY && state.fault.is_some()
            }
        };
        if is_due {
            self.resolve();
        }
    }

    fn known(&self) -> io::Result<List> {
        let state = self.state.borrow();
        if !state.known.is_empty() {
            return Ok(Arc::clone(&state.known));
        }
        let why =
            state.fault.as_ref().map_or_else(|| "its addresses are too old".to_owned(), ToString::to_string);
        Err(io::Error::new(io::ErrorKind::NotFound, format!("`{}` is not found: {why}", self.host)))
    }

    /// Starts a resolution, unless one is under way or the host is an address.
    fn resolve(self: &Arc<Self>) {
        let begin = |state: &mut State| {
            let is_idle = state.resolving.is_none();
            state.resolving.get_or_insert_with(Instant::now);
            is_idle
        };
        if self.is_name && self.state.send_if_modified(begin) {
            self.tasks.start(Arc::clone(self).ask_resolver());
        }
    }

    async fn settled(&self) {
        let mut changes = self.state.subscribe();
        seen(&mut changes, |state| state.resolving.is_none()).await.expect("this holds the sender");
    }

    async fn ask_resolver(self: Arc<Self>) {
        let found = self.look_up().await;
        let first = if let Found::Addresses(list) = &found { list.first().copied() } else { None };
        let before = self.fault();
        self.state.send_modify(|state| {
            state.record(found, Instant::now());
            state.ttl = TTL_UNKNOWN.min(self.ttl_max);
        });

        let name = &self.host;
        match self.fault() {
            fault if fault == before => {}
            Some(fault) => {
                warn!(target: LOG_TARGET, name, cause = %fault, "the name of an origin does not resolve")
            }
            None => info!(target: LOG_TARGET, name, "the name of an origin resolves again"),
        }

        // A name without a dot comes from `/etc/hosts` or a search domain.
        if let Some(address) = first
            && self.host.contains('.')
            && let Some(ttl) = dns::ttl_of(self.host.trim_end_matches('.'), address.ip()).await
        {
            self.state.send_modify(|state| state.ttl = ttl.min(self.ttl_max).max(TTL_MIN));
        }
    }

    async fn look_up(&self) -> Found {
        let error = match lookup_host((self.host.as_str(), self.port)).await.map(sorted) {
            Ok(list) if list.is_empty() => return Found::Gone,
            Ok(list) => return Found::Addresses(list),
            Err(error) => error,
        };
        let known = Vec::from_iter(self.state.borrow().known.iter().map(SocketAddr::ip));
        if absence::is_gone(&self.host, &known).await {
            Found::Gone
        } else {
            Found::NoAnswer(error.to_string().into())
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

#[cfg(test)]
mod tests {
    use super::*;

    fn list() -> List {
        [SocketAddr::from(([192, 0, 2, 1], 80))].into()
    }

    #[test]
    fn addresses_outlast_a_failing_resolver_for_a_day() {
        let start = Instant::now();
        let mut state = State::new(list(), start);
        let silence = || Found::NoAnswer("timeout".into());

        state.record(silence(), start + STALE_FOR);
        assert_eq!((&state.known, state.forgotten), (&list(), None));
        assert_eq!(state.fault, Some(NameFault::Stale("timeout".into())));

        let late = start + STALE_FOR + TTL_MIN;
        state.record(silence(), late);
        assert_eq!((state.known.len(), state.forgotten), (0, Some(late)));
        assert_eq!(state.fault, Some(NameFault::Unresolved("timeout".into())));

        state.record(Found::Addresses(list()), late);
        assert_eq!((state.known, state.fault), (list(), None));
    }

    #[test]
    fn all_connections_doubt_old_addresses_until_their_renewal_ends() {
        let start = Instant::now();
        let mut state = State::new(list(), start);
        let later = start + RENEWED_FOR;

        state.resolving = Some(start + TTL_MIN);
        assert!(!state.is_overdue(later), "a punctual renewal delays nobody, however slow it is");
        state.resolving = Some(later);
        assert!(state.is_overdue(later));
        state.record(Found::Addresses(list()), later);
        assert!(!state.is_overdue(later));
    }
}
