//! Certificates on demand: a handshake for an unknown name orders one, if the operator's list or endpoint allows it.
//!
//! A demanded name is remembered for a day. Once it has a certificate, that record keeps it wanted until it expires.

use std::{collections::BTreeSet, pin::pin, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use quick_cache::unsync::Cache;
use starling_front::Demand;
use starling_proto::HostPattern;
use tokio::{
    sync::{OnceCell, mpsc},
    time::{Instant, timeout},
};

use super::{Acme, Exchange, Name, authority::AcmeClient, plan};

/// Handshakes that wait at a time.
const WAITING_MAX: usize = 256;
/// No handshake lasts longer.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// An answer of the endpoint holds for this long.
const ANSWER_LIFETIME: Duration = Duration::from_secs(10);
const ANSWERS_MAX: usize = 4_096;
/// Demanded names without a certificate. The oldest gives way to a new one.
const DEMANDED_MAX: usize = 1_000;
const DEMANDED_FOR_MS: u64 = 24 * 3_600_000;

/// Whether a name is allowed, or why the endpoint could not decide.
type Permission = Result<bool, String>;
type Answer = Arc<OnceCell<Permission>>;

/// Decides which names may be ordered on demand.
pub(super) struct AllowList {
    authority: Arc<AcmeClient>,
    /// Concurrent handshakes for a name share one request.
    answers: Mutex<Cache<String, (Instant, Answer)>>,
}

impl AllowList {
    /// Returns `None` if nothing is ordered on demand.
    pub fn of(authority: &Arc<AcmeClient>) -> Option<Self> {
        let settings = &authority.settings;
        let is_used = settings.on_demand_ask.is_some() || !settings.on_demand_hosts.is_empty();
        is_used
            .then(|| Self { authority: Arc::clone(authority), answers: Mutex::new(Cache::new(ANSWERS_MAX)) })
    }

    pub async fn allows(&self, name: &str) -> Permission {
        // A name that can be ordered needs no escaping in the query of `on_demand_ask`.
        if !plan::is_orderable(name) {
            return Ok(false);
        }
        let settings = &self.authority.settings;
        let wildcard = HostPattern::wildcard_over(name);
        let is_listed =
            settings.on_demand_hosts.iter().any(|host| host == name || Some(host) == wildcard.as_ref());
        match &settings.on_demand_ask {
            Some(url) if !is_listed => self.answer(name).get_or_init(|| self.ask(url, name)).await.clone(),
            _ => Ok(is_listed),
        }
    }

    fn answer(&self, name: &str) -> Answer {
        let mut answers = self.answers.lock();
        if let Some((_, answer)) = answers.get(name).filter(|(since, _)| since.elapsed() < ANSWER_LIFETIME) {
            return Arc::clone(answer);
        }
        let answer = Arc::default();
        answers.insert(name.to_owned(), (Instant::now(), Arc::clone(&answer)));
        answer
    }

    async fn ask(&self, url: &str, name: &str) -> Permission {
        let url = format!("{url}{}domain={name}", if url.contains('?') { '&' } else { '?' });
        let why = match timeout(ASK_TIMEOUT, self.authority.status_of(&url)).await {
            Ok(Ok(status)) if status.is_success() || status.is_client_error() => {
                return Ok(status.is_success());
            }
            Ok(Ok(status)) => format!("it answers {status}"),
            Ok(Err(why)) => why,
            Err(_) => "it does not answer in time".to_owned(),
        };
        Err(format!("acme.on_demand_ask cannot be used: {why}"))
    }
}

impl Acme {
    /// Serves the handshakes that wait for a certificate. Without `demands`, none waits until ACME is first turned on.
    pub(super) async fn serve_demands(
        &self,
        demands: Option<mpsc::Receiver<Demand>>,
        exchange: Option<&Exchange>,
    ) {
        let mut changes = self.0.issuer.subscribe();
        while demands.is_none() && self.issuer().is_none() && changes.changed().await.is_ok() {}
        let mut demands = demands.unwrap_or_else(|| self.0.front.demands());
        let serve = async |demand: Demand| {
            let Some(issuer) = self.issuer() else { return };
            let allow_list = issuer.allow_list.as_ref();
            // The handshake goes on either way.
            let _ = timeout(WAIT_TIMEOUT, self.serve_demand(&demand.name, allow_list, exchange)).await;
        };
        stream::poll_fn(|cx| demands.poll_recv(cx)).for_each_concurrent(WAITING_MAX, serve).await;
    }

    async fn serve_demand(&self, name: &str, allow_list: Option<&AllowList>, exchange: Option<&Exchange>) {
        if !self.0.front.is_awaited(name) {
            let Some(allow_list) = allow_list else { return };
            let permission = allow_list.allows(name).await;
            self.0.state.lock().ask_problem = permission.clone().err();
            if permission != Ok(true) {
                return self.0.counters.refused.increment();
            }
            if self.want(name.to_owned()) {
                self.0.counters.allowed.increment();
                if let Some(exchange) = exchange {
                    self.relay_demand(exchange, name).await;
                }
            }
        }
        loop {
            let mut progressed = pin!(self.0.progressed.notified());
            progressed.as_mut().enable();
            if self.0.front.is_awaited(name)
                && self.note_handshake(name)
                && let Some(exchange) = exchange
            {
                self.relay_handshake(exchange, name).await;
            }
            if self.is_settled(name) {
                return;
            }
            progressed.await;
        }
    }

    /// Whether the name has its certificate, or has failed and rests.
    fn is_settled(&self, name: &str) -> bool {
        let state = self.0.state.lock();
        let now = self.0.clock.wall_ms();
        let about = match state.names.get(name) {
            // The orderer has yet to take it up.
            None if state.demanded.contains_key(name) => return false,
            None => HostPattern::wildcard_over(name).and_then(|wildcard| state.names.get(&wildcard)),
            own => own,
        };
        let rests = |about: &Name| about.rests_until > now && !about.is_due_by_handshake(now);
        about.is_none_or(rests) || !self.0.front.is_awaited(name)
    }

    /// Notes a demand that a node has allowed. Returns whether it is new.
    pub(super) fn want(&self, name: String) -> bool {
        let demanded = &mut self.0.state.lock().demanded;
        if demanded.contains_key(&name) || !plan::is_orderable(&name) {
            return false;
        }
        if demanded.len() >= DEMANDED_MAX {
            let oldest = demanded.values().min().copied();
            demanded.retain(|_, since| Some(*since) != oldest);
        }
        demanded.insert(name, self.0.clock.wall_ms());
        self.0.changed.notify_one();
        true
    }

    /// The names that were demanded lately, and those with a certificate that has not expired.
    pub(super) fn names_on_demand(&self) -> BTreeSet<String> {
        let mut state = self.0.state.lock();
        let now = self.0.clock.wall_ms();
        state.demanded.retain(|_, since| since.saturating_add(DEMANDED_FOR_MS) > now);
        let issued = state.records.iter().filter(|(name, kept)| {
            plan::is_orderable(name) && kept.leaf.as_ref().is_some_and(|(_, valid)| now < valid.end)
        });
        issued.map(|(name, _)| name).chain(state.demanded.keys()).cloned().collect()
    }
}
