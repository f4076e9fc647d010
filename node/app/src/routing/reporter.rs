//! Builds the response of `/v1/routes`.

use std::sync::Arc;

use starling_anycast::{DrainScope, bgp::Bgp};
use starling_api::routes::{PopStatus, RoutesReport};
use starling_base::clock::Clock;
use starling_proto::traffic::{Advert, PopName, PopReport, Weights};
use tokio::sync::watch;

use super::{Reloader, drain::status};

/// The sources of `/v1/routes`.
pub struct RoutesReporter {
    pub(super) name: String,
    pub(super) reloader: Reloader,
    pub(super) weights: watch::Receiver<Arc<Weights>>,
    pub(super) clock: Clock,
}

impl RoutesReporter {
    /// The current announcements, or `None` without a recent decision.
    pub fn adverts(&self) -> Option<Vec<Advert>> {
        let Some(routes) = self.reloader.routes() else { return Some(Vec::new()) };
        routes.now().map(|news| news.decision.adverts.clone())
    }

    /// The current routes, or `None` without a recent decision.
    pub fn report(&self) -> Option<RoutesReport> {
        let Some(routes) = self.reloader.routes() else {
            return Some(RoutesReport { node: self.name.clone(), ..RoutesReport::default() });
        };
        let news = routes.now()?;
        let view = (self.reloader.view)();
        let pop =
            |name: &PopName, report: &PopReport| PopStatus { name: name.to_string(), report: report.clone() };
        let others = view.pops.others.iter().map(|(name, report)| pop(name, report));
        let sessions = self.reloader.bgp.as_ref().map(Bgp::state).unwrap_or_default();
        Some(RoutesReport {
            node: self.name.clone(),
            decider: view.name_of(&news.decision.decider),
            decided_ago_ms: self.clock.up_ms().saturating_sub(news.decided_up_ms),
            adverts: news.decision.adverts.clone(),
            notes: news.decision.notes.clone(),
            drain_node: status(&news, DrainScope::Node),
            drain_pop: status(&news, DrainScope::Pop),
            pops: std::iter::once(pop(&self.reloader.pop, &view.pops.own)).chain(others).collect(),
            weights: Weights::clone(&self.weights.borrow()),
            routers: Some(sessions),
            rpki: news.rpki.clone(),
        })
    }
}
