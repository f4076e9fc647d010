//! Watches the changes that are staged on this node's PoP, and undoes or promotes them.
//!
//! The PoP's first live node adds up the outcomes of all its nodes every second. It keeps nothing that its successor needs: the
//! baseline is in the record, and each node has its own counts. Every other node judges its own counts, so an undo depends
//! on no single node. A node that has seen a rise stops serving the change at once, even if no region can commit the undo.

use std::{
    collections::{HashMap, VecDeque},
    time::Duration,
};

use futures_util::{FutureExt, StreamExt, stream};
use serde::{Deserialize, Serialize};
use starling_base::{
    channels::seen,
    clock::unix_ms,
    records::{CommitError, EditError, Retries},
};
use starling_edge::check::Redirects;
use starling_proto::{
    NodeId,
    members::{Status, View},
    purge::{EntryId, ServiceChange},
};
use starling_state::services::{
    history::{self, Cause, VersionAction},
    outcomes::Outcomes,
    staging::{STAGED, StagedRecord, StagedState},
};

use super::trial::{Progress, Trial};
use crate::admin::{AdminState, Answer, calls::NodeCall, levels::demand_enforcement};

const TICK: Duration = Duration::from_secs(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// An end that is not committed in this time is tried again.
const END_TIMEOUT: Duration = Duration::from_secs(8);
const ENDS_MAX: usize = 16;
/// The last ticks are judged by themselves too, so that a long good start hides no rise.
const RECENT_TICKS: usize = 15;
/// A node leaves an end to another one for so many ticks, so that it is usually recorded once.
const GRACE_TICKS: u32 = 3;
const IDLE_TICK: Duration = Duration::from_secs(3_600);
const ENDED_KEPT_MS: u64 = 7 * 86_400_000;

/// A staged change at one node.
#[derive(Serialize, Deserialize)]
pub(crate) struct NodeOutcomes {
    outcomes: Outcomes,
    served_ms: u64,
    #[serde(default)]
    redirects: Redirects,
}

/// For each live node of a PoP that answered, the changes that it serves, by their ids.
pub(super) struct PopReport(Vec<(String, Option<HashMap<String, NodeOutcomes>>)>);

/// What this node remembers of one change.
#[derive(Default)]
struct Watched {
    /// Whether `totals` are those of the whole PoP.
    is_of_pop: bool,
    totals: VecDeque<Outcomes>,
    /// The reason for an undo, with the totals at that moment.
    rise: Option<(String, Outcomes)>,
    /// The ticks since the change should have ended.
    overdue_ticks: u32,
    /// An end that this node has tried to commit, without learning whether it did.
    uncertain_end: Option<StagedState>,
    /// Only the PoP's first node runs it.
    trial: Trial,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct StagedCall {}

impl NodeCall for StagedCall {
    const PATH: &[&str] = &["staged"];
    type Reply = HashMap<String, NodeOutcomes>;

    async fn run(self, state: &AdminState) -> Answer<Self::Reply> {
        Ok(state.staged_here())
    }
}

impl AdminState {
    /// Runs until it is dropped.
    #[starling_base::boxed]
    pub async fn watch_staged(self) {
        let (mut catalogs, mut watched) = (self.records.watch(), HashMap::<String, Watched>::new());
        loop {
            let (catalog, view) = (self.records.catalog(), (self.view)());
            let Some(me) = view.members.get(&view.me).map(|me| &me.profile.ticket.claim) else {
                tokio::time::sleep(TICK).await;
                continue;
            };
            let is_first = nodes_of(&view, &me.region, &me.pop)
                .find(|id| view.members[id].status == Status::Alive)
                == Some(view.me);
            let (open, ended): (Vec<_>, Vec<_>) = StagedRecord::all(&catalog)
                .filter(|record| record.is_at(&me.region, &me.pop))
                .partition(|record| record.definition.is_some());
            for record in &ended {
                if watched.get(&record.id).is_some_and(|watched| watched.uncertain_end == Some(record.state))
                {
                    self.editor.settle(&record.name).await;
                    self.announce_end(record, record.state, record.reason.as_deref().unwrap_or_default());
                }
            }
            watched.retain(|id, _| open.iter().any(|record| record.id == *id));
            if open.is_empty() {
                if let Some(old) = ended.iter().find(|record| record.at.ms + ENDED_KEPT_MS < unix_ms())
                    && is_first
                    && self.is_up_to_date()
                    && self.records.compare_and_set(&catalog, STAGED, &old.name, None).await.is_ok()
                {
                    continue;
                }
                let changed = seen(&mut catalogs, |now| !now.changed_records(&catalog, STAGED).is_empty());
                if tokio::time::timeout(IDLE_TICK, changed).await.is_err() {
                    continue;
                }
            } else {
                let report = match is_first {
                    true => self.ask_pop(&me.region, &me.pop).await,
                    false => PopReport(vec![(me.name.clone(), Some(self.staged_here()))]),
                };
                let mut ends = Vec::new();
                for mut record in open {
                    let watched = watched.entry(record.id.clone()).or_default();
                    if let Some((state, reason)) = self.judge(&mut record, watched, &report, is_first).await {
                        watched.uncertain_end = Some(state);
                        ends.push(self.end_by_itself(record, state, reason).boxed());
                    }
                }
                // The next tick finds what has not ended.
                let ends =
                    stream::iter(ends).buffer_unordered(ENDS_MAX).take_until(tokio::time::sleep(END_TIMEOUT));
                for certain in ends.collect::<Vec<_>>().await.into_iter().flatten() {
                    watched.entry(certain).or_default().uncertain_end = None;
                }
            }
            tokio::time::sleep(TICK).await;
        }
    }

    fn staged_here(&self) -> HashMap<String, NodeOutcomes> {
        let Some(edge) = &self.edge else {
            return HashMap::new();
        };
        let (services, catalog) = (edge.current_services(), self.records.catalog());
        let changes = catalog.records(STAGED).filter_map(|record| services.by_name(&record.key)?.staged());
        let counted = changes.map(|change| {
            let (server_errors, client_errors) = (change.server_errors.get(), change.client_errors.get());
            let unanswered = change.unanswered.get();
            let outcomes = Outcomes {
                requests: change.answered.get() + unanswered,
                server_errors,
                client_errors,
                unanswered,
            };
            (
                change.id.clone(),
                NodeOutcomes {
                    outcomes,
                    served_ms: change.since.elapsed().as_millis() as u64,
                    redirects: edge.redirects_under(change),
                },
            )
        });
        counted.collect()
    }

    pub(super) async fn ask_pop(&self, region: &str, pop: &str) -> PopReport {
        let view = &(self.view)();
        let answers =
            self.relay_to_all(nodes_of(view, region, pop).collect(), StagedCall {}, CALL_TIMEOUT).await;
        let mut answers =
            Vec::from_iter(answers.into_iter().map(|(id, answer)| (view.name_of(&id), answer.ok())));
        answers.sort_by(|one, other| one.0.cmp(&other.0));
        PopReport(answers)
    }

    /// Explains why a change whose time is up is not promoted.
    pub(super) async fn obstacle(&self, report: &PopReport, record: &StagedRecord) -> Option<String> {
        let missing = report.missing(record);
        if !missing.is_empty() {
            return Some(format!("these nodes do not answer or do not serve it: {}", missing.join(", ")));
        }
        if let Some(doubt) = report.observed(record).doubt(record.baseline) {
            return Some(doubt);
        }
        if !self.is_up_to_date() {
            return Some("a region is out of reach, and the change may have been aborted there".to_owned());
        }
        self.check_promotion(record).await.err().map(|error| error.to_string())
    }

    /// Ends a change, unless its end is recorded already. Returns the entry of that record.
    pub(super) async fn end_staged(
        &self,
        record: StagedRecord,
        state: StagedState,
        reason: String,
    ) -> Result<Option<EntryId>, EditError> {
        let _turn = self.editor.turn(&record.name).await;
        let mut retries = Retries::start();
        loop {
            match self.try_to_end(record.clone(), state, reason.clone()).await {
                Ok(id) => return Ok(id),
                Err(error) => retries.after(error).await?,
            }
        }
    }

    async fn try_to_end(
        &self,
        record: StagedRecord,
        state: StagedState,
        reason: String,
    ) -> Result<Option<EntryId>, EditError> {
        let basis = self.records.catalog();
        let latest =
            || StagedRecord::of(&self.records.catalog(), &record.name).filter(|now| now.at == record.at);
        if state == StagedState::Promoted {
            let change = ServiceChange {
                name: record.name.clone(),
                at: record.at,
                definition: record.definition.clone(),
            };
            let before = self.records.catalog().service(&record.name).cloned();
            if latest().is_some_and(|now| now.is_running()) {
                self.check_promotion(&record).await?;
                self.records.submit(change.clone().into()).await?;
            }
            if latest().is_some_and(|now| now.state == StagedState::Promoted) {
                let cause =
                    Cause { author: record.author.clone(), action: VersionAction::Promote, restores: None };
                history::record(&self.records, (self.view)().me, before.as_ref(), &change, cause).await;
            }
        }
        if !latest()
            .is_some_and(|now| now.state == state || (now.is_running() && state != StagedState::Promoted))
        {
            return Ok(None);
        }
        let ended = StagedRecord { state, reason: Some(reason), definition: None, ..record };
        let id = self.records.compare_and_set(&basis, STAGED, &ended.name, Some(ended.encode())).await?;
        self.editor.settle(&ended.name).await;
        Ok(Some(id))
    }

    /// Returns how the change ends now, if it does.
    async fn judge(
        &self,
        record: &mut StagedRecord,
        watched: &mut Watched,
        report: &PopReport,
        is_first: bool,
    ) -> Option<(StagedState, String)> {
        if !record.is_running() {
            // The service has changed, or a node died in the middle of the promotion.
            watched.overdue_ticks += 1;
            let reason = record.reason.clone().unwrap_or_else(|| "its promotion was committed".to_owned());
            return (is_first && watched.overdue_ticks > GRACE_TICKS).then_some((record.state, reason));
        }
        record.observed = report.observed(record);
        // Totals of different sets of nodes have no meaningful difference.
        let is_of_pop = is_first && report.missing(record).is_empty();
        if std::mem::replace(&mut watched.is_of_pop, is_of_pop) != is_of_pop {
            watched.totals.clear();
        }
        watched.observe(record.observed, record.baseline);
        let mut is_cleared = false;
        if is_first && watched.rise.is_none() {
            // The nodes measure the time themselves, so no wrong clock promotes a change early.
            let is_due =
                report.serving(record).any(|node| record.duration_ms.is_some_and(|ms| node.served_ms >= ms));
            let is_ready = is_due && self.obstacle(report, record).await.is_none();
            match watched.trial.tick(self, record, report.redirects(record), is_ready) {
                Progress::Open => {}
                Progress::Cleared => is_cleared = is_ready,
                Progress::Broken(fault) => watched.rise = Some((fault, record.observed)),
            }
        }
        if let Some((rise, observed)) = &watched.rise {
            watched.overdue_ticks += 1;
            if !is_first && watched.overdue_ticks <= GRACE_TICKS {
                return None;
            }
            self.editor.withdraw(&record.name, &record.id);
            record.observed = *observed;
            return Some((StagedState::Undone, rise.clone()));
        }
        is_cleared.then(|| {
            (StagedState::Promoted, format!("errors did not rise in {} requests", record.observed.requests))
        })
    }

    /// Returns the id of the change, unless the outcome is uncertain.
    async fn end_by_itself(
        &self,
        record: StagedRecord,
        state: StagedState,
        reason: String,
    ) -> Option<String> {
        match self.end_staged(record.clone(), state, reason.clone()).await {
            Ok(Some(_)) => self.announce_end(&record, state, &reason),
            Ok(None) => {}
            Err(error) => {
                let (service, detail) = (&record.name, format!("on {}: {reason}", record.pop));
                tracing::warn!(service, %error, detail, "the end of a staged change is not committed yet");
                return None;
            }
        }
        Some(record.id)
    }

    fn announce_end(&self, record: &StagedRecord, state: StagedState, reason: &str) {
        let (service, detail) = (&record.name, format!("on {}: {reason}", record.pop));
        if state == StagedState::Undone {
            tracing::warn!(service, detail, "a staged change was undone");
            self.audit.record_own("undoStagedChange", Some(service), detail);
        } else if state == StagedState::Promoted {
            tracing::info!(service, detail, "a staged change was promoted");
            self.audit.record_own("promoteStagedChange", Some(service), detail);
        }
    }

    /// The mesh may have changed since the definition was checked.
    async fn check_promotion(&self, record: &StagedRecord) -> Result<(), CommitError> {
        let definition = record.definition.as_deref().unwrap_or_default();
        (self.check)(&record.name, definition).map_err(CommitError::Refused)?;
        demand_enforcement(self, definition).await.map_err(|error| CommitError::Refused(error.message))
    }

    /// Whether this node would know of an abort in any region.
    fn is_up_to_date(&self) -> bool {
        let status = (self.status)();
        status.caught_up && status.fence_valid
    }
}

impl Watched {
    fn observe(&mut self, total: Outcomes, baseline: Outcomes) {
        let recent = total.combine(self.totals.front().copied().unwrap_or_default(), u64::saturating_sub);
        if self.rise.is_none() {
            self.rise =
                total.rise_over(baseline).or_else(|| recent.rise_over(baseline)).map(|rise| (rise, total));
        }
        if self.totals.len() == RECENT_TICKS {
            self.totals.pop_front();
        }
        self.totals.push_back(total);
    }
}

impl PopReport {
    pub fn observed(&self, record: &StagedRecord) -> Outcomes {
        self.serving(record)
            .fold(Outcomes::default(), |sum, node| sum.combine(node.outcomes, u64::saturating_add))
    }

    pub fn missing(&self, record: &StagedRecord) -> Vec<String> {
        let lacking = self
            .0
            .iter()
            .filter(|(_, changes)| !changes.as_ref().is_some_and(|all| all.contains_key(&record.id)));
        lacking.map(|(node, _)| node.clone()).collect()
    }

    pub fn silent(&self) -> Vec<String> {
        self.0.iter().filter(|(_, changes)| changes.is_none()).map(|(node, _)| node.clone()).collect()
    }

    fn redirects(&self, record: &StagedRecord) -> Redirects {
        let mut all = Redirects::default();
        for NodeOutcomes { redirects, .. } in self.serving(record) {
            all.count = all.count.saturating_add(redirects.count);
            all.latest.extend(redirects.latest.iter().cloned());
        }
        all
    }

    fn serving<'a>(&'a self, record: &'a StagedRecord) -> impl Iterator<Item = &'a NodeOutcomes> {
        self.0.iter().filter_map(|(_, changes)| changes.as_ref()?.get(&record.id))
    }
}

/// The nodes of a PoP's ring, by id.
fn nodes_of(view: &View, region: &str, pop: &str) -> impl Iterator<Item = NodeId> {
    view.members.iter().filter_map(move |(id, member)| {
        let claim = &member.profile.ticket.claim;
        (member.status.is_in_ring() && claim.region == region && claim.pop == pop).then_some(*id)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_good_start_hides_no_rise() {
        let (mut watched, mut total) = (Watched::default(), Outcomes::default());
        for tick in 0..=3_600 {
            assert_eq!(watched.rise, None);
            total.requests += 100;
            total.server_errors += if tick == 3_600 { 100 } else { 0 };
            watched.observe(total, Outcomes { requests: 1_000, ..Outcomes::default() });
        }
        assert_eq!(watched.rise.unwrap().0, "100 of 1500 requests got a 5xx, against 0.0 % of 1000 before");
    }
}
