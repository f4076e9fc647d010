//! The task that orders certificates when they are due.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use futures_util::future::join3;
use instant_acme::{Account, CertificateIdentifier, Error};
use starling_base::{access_log::timestamp, text::without_error_numbers};
use starling_front::Certificates;
use starling_proto::{HostPattern, UnixMs};
use tokio::{sync::watch, task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{
    Acme, Challenge, Exchange, Name, Problem, State,
    attempt::Attempt,
    authority::{AcmeClient, Failure, FailureKind},
    dns::Publisher,
    issuer::Issuer,
    limits::SharedLimit,
    plan,
    records::{ACCOUNT, StoredRecord},
};

/// Concurrent orders.
const ORDERS_MAX: usize = 8;
/// An order that takes longer is given up. It includes the wait for name servers.
const ORDER_TIMEOUT: Duration = Duration::from_secs(9 * 60);
/// The longest interval between checks for due certificates.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The check interval until a peer has replied.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Bounds on a `Retry-After`. No limit of Let's Encrypt has a period of over a week.
const RETRY_AFTER: Range<Duration> = Duration::from_secs(1)..Duration::from_secs(7 * 86_400);
/// The anti-entropy interval when no certificate is missing.
const COMPARE_EVERY: Duration = Duration::from_secs(15);
/// Bounds on the CA's polling interval for renewal info (RFC 9773 section 4.3.2).
const ASK_WINDOW_MS: Range<u64> = 3_600_000..24 * 3_600_000;

/// The orderer's inputs.
pub struct Channels {
    /// The hosts of all services.
    pub hosts: watch::Receiver<Arc<BTreeSet<String>>>,
    /// Certificates from files and uploads. Names that they cover are ordered only when those near their end.
    pub files: Certificates,
}

/// Orders certificates, and renews them.
#[derive(Clone)]
pub struct Orderer {
    acme: Acme,
    /// The other nodes; none when this one stands alone.
    exchange: Option<Exchange>,
}

impl Orderer {
    /// Creates an orderer that follows the settings of `acme`.
    #[doc(hidden)]
    pub fn of(acme: Acme) -> Self {
        Self { acme, exchange: None }
    }

    /// Enables replication, and ordering in turn with other nodes.
    pub fn among(self, exchange: Option<Exchange>) -> Self {
        self.acme.0.state.lock().awaits_peers = exchange.is_some();
        Self { exchange, ..self }
    }

    /// Installs stored certificates before it returns. The future orders until `stop`, which cancels pending orders.
    pub fn run(self, wires: Channels, stop: CancellationToken) -> impl Future<Output = ()> + Send {
        self.update_names(&wires);
        let demands = self.acme.issuer().is_some().then(|| self.acme.0.front.demands());
        async move {
            let serve_demands = self.acme.serve_demands(demands, self.exchange.as_ref());
            stop.run_until_cancelled_owned(join3(self.follow(wires), serve_demands, self.acme.watch_dns()))
                .await;
        }
    }

    /// Updates the set of names that need certificates.
    fn update_names(&self, wires: &Channels) {
        let hosts = Arc::clone(&wires.hosts.borrow());
        let issuer = self.acme.issuer();
        let has_demands = self.acme.orders_on_demand();
        let challenges = issuer.as_ref().map_or(&[][..], |issuer| &issuer.client.settings.challenges);
        let has_wildcards = challenges.contains(&Challenge::Dns01);
        let is_covered = |host: &str| {
            let wildcard = HostPattern::wildcard_over(host).filter(|name| hosts.contains(name));
            // Each host keeps its own certificate until the wildcard is issued, and needs it if that cannot be renewed.
            (has_wildcards || issuer.is_none())
                && wildcard.is_some_and(|wildcard| self.acme.has_valid(&wildcard))
        };
        let is_wanted = |host: &&String| {
            let is_orderable = if plan::is_wildcard(host) {
                has_wildcards
            } else {
                !challenges.is_empty() && plan::is_orderable(host)
            };
            // What has been issued is served until its end, also if the settings order it no more.
            (is_orderable || self.acme.has_valid(host))
                && (plan::is_wildcard(host) || !is_covered(host))
                && !wires.files.is_given_for_long(host)
        };
        let on_demand = if has_demands { self.acme.names_on_demand() } else { BTreeSet::new() };
        let names: BTreeSet<String> = hosts.iter().chain(&on_demand).filter(is_wanted).cloned().collect();
        self.acme.0.front.bridge(names.iter().filter(|name| wires.files.is_given(name)).cloned().collect());
        self.acme.expect(&names);
        self.acme.0.state.lock().is_idle = names.is_empty() && !has_demands && wires.files.lack_any();
        self.acme.0.progressed.notify_waiters();
    }

    async fn follow(&self, mut wires: Channels) {
        let mut orders = JoinSet::new();
        let began = Instant::now();
        let mut compared: Option<Instant> = None;
        loop {
            wires.hosts.mark_unchanged();
            self.update_names(&wires);
            if let Some(exchange) = &self.exchange {
                self.acme.relay_retry(exchange).await;
            }
            let place = self.exchange.as_ref().map_or(Some(0), |exchange| exchange.peers.place());
            let has_to_do = self.acme.take_place(place) && self.acme.issuer().is_some();
            if let Some(exchange) = &self.exchange
                && (has_to_do || compared.is_none_or(|at| at.elapsed() > COMPARE_EVERY))
            {
                // At its start a node may not know the others yet.
                let is_new = began.elapsed() < COMPARE_EVERY;
                if self.acme.compare(exchange).await || (!is_new && self.acme.has_compared()) {
                    compared = Some(Instant::now());
                }
            }
            let pause =
                if compared.is_none() && self.exchange.is_some() { RETRY_INTERVAL } else { CHECK_INTERVAL };
            self.acme.write_down().await;
            if let Some(issuer) =
                self.acme.issuer().filter(|issuer| !issuer.client.settings.challenges.is_empty())
            {
                for name in self.acme.begin_due(ORDERS_MAX.saturating_sub(orders.len())) {
                    let is_on_demand = !wires.hosts.borrow().contains(&name);
                    orders.spawn(self.clone().attend(Arc::clone(&issuer), name, is_on_demand));
                }
            }
            tokio::select! {
                Some(ended) = orders.join_next() => if let Err(error) = ended {
                    tracing::error!(%error, "an order was lost");
                },
                Ok(()) = wires.hosts.changed() => {}
                () = self.acme.0.changed.notified() => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Fetches a name's renewal window if unknown, and orders a certificate if due.
    async fn attend(self, issuer: Arc<Issuer>, name: String, is_on_demand: bool) {
        let publisher = Publisher::new(issuer.dns(), issuer.hook.as_deref(), self.acme.0.clock, &name).await;
        let attempt = Attempt {
            acme: &self.acme,
            exchange: self.exchange.as_ref(),
            issuer: &issuer,
            name: &name,
            publisher,
        };
        let outcome = tokio::time::timeout(ORDER_TIMEOUT, self.order_if_due(&attempt, is_on_demand)).await;
        attempt.publisher.remove().await;
        let timed_out = || {
            let why = format!("{} did not finish the order in time", issuer.client.settings.directory);
            Err(Failure { why, kind: FailureKind::Other })
        };
        match outcome.unwrap_or_else(|_| timed_out()) {
            Ok(()) => self.acme.end(&name, None),
            Err(failure) => {
                if failure.kind == FailureKind::NoAccount {
                    *issuer.account.lock().await = None;
                }
                self.acme.end(&name, Some(failure));
            }
        }
    }

    async fn order_if_due(&self, attempt: &Attempt<'_>, is_on_demand: bool) -> Result<(), Failure> {
        let Attempt { name, issuer, .. } = *attempt;
        let now = self.acme.0.clock.wall_ms();
        let known = {
            let state = self.acme.0.state.lock();
            let kept = self.acme.current(&state.records, name);
            kept.and_then(|kept| kept.leaf.as_ref()).map(|(leaf, _)| leaf.clone())
        };
        let account = self.account(issuer).await;
        if let Some(leaf) = &known {
            let (window, wait_ms) = match &account {
                Ok(account) => window_of(account, leaf).await,
                Err(_) => (None, ASK_WINDOW_MS.start),
            };
            self.acme.set_window(name, window, now.saturating_add(wait_ms));
            if !self.acme.is_due(name) {
                return Ok(());
            }
        }
        let account = account?;
        if is_on_demand
            && let Some(allow_list) = &issuer.allow_list
            && !allow_list.allows(name).await.map_err(|why| Failure { why, kind: FailureKind::Other })?
        {
            return Err(Failure {
                why: "it is not allowed on demand".to_owned(),
                kind: FailureKind::Unwanted,
            });
        }
        let issued = attempt.order(&account, known.as_ref()).await?;
        let former_ms = match self.acme.record(name) {
            Some(former) if known.is_some() => former.at_ms,
            _ => 0,
        };
        self.keep(name, &issuer.client, issued.key + &issued.chain).await;
        self.acme.0.counters.issued.increment();
        tracing::info!(name, "a certificate is there");
        // Without a pause, either would be ordered again and again.
        let why = if self.acme.is_due(name) {
            "the new certificate ends so soon that it is to be renewed already: is the clock right?"
        } else if now.saturating_sub(former_ms) < plan::RENEWAL_INTERVAL_MIN_MS {
            "the authority wanted the last certificate replaced within an hour: is the clock right?"
        } else {
            return Ok(());
        };
        Err(Failure { why: why.to_owned(), kind: FailureKind::DueAtOnce })
    }

    /// Stores a new secret and replicates it to all nodes.
    async fn keep(&self, name: &str, authority: &AcmeClient, secret: String) {
        let record = self.acme.next_record(name, authority.settings.directory.clone(), secret);
        self.acme.take_in(name, record).await;
        if let Some(exchange) = &self.exchange {
            self.acme.hand_out(exchange, name).await;
        }
    }

    /// Loads the stored account, or creates one.
    async fn account(&self, issuer: &Issuer) -> Result<Account, Failure> {
        let authority = &*issuer.client;
        let mut known = issuer.account.lock().await;
        if let Some(account) = &*known {
            return Ok(account.clone());
        }
        let kept = self.acme.record(ACCOUNT).filter(|kept| kept.directory == authority.settings.directory);
        let found = match kept {
            Some(kept) => Some(authority.account(&kept.secret).await),
            None => None,
        };
        let account = match found {
            Some(Ok(account)) => account,
            Some(Err(failure)) if failure.kind != FailureKind::NoAccount => return Err(failure),
            _ => {
                let (account, secret) = authority.new_account().await?;
                self.keep(ACCOUNT, authority, secret).await;
                tracing::info!(account = account.id(), "an account was made");
                account
            }
        };
        *known = Some(account.clone());
        Ok(account)
    }
}

/// Returns the CA's renewal window, and the milliseconds until the next poll.
async fn window_of(
    account: &Account,
    leaf: &rustls_pki_types::CertificateDer<'static>,
) -> (Option<Range<UnixMs>>, u64) {
    let Ok(id) = CertificateIdentifier::try_from(leaf) else { return (None, ASK_WINDOW_MS.end) };
    match account.renewal_info(&id).await {
        Ok((info, again)) => {
            let ms = |at: i128| u64::try_from(at / 1_000_000).unwrap_or_default();
            let window = info.suggested_window;
            let again = u64::try_from(again.as_millis()).unwrap_or(u64::MAX);
            let window = ms(window.start.unix_timestamp_nanos())..ms(window.end.unix_timestamp_nanos());
            (Some(window), again.clamp(ASK_WINDOW_MS.start, ASK_WINDOW_MS.end))
        }
        Err(Error::Unsupported(_)) => (None, ASK_WINDOW_MS.end),
        Err(error) => {
            tracing::debug!(%error, "the authority does not say when a certificate is to be replaced");
            (None, ASK_WINDOW_MS.start)
        }
    }
}

impl Acme {
    /// Sets whether this node orders, by its [rank](Peers::place). Returns whether anything needs ordering or fetching.
    fn take_place(&self, place: Option<usize>) -> bool {
        let after = place.map(|place| plan::stand_in_after(place).as_millis());
        let now = self.0.clock.wall_ms();
        let mut state = self.0.state.lock();
        state.orders_after_ms = after.map(|after| u64::try_from(after).unwrap_or(u64::MAX));
        let State { names, records, .. } = &*state;
        names
            .iter()
            .any(|(name, about)| !about.is_busy && about.due_at(name, self.current(records, name)) <= now)
    }

    /// Returns up to `max` due names and marks them busy.
    fn begin_due(&self, max: usize) -> Vec<String> {
        let now = self.0.clock.wall_ms();
        let mut state = self.0.state.lock();
        let State { records, names, orders_after_ms, budget, .. } = &mut *state;
        let Some(after) = *orders_after_ms else { return Vec::new() };
        // All regions learn of a handshake at once, so those that only stand in would order duplicates.
        let is_hastened = |about: &Name| after == 0 && about.is_due_by_handshake(now);
        let ready = names
            .iter_mut()
            .filter(|(_, about)| !about.is_busy && (about.rests_until <= now || is_hastened(about)));
        let begun = ready.filter_map(|(name, about)| {
            let kept = self.current(records, name);
            about.is_busy = if about.due_at(name, kept).saturating_add(after) <= now {
                budget.take(about.failures > 0 && kept.is_none(), now)
            } else {
                // Asking for the renewal window costs no order.
                kept.is_some() && about.asks_window_at <= now
            };
            about.is_handshake_order = about.is_busy && about.rests_until > now;
            about.is_busy.then(|| name.clone())
        });
        begun.take(max).collect()
    }

    /// Returns the name's record if the configured CA issued it. Certificates from other CAs get replaced.
    fn current<'a>(
        &self,
        records: &'a BTreeMap<String, StoredRecord>,
        name: &str,
    ) -> Option<&'a StoredRecord> {
        let issuer = self.issuer()?;
        records.get(name).filter(|kept| kept.record.directory == issuer.client.settings.directory)
    }

    fn is_due(&self, name: &str) -> bool {
        let state = self.0.state.lock();
        let kept = self.current(&state.records, name);
        let after = state.orders_after_ms.unwrap_or_default();
        let now = self.0.clock.wall_ms();
        state.names.get(name).is_some_and(|about| about.due_at(name, kept).saturating_add(after) <= now)
    }

    fn set_window(&self, name: &str, window: Option<Range<UnixMs>>, asks_again_at: UnixMs) {
        if let Some(about) = self.0.state.lock().names.get_mut(name) {
            about.window = window;
            about.asks_window_at = asks_again_at;
        }
    }

    /// Records the outcome of an attempt.
    fn end(&self, name: &str, failure: Option<Failure>) {
        let now = self.0.clock.wall_ms();
        let mut state = self.0.state.lock();
        let State { names, records, budget, .. } = &mut *state;
        let Some(about) = names.get_mut(name) else { return };
        about.is_busy = false;
        let Some(Failure { why, kind }) = failure else { return };
        let is_limited = matches!(kind, FailureKind::Limited(_));
        let (why, wait) = match about.explain() {
            Some(explained) if kind.is_of_challenge() => explained,
            // A CA limits failed validations, which does not change what the name waits for.
            Some((_, wait)) if is_limited => (why, wait),
            _ => (why, None),
        };
        let challenges = self.issuer().map_or(0, |issuer| issuer.challenges(name).len());
        if !is_limited {
            about.invalid += usize::from(kind.is_of_challenge());
            // The first round of challenges counts as one failure.
            let is_counted = kind.is_of_challenge() && (2..=challenges).contains(&about.invalid);
            about.failures = about.failures.saturating_add((!is_counted).into());
        }
        let pause = match kind {
            _ if about.is_asked_again => {
                about.retry();
                Duration::ZERO
            }
            _ if kind.is_of_challenge() && about.invalid < challenges => Duration::ZERO,
            FailureKind::Limited(Some(retry_after)) => retry_after.clamp(RETRY_AFTER.start, RETRY_AFTER.end),
            _ => {
                let is_long = matches!(kind, FailureKind::Limited(_) | FailureKind::DueAtOnce);
                plan::pause(about.failures, is_long, plan::point_of(name, now))
            }
        };
        about.rests_until = now.saturating_add(u64::try_from(pause.as_millis()).unwrap_or(u64::MAX));
        if kind == FailureKind::Unwanted {
            about.problem = None;
            return tracing::info!(name, why, "no certificate is ordered");
        }
        tracing::warn!(name, why, again_in = ?pause, "there is no certificate");

        let mut handshake_orders = about.handshake_orders();
        if about.is_handshake_order {
            handshake_orders.count_failure(now);
        }
        let awaits_visitor = kind.is_of_challenge()
            && self.issuer().is_some_and(|issuer| !issuer.challenges_by_address(name).is_empty());
        let until = about.rests_until;
        let mut why = without_error_numbers(&why);
        if is_limited {
            why = format!("{why}; the next order waits until {}", timestamp(until));
        }
        about.problem =
            Some(Problem { at_ms: now, why: why.clone(), wait, awaits_visitor, handshake_orders });
        self.0.counters.failed.increment();

        if is_limited {
            // Repeated refusals would use up the orders of all other names.
            budget.refund();
        }
        if is_limited && let Some(limit) = SharedLimit::named_in(&why) {
            for (other, about) in names {
                if limit.concerns(other) && self.current(records, other).is_none() {
                    about.hold_back(until, &why, now);
                }
            }
        }
    }
}

impl Name {
    /// Returns when to order, given the current certificate.
    fn due_at(&self, name: &str, kept: Option<&StoredRecord>) -> UnixMs {
        match kept.and_then(|kept| kept.leaf.as_ref()) {
            Some((_, valid)) => {
                plan::renew_at(valid, self.window.as_ref(), plan::point_of(name, valid.start))
            }
            None => self.since_ms,
        }
    }
}

#[cfg(test)]
mod tests;
