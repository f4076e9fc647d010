//! Once the origin has refused a page, no expired copy is served without its validation (guarantee P17).

use std::sync::Arc;

use http::StatusCode;
use starling_proto::{
    cache::{StoredHead, storing::StaleRule},
    ring::Hop,
};
use starling_store::Object;

use super::state::Fill;
use crate::writes::{Write, WrittenUrl};

/// Whether the origin withholds the resource. A 429 only postpones it.
pub(super) fn is_refusal(status: StatusCode) -> bool {
    matches!(
        status,
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::UNAVAILABLE_FOR_LEGAL_REASONS
    )
}

impl Fill {
    /// Ends the stale windows of this node's copy, and returns whether it had any. The copy stays stored, since the refusal may be
    /// meant for one visitor.
    pub(super) async fn end_stale_windows(&self, object: &Arc<Object>) -> bool {
        let rules = &object.head.rules;
        if rules.no_cache || matches!(rules.stale, StaleRule::MustRevalidate | StaleRule::ProxyRevalidate) {
            return false;
        }
        let mut head = StoredHead::clone(&object.head);
        head.rules.stale = StaleRule::MustRevalidate;
        self.cache.store.freshen(object, head, Arc::clone(&object.stamp)).await;
        true
    }

    /// Ends the stale use of a copy whose revalidation for a visitor was refused at the hop `refused_at`.
    pub(super) async fn forbid_stale(&self, object: &Arc<Object>, refused_at: Hop) {
        if !self.end_stale_windows(object).await {
            return;
        }

        // Other nodes would serve their copies until their own revalidations fail. Without a window they ask first, and a
        // crawler that the origin refuses must not purge every page that it visits.
        let has_peers = self.cache.mesh.as_ref().is_some_and(|mesh| mesh.view().members.len() > 1);
        if has_peers && refused_at == Hop::Origin && self.is_within_stale_window(&object.head) {
            let url = WrittenUrl { service: self.service.name.to_string(), url: self.key.url.clone() };
            let write = Write { urls: vec![url], has_hidden_names: false, is_read_next: false };
            self.cache.writes.invalidate(write).await;
        }
    }

    fn is_within_stale_window(&self, head: &StoredHead) -> bool {
        let policy = &self.service.settings.policy;
        let now = self.cache.clock.now_ms();
        let while_revalidating_ms =
            head.rules.stale_while_revalidate_ms.unwrap_or(policy.stale_while_revalidate_ms);
        let on_error_ms = head.rules.stale_if_error_ms.unwrap_or(policy.stale_if_error_ms);
        !head.is_fresh(now) && head.staleness_ms(now) < while_revalidating_ms.max(on_error_ms)
    }
}
