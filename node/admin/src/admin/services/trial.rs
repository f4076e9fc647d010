//! Finds the staged changes that take a site down without raising its errors: by a collapse of 2xx, or by real requests.

use std::ops::Range;

use starling_analytics::{Filter, Group, Window};
use starling_edge::check::Redirects;
use starling_state::services::{outcomes::Successes, staging::StagedRecord};
use tokio::task::JoinSet;

use crate::admin::{AdminState, Answer, ApiError};

/// A change is compared with the requests of this time before it.
pub(super) const BASELINE_MS: u64 = 600_000;
/// The ticks between two runs.
const PAUSE_TICKS: u32 = 15;
/// The ticks that visitors have to show that the site works, before the first run takes their place.
const START_TICKS: u32 = 3;
/// Analytics count in steps, so the last one before a change also has requests from after it.
const STEP_MS: u64 = 5_000;

/// The runs for one change. They are tasks, so that a slow origin delays no other undo.
#[derive(Default)]
pub(super) struct Trial {
    running: JoinSet<Progress>,
    idle_ticks: u32,
    has_run: bool,
    has_seen_collapse: bool,
}

pub(super) enum Progress {
    Open,
    /// A run that began when nothing else held the promotion back has found nothing.
    Cleared,
    Broken(String),
}

impl Trial {
    pub fn tick(
        &mut self,
        state: &AdminState,
        record: &StagedRecord,
        redirects: Redirects,
        is_ready: bool,
    ) -> Progress {
        if !self.running.is_empty() {
            return self.running.try_join_next().and_then(Result::ok).unwrap_or(Progress::Open);
        }
        self.idle_ticks += 1;
        let successes = record.observed.successes(redirects.count);
        let is_new = (!self.has_run && successes.count == 0 && self.idle_ticks >= START_TICKS)
            || (!self.has_seen_collapse && successes.may_have_collapsed());
        if is_ready || is_new || self.idle_ticks >= PAUSE_TICKS {
            (self.idle_ticks, self.has_run) = (0, true);
            self.has_seen_collapse |= successes.may_have_collapsed();
            let (state, record) = (state.clone(), record.clone());
            self.running.spawn(async move {
                let fault = match state.broken_page(&record.name, redirects.latest.into()).await {
                    None if successes.may_have_collapsed() => collapse(&state, &record, successes).await,
                    fault => fault,
                };
                fault.map_or(if is_ready { Progress::Cleared } else { Progress::Open }, Progress::Broken)
            });
        }
        Progress::Open
    }
}

/// Compares with the last minutes under the current version.
async fn collapse(state: &AdminState, record: &StagedRecord, successes: Successes) -> Option<String> {
    let changed_ms = state.records.catalog().service(&record.name).map_or(0, |change| change.at.ms);
    let from_ms = changed_ms.clamp(record.started_ms.saturating_sub(BASELINE_MS), record.started_ms);
    let mut baseline = Successes { count: 0, requests: 0 };
    for to_ms in [record.started_ms.saturating_sub(STEP_MS).max(from_ms), record.started_ms] {
        if !baseline.is_enough()
            && let Some(group) =
                state.traffic_at_pop(std::slice::from_ref(record), from_ms..to_ms).await.ok()?.pop()
        {
            baseline.count = group.figures.status.get("2xx").copied().unwrap_or(0);
            baseline.requests = group.figures.requests;
        }
    }
    successes.collapse_from(baseline)
}

impl AdminState {
    /// The requests of these services at their one PoP.
    pub(super) async fn traffic_at_pop(
        &self,
        records: &[StagedRecord],
        time_ms: Range<u64>,
    ) -> Answer<Vec<Group>> {
        let Some(pop) = records.first().map(|record| format!("{}/{}", record.region, record.pop)) else {
            return Ok(Vec::new());
        };
        let time = time_ms.start / 1_000..time_ms.end / 1_000 + 1;
        let window =
            Window::of_traffic(time, None, self.clock.now_ms() / 1_000).map_err(ApiError::unavailable)?;
        let services = Some(records.iter().map(|record| record.name.clone()).collect());
        Ok(self.analytics()?.traffic(window, Filter { services, pop: Some(pop), node: None }).await.services)
    }
}
