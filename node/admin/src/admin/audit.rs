//! The hook that makes an audit entry of every changing request.
//!
//! The entry of a request is local to its task. The check of the token adds the author, and a handler may add details. A request
//! that no token or open listener admits leaves no entry, so strangers cannot fill the log.

use std::cell::RefCell;

use axum::response::Response;
use http::HeaderMap;
use starling_state::audit::{Audit, AuditEntry, Author, AuthorKind, PendingEntry};

tokio::task_local! {
    static CURRENT: RefCell<PendingEntry>;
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
