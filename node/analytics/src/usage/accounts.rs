//! What a node knows about the current month, and which limits are reached. Nothing here reads a clock.

use std::{collections::BTreeMap, sync::Arc};

use starling_api::shares::{Shares, is_nearly_used};
use starling_base::{problem::Problem, text::size};
use starling_bucket::{service_of, stored_bytes};
use starling_proto::purge::{
    Catalog,
    kinds::{BUCKET, GRANT},
};

use super::{Ledger, Month, Totals};

#[derive(Default)]
pub(crate) struct Accounts {
    pub month: Month,
    pub ledger: Ledger,
    /// The ledger as the database has it. It is unknown until the database has been read in this month.
    pub saved: Option<Ledger>,
    /// The services whose grants set any share.
    pub shares: BTreeMap<String, Shares>,
    /// The bytes that each service stores now.
    pub stored: BTreeMap<String, u64>,
    /// The catalog that `shares` and `stored` were read from.
    catalog: Arc<Catalog>,
}

impl Accounts {
    /// Follows the calendar, the grants and the heads of buckets.
    pub fn advance(&mut self, month: Month, catalog: Arc<Catalog>) {
        if month != self.month {
            *self = Self { month, ..Self::default() };
        }
        if Arc::ptr_eq(&catalog, &self.catalog) {
            return;
        }

        for service in catalog.changed_records(&self.catalog, GRANT.name) {
            let shares = Shares::of(&catalog, service);
            if shares == Shares::default() {
                self.shares.remove(service);
            } else {
                self.shares.insert(service.to_owned(), shares);
            }
        }
        for service in catalog.changed_records(&self.catalog, BUCKET.name).into_iter().map(service_of) {
            let bytes = stored_bytes(&catalog, service);
            self.stored.insert(service.to_owned(), bytes);
            self.ledger.raise(service, Totals { storage_peak_bytes: bytes, ..Totals::default() });
        }
        self.catalog = catalog;
    }

    /// The services that have a monthly limit or alert.
    pub fn watched(&self) -> impl Iterator<Item = &String> {
        let is_monthly = |shares: &Shares| {
            shares.monthly_bytes_alert.or(shares.monthly_bytes_max).or(shares.monthly_requests_max).is_some()
        };
        self.shares.iter().filter(move |(_, shares)| is_monthly(shares)).map(|(service, _)| service)
    }

    pub fn standing(&self, service: &str) -> Standing {
        Standing {
            totals: self.ledger.of(service),
            stored_bytes: self.stored.get(service).copied().unwrap_or(0),
            shares: self.shares.get(service).copied().unwrap_or_default(),
        }
    }
}

/// The use of one service, beside its shares.
pub(crate) struct Standing {
    pub totals: Totals,
    pub stored_bytes: u64,
    pub shares: Shares,
}

impl Standing {
    pub fn is_over_limit(&self) -> bool {
        self.shares.monthly_bytes_max.is_some_and(|limit| self.totals.bytes >= limit)
            || self.shares.monthly_requests_max.is_some_and(|limit| self.totals.requests >= limit)
    }

    pub fn problems(&self, service: &str) -> Vec<Problem> {
        let problems = self.traffic_problem(service).into_iter().chain(self.storage_problem(service));
        problems.map(|problem| problem.about("service", service).in_check("limits")).collect()
    }

    fn traffic_problem(&self, service: &str) -> Option<Problem> {
        let Self { totals: Totals { requests, bytes, .. }, shares, .. } = *self;
        // Nodes have slightly different counts, and only equal texts become one message.
        let part = |used: u64, limit: u64| if used >= limit { "all" } else { "most" };
        let mut used = Vec::new();
        if let Some(limit) = shares.monthly_requests_max.filter(|limit| is_nearly_used(requests, *limit)) {
            used.push(format!("{} of its {limit} requests", part(requests, limit)));
        }
        if let Some(limit) = shares.monthly_bytes_max.filter(|limit| is_nearly_used(bytes, *limit)) {
            used.push(format!("{} of its {}", part(bytes, limit), size(limit)));
        } else if let Some(alert) = shares.monthly_bytes_alert.filter(|alert| bytes >= *alert) {
            used.push(format!("at least the {} of its alert", size(alert)));
        }
        if used.is_empty() {
            return None;
        }

        let text = format!("the service {service} has served {} this month", used.join(" and "));
        Some(if self.is_over_limit() {
            let remedy = "raise the limit in its grant, or wait for the next month";
            Problem::failure("MonthlyLimitReached", format!("{text}, so its visitors get 429"), remedy)
        } else {
            Problem::warning(
                "MonthlyUsageHigh",
                text,
                "look at its traffic, or raise the figure in its grant",
            )
        })
    }

    fn storage_problem(&self, service: &str) -> Option<Problem> {
        let stored = self.stored_bytes;
        let limit =
            self.shares.storage_bytes_max.filter(|limit| stored > 0 && is_nearly_used(stored, *limit))?;
        let text = format!("the service {service} stores {} of its {}", size(stored), size(limit));
        Some(Problem::warning("StorageNearlyFull", text, "delete files, or raise the limit in its grant"))
    }
}
