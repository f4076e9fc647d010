//! `/v1/audit`, and the hook that makes an entry of every changing request.
//!
//! The entry of a request is local to its task. The check of the token adds the author, and a handler may add details. A request
//! that no token or open listener admits leaves no entry, so strangers cannot fill the log.

use std::{cell::RefCell, collections::BTreeMap, time::Duration};

use axum::{Json, extract::State, response::Response};
use http::HeaderMap;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_base::access_log::timestamp;
use starling_proto::members::Status;

use super::{AdminState, Answer, Api, ApiError, extract::Params, overview::Relayed, settings::parse_time};
use crate::{
    analytics::Peers,
    audit::{Audit, AuditEntry, AuditFilter, Author, AuthorKind, PendingEntry},
};

const CALL_TIMEOUT: Duration = Duration::from_secs(6);
const COPIES: usize = 2;
const COPIES_PER_CALL: usize = 1_000;
/// The pause after sending copies, in which a burst forms one batch.
const COPY_PAUSE: Duration = Duration::from_millis(100);

tokio::task_local! {
    static CURRENT: RefCell<PendingEntry>;
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct AuditReport {
    /// The newest first. The last id is the `before` of the next page.
    pub entries: Vec<AuditEntry>,
    /// The nodes that did not answer. Other nodes may have copies of their entries.
    pub missing: Vec<String>,
}

/// Runs a handler, and records `entry` with its outcome.
pub(super) async fn audited(
    audit: &Audit,
    entry: AuditEntry,
    handler: impl Future<Output = Response>,
) -> Response {
    let handled = async {
        let response = handler.await;
        edit(|pending| {
            pending.entry.status = Some(response.status().as_u16());
            // A public route checks its callers in its own way.
            pending.is_wanted |= pending.entry.author == Author::default() && response.status().is_success();
        });
        response
    };
    CURRENT.scope(RefCell::new(audit.begin(entry, false)), handled).await
}

/// Names the admitted caller of this request.
pub(super) fn identify(token: Option<&str>, headers: &HeaderMap) {
    let kind = if token.is_some() { AuthorKind::Token } else { AuthorKind::Local };
    edit(|pending| {
        pending.entry.author = Author::of_request(kind, token.map(str::to_owned), headers);
        pending.is_wanted = true;
    });
}

/// Adds what the path of this request does not show. It must hold no secret.
pub(super) fn note(service: Option<&str>, detail: String) {
    edit(|PendingEntry { entry, .. }| {
        entry.service = service.map(str::to_owned).or(entry.service.take());
        entry.detail = Some(detail);
    });
}

/// Drops the entry of an admitted request that changes nothing.
pub(super) fn skip() {
    edit(|pending| pending.is_wanted = false);
}

/// The entry of this request so far.
pub(super) fn current() -> AuditEntry {
    CURRENT.try_with(|pending| pending.borrow().entry.clone()).unwrap_or_default()
}

fn edit(change: impl FnOnce(&mut PendingEntry)) {
    // A request that only reads has no entry.
    let _ = CURRENT.try_with(|pending| change(&mut pending.borrow_mut()));
}

pub(super) async fn list(
    State(api): State<Api>,
    Params(mut filter): Params<AuditFilter>,
) -> Answer<Json<AuditReport>> {
    if !(1..=AuditFilter::LIMIT_MAX).contains(&filter.limit) {
        return Err(ApiError::field("limit", format!("a page has 1 to {} entries", AuditFilter::LIMIT_MAX)));
    }
    let since = filter.since.map(parse_time).transpose().map_err(|why| ApiError::field("since", why))?;
    filter.since = since.map(timestamp);
    let (state, view, filter) = (&api.state, &(api.state.view)(), &filter);
    let found = &parking_lot::Mutex::new(BTreeMap::new());
    let ask = |id| async move {
        let answer = match id == view.me || view.members[&id].status == Status::Alive {
            true => state.relay(view, id, Relayed::Audit(filter.clone()), CALL_TIMEOUT).await.ok(),
            false => None,
        };
        let Some(Ok(entries)) = answer.map(serde_json::from_value::<Vec<AuditEntry>>) else {
            return Some(view.name_of(&id));
        };
        let mut found = found.lock();
        found.extend(entries.into_iter().map(|entry| (entry.id.clone(), entry)));
        while found.len() > filter.limit {
            found.pop_first();
        }
        None
    };
    let mut missing = Vec::from_iter(
        Peers::each(view.expected().map(|(id, _)| *id).collect(), ask).await.into_iter().flatten(),
    );
    missing.sort();
    let entries = std::mem::take(&mut *found.lock()).into_values().rev().collect();
    Ok(Json(AuditReport { entries, missing }))
}

impl AdminState {
    /// Sends each new entry to the next live nodes by id, until it is dropped.
    #[starling_base::boxed]
    pub async fn copy_audit(self) {
        loop {
            let (entries, view) = (self.audit.take_unsent().await, (self.view)());
            let others = view.members.range(view.me..).chain(view.members.range(..view.me));
            let peers: Vec<_> = others
                .filter(|(id, member)| **id != view.me && member.status == Status::Alive)
                .map(|(id, _)| *id)
                .collect();
            for batch in entries.chunks(COPIES_PER_CALL) {
                let mut copies = 0;
                // A node of an earlier release refuses, and the next one takes its place.
                for peer in peers.iter().take(3 * COPIES) {
                    let sent = self.relay(&view, *peer, Relayed::AuditCopies(batch.to_vec()), CALL_TIMEOUT);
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
