//! The use of each service by calendar month, and the monthly limits of grants.
//!
//! 1. Requests and bytes are sums over the daily table, and so have its replicas.
//! 2. Every node reads the stored bytes from the heads of buckets, and notes their peak in its [`Ledger`].
//! 3. While a service has a monthly limit or alert, the first live node sums its traffic, and the others copy that ledger.
//! 4. Each node compares its ledger with the grants, and sets the one flag that requests read.
//!
//! A ledger is saved and never shrinks, so neither a restart nor a partition lifts a limit.

mod accounts;
mod ledger;
mod month;
mod report;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use parking_lot::MutexGuard;
pub use starling_api::usage::{ServiceUsage, UsageReport, UsageState};
use starling_base::{
    clock::next_tick,
    metrics::{By, Collector, Scrape, expose},
    problem::Problem,
};
use starling_proto::{NodeId, members::Status};
use tokio::time::sleep;

pub use self::month::Month;
pub(crate) use self::{
    accounts::Accounts,
    ledger::{Ledger, Totals},
};
use self::{accounts::Standing, report::usage_of};
use crate::{
    Analytics, Coverage, Error, Filter, Inner, Request, Window, blocking,
    collector::NO_SERVICE,
    counts::{Block, column},
    query::Traffic,
};

const ENFORCE_EVERY: Duration = Duration::from_millis(500);
const SUM_EVERY: Duration = Duration::from_secs(5);
/// A large mesh sums less often, so that the first node has no more calls a second than in a mesh of fifty.
const SUM_PAUSE_PER_NODE: Duration = Duration::from_millis(100);

/// The monthly figures of a node's analytics; a cheap handle.
#[derive(Clone)]
pub struct Meter {
    analytics: Analytics,
}

impl Meter {
    pub fn of(analytics: &Analytics) -> Self {
        Self { analytics: analytics.clone() }
    }

    pub fn current_month(&self) -> Month {
        Month::of(self.inner().clock.now_ms() / 1_000)
    }

    /// The use of these services, or of all, in the whole mesh.
    #[starling_base::boxed]
    pub async fn report(&self, month: Month, services: Option<Vec<String>>) -> UsageReport {
        let analytics = &self.analytics;
        let filter = Filter { services, ..Filter::default() };
        let request = &Request::Ledger(month, filter.clone());
        let ledgers = analytics.ask_all::<Ledger>(self.live_nodes(), request);
        let ((mut ledger, coverage), ledgers) =
            tokio::join!(self.sum_traffic(month, filter.clone()), ledgers);
        for other in ledgers.iter().filter_map(|(_, ledger)| ledger.as_ref().ok()) {
            ledger.merge(other);
        }

        let mut names: BTreeSet<String> = ledger.0.keys().cloned().collect();
        let served = self.inner().edge.current_services();
        names.extend(served.iter().filter(|one| !one.counted.is_shared).map(|one| one.name.to_string()));
        names.retain(|name| name != NO_SERVICE && filter.allows_service(name, analytics.hidden_service()));

        let accounts = self.accounts();
        let row = |service: String| {
            let standing = Standing { totals: ledger.of(&service), ..accounts.standing(&service) };
            let row = usage_of(service, &standing);
            if month == accounts.month { row } else { ServiceUsage { state: UsageState::Ok, ..row } }
        };
        UsageReport {
            month: month.to_string(),
            months: accounts.month.kept().map(|month| month.to_string()).collect(),
            services: names.into_iter().map(row).collect(),
            coverage,
        }
    }

    /// The shares that are nearly or wholly used, and the limits that this node cannot count towards.
    pub fn diagnosis(&self) -> Vec<Problem> {
        let services = self.inner().edge.current_services();
        let accounts = self.accounts();
        let served = accounts.shares.keys().filter(|name| services.by_name(name).is_some());
        let mut problems: Vec<_> = served.flat_map(|name| accounts.standing(name).problems(name)).collect();
        for name in accounts.watched() {
            if services.by_name(name).is_some_and(|service| service.counted.is_shared) {
                let text = format!(
                    "the service {name} has no counters of its own, so its monthly limit has no effect"
                );
                let remedy = "keep at most 1,000 services, and restart the node";
                problems.push(
                    Problem::warning("UsageNotCounted", text, remedy)
                        .about("service", name)
                        .in_check("limits"),
                );
            }
        }
        problems
    }

    pub(crate) async fn run(self) {
        tokio::join!(self.keep_enforcing(), self.keep_summing());
    }

    /// This node's ledger of a month, for a peer.
    pub(crate) async fn ledger(&self, month: Month, filter: &Filter) -> Result<Ledger, Error> {
        let in_memory = {
            let accounts = self.accounts();
            (accounts.month == month).then(|| accounts.ledger.clone())
        };
        let mut ledger = match in_memory {
            Some(ledger) => ledger,
            None => {
                let inner = Arc::clone(self.inner());
                blocking(&self.inner().query_threads, move || inner.database.ledger(month)).await?
            }
        };
        ledger.0.retain(|service, _| filter.allows_service(service, None));
        Ok(ledger)
    }

    /// Merges the ledgers in memory and in the database, which also loads the latter after a start.
    pub(crate) async fn save(&self) {
        let (month, ledger) = {
            let accounts = self.accounts();
            if accounts.saved.as_ref() == Some(&accounts.ledger) {
                return;
            }
            (accounts.month, accounts.ledger.clone())
        };
        let inner = Arc::clone(self.inner());
        match blocking(&self.inner().copy_threads, move || inner.database.merge_ledger(month, &ledger)).await
        {
            Ok(saved) => {
                let mut accounts = self.accounts();
                if accounts.month == month {
                    accounts.ledger.merge(&saved);
                    accounts.saved = Some(saved);
                }
            }
            Err(error) => tracing::debug!(%error, "the month's figures stay in memory for now"),
        }
    }

    async fn keep_enforcing(&self) {
        let mut refused = BTreeSet::new();
        self.save().await;
        loop {
            let over_limit = self.over_limit();
            let services = self.inner().edge.current_services();
            for name in refused.union(&over_limit) {
                // Services that share their counters share the flag too.
                if let Some(service) = services.by_name(name).filter(|service| !service.counted.is_shared) {
                    service.counted.is_over_limit.store(over_limit.contains(name), Relaxed);
                }
            }
            drop(services);
            refused = over_limit;
            next_tick(ENFORCE_EVERY).await;
        }
    }

    fn over_limit(&self) -> BTreeSet<String> {
        let accounts = self.accounts();
        accounts.watched().filter(|name| accounts.standing(name).is_over_limit()).cloned().collect()
    }

    async fn keep_summing(&self) {
        loop {
            sleep(SUM_EVERY.max(SUM_PAUSE_PER_NODE * self.inner().peers.view().members.len() as u32)).await;
            let month = self.current_month();
            let watched: Vec<String> = self.accounts().watched().cloned().collect();
            if !watched.is_empty() {
                let ledger =
                    self.copy_or_sum(month, Filter { services: Some(watched), ..Filter::default() }).await;
                let mut accounts = self.accounts();
                if accounts.month == month {
                    accounts.ledger.merge(&ledger);
                }
            }
            self.save().await;
        }
    }

    /// Copies the ledger of the first node that responds. If none before this one does, this one sums the traffic.
    async fn copy_or_sum(&self, month: Month, filter: Filter) -> Ledger {
        let request = Request::Ledger(month, filter.clone());
        for node in self.live_nodes() {
            if node == self.inner().peers.me {
                break;
            }
            if let Ok(ledger) = self.analytics.ask(node, &request).await {
                return ledger;
            }
        }
        self.sum_traffic(month, filter).await.0
    }

    async fn sum_traffic(&self, month: Month, filter: Filter) -> (Ledger, Coverage) {
        let window = Window::of_days(month.seconds());
        let (summaries, coverage) = self.analytics.gather::<Traffic>(window, filter, Request::Traffic).await;
        let mut ledger = Ledger::default();
        for (service, counts) in summaries.into_values().flat_map(|(_, traffic)| traffic.services.0) {
            let totals = ledger.0.entry(service).or_default();
            totals.requests += counts.requests();
            totals.bytes += counts.get(column::BYTES);
        }
        (ledger, coverage)
    }

    /// The nodes that are alive, ordered by id.
    fn live_nodes(&self) -> Vec<NodeId> {
        let view = self.inner().peers.view();
        let live =
            view.members.iter().filter(|(id, member)| member.status == Status::Alive || **id == view.me);
        live.map(|(id, _)| *id).collect()
    }

    fn inner(&self) -> &Arc<Inner> {
        &self.analytics.0
    }

    /// The accounts as of now.
    fn accounts(&self) -> MutexGuard<'_, Accounts> {
        let mut accounts = self.inner().accounts.lock();
        let catalog = Arc::clone(&self.inner().store.catalog().borrow());
        accounts.advance(self.current_month(), catalog);
        accounts
    }
}

impl Collector for Meter {
    fn collect(&self, out: &mut Scrape) {
        let accounts = self.accounts();
        let watched = || accounts.watched().map(|name| (name, accounts.ledger.of(name)));
        let storing: BTreeSet<_> = accounts.stored.keys().chain(accounts.shares.keys()).collect();
        expose! { out;
            /// Requests in this calendar month at all nodes, for a service with a monthly limit or alert.
            gauge starling_usage_month_requests = By("service", watched().map(|(name, totals)| (name, totals.requests)));
            /// Body bytes in this calendar month at all nodes, for a service with a monthly limit or alert.
            gauge starling_usage_month_bytes = By("service", watched().map(|(name, totals)| (name, totals.bytes)));
            /// Size of a service's served files, functions and key-value data.
            gauge starling_usage_storage_bytes =
                By("service", storing.iter().map(|name| (name, accounts.standing(name).stored_bytes)));
        }
    }
}
