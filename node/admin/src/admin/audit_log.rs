//! `/v1/audit`: queries the audit logs of all nodes, and copies entries to other nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axum::Json;
use serde::{Deserialize, Serialize};
use starling_api::audit::AuditReport;
use starling_base::access_log::timestamp;
use starling_proto::{members::Status, roster::Lagging};
use starling_state::audit::{AuditEntry, AuditFilter};

use super::{AdminState, Answer, Api, ApiError, Params, Permit, calls::NodeCall, settings::parse_time};

const CALL_TIMEOUT: Duration = Duration::from_secs(6);
/// A lagging node is still asked, since a disk that is only full can be read.
const LAGGING_TIMEOUT: Duration = Duration::from_secs(1);
const COPIES: usize = 2;
const COPIES_PER_CALL: usize = 1_000;
/// The pause after sending copies, in which a burst forms one batch.
const COPY_PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn list(
    api: Api,
    permit: Permit,
    Params(mut filter): Params<AuditFilter>,
) -> Answer<Json<AuditReport>> {
    if let Some([only]) = permit.services.as_deref() {
        filter.service.get_or_insert_with(|| only.clone());
    }
    if !permit.may_edit(filter.service.as_deref().unwrap_or_default()) {
        let message = "an editor reads the audit log of one service: name one of yours";
        return Err(match filter.service {
            Some(_) => ApiError::forbidden(message),
            None => ApiError::field("service", message),
        });
    }
    if !(1..=AuditFilter::LIMIT_MAX).contains(&filter.limit) {
        return Err(ApiError::field("limit", format!("a page has 1 to {} entries", AuditFilter::LIMIT_MAX)));
    }
    let since = filter.since.map(parse_time).transpose().map_err(|why| ApiError::field("since", why))?;
    filter.since = since.map(timestamp);
    let state = &api.state;
    let view = &(state.view)();
    let filter = &filter;
    let lagging = &Lagging::of(&state.records.catalog());
    // Each reply is merged as it arrives, so the memory does not grow with the number of nodes.
    let found = &parking_lot::Mutex::new(BTreeMap::new());
    let unanswered = &parking_lot::Mutex::new(BTreeSet::from_iter(view.expected().map(|(id, _)| *id)));
    let merge = |id, reply: Result<Vec<AuditEntry>, _>| {
        let Ok(entries) = reply else { return };
        let mut found = found.lock();
        found.extend(entries.into_iter().map(|entry| (entry.id.clone(), entry)));
        while found.len() > filter.limit {
            found.pop_first();
        }
        unanswered.lock().remove(&id);
    };
    let alive = view.expected().filter(|(id, member)| **id == view.me || member.status == Status::Alive);
    let (slow, others) = alive.map(|(id, _)| *id).partition(|id| lagging.contains(id));
    tokio::join!(
        state.for_each_reply(slow, filter.clone(), LAGGING_TIMEOUT, merge),
        state.for_each_reply(others, filter.clone(), CALL_TIMEOUT, merge),
    );
    let mut missing = Vec::from_iter(unanswered.lock().iter().map(|id| view.name_of(id)));
    missing.sort();
    let entries = std::mem::take(&mut *found.lock()).into_values().rev().collect();
    Ok(Json(AuditReport { entries, missing }))
}

impl AdminState {
    /// Sends each new entry to the next live nodes by id, until it is dropped.
    #[starling_base::boxed]
    pub async fn copy_audit(self) {
        loop {
            let entries = self.audit.take_unsent().await;
            let view = (self.view)();
            let others = view.members.circle_from(view.me);
            let mut peers: Vec<_> = others
                .filter(|(id, member)| **id != view.me && member.status == Status::Alive)
                .map(|(id, _)| *id)
                .collect();
            // A lagging node takes copies that it may never write.
            let lagging = Lagging::of(&self.records.catalog());
            peers.sort_by_key(|id| lagging.contains(id));
            for batch in entries.chunks(COPIES_PER_CALL) {
                let mut copies = 0;
                // A node of an earlier release refuses, and the next one takes its place.
                for peer in peers.iter().take(3 * COPIES) {
                    let sent = self.relay(*peer, AuditCopies(batch.to_vec()), CALL_TIMEOUT);
                    copies += usize::from(sent.await.is_ok());
                    if copies == COPIES {
                        break;
                    }
                }
            }
            tokio::time::sleep(COPY_PAUSE).await;
        }
    }
}

impl NodeCall for AuditFilter {
    const PATH: &[&str] = &["audit"];
    type Reply = Vec<AuditEntry>;

    async fn run(self, state: &AdminState) -> Answer<Self::Reply> {
        let entries = state.audit.read(self).await;
        entries.map_err(|error| ApiError::unavailable(format!("its audit log cannot be read: {error}")))
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct AuditCopies(Vec<AuditEntry>);

impl NodeCall for AuditCopies {
    const PATH: &[&str] = &["audit_copies"];
    type Reply = ();

    async fn run(self, state: &AdminState) -> Answer<Self::Reply> {
        state.audit.keep(self.0);
        Ok(())
    }
}
