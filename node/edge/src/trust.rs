//! Whether this node's stored objects may be trusted.
//!
//! Log replication updates [`starling_base::trust::Trust`]. This module combines it with the service's setting:
//!
//! | the node | `freshness = "available"` | `freshness = "strict"` |
//! | --- | --- | --- |
//! | has a valid fence | as far as it has caught up | as far as it has caught up |
//! | has none | the same, and hits are marked `unfenced` | revalidates, with no stale fallback |
//!
//! **Why upstream responses can be trusted (guarantee P5).** A node without a fence goes upstream as for a miss. An
//! upstream node that holds a fence has applied every purge completed before its lookup. One that holds none goes
//! further upstream, finally to the origin. By induction, each response was either fetched from the origin after the
//! client's request arrived, or checked by a node that knew all purges complete by then. Three rules preserve this:
//!
//! - stored-only fetches (hedges, previous owners) get the same check;
//! - a request does not use a fetch that started before it arrived, since that response may predate a completed purge;
//!   it waits for the next one ([`RequestContext::since`](super::request::RequestContext));
//! - a strict service returns an error if no upstream is reachable.

use starling_proto::{
    Key, UnixMs,
    cache::reuse::Trust,
    purge::{Purged, Subject, Versions},
};
use starling_store::Object;

use super::{
    Shared,
    cache_result::{CacheResult, Outcome},
    service::Service,
    settings::Freshness,
};

impl Shared {
    /// The current trust level for a service's stored objects.
    pub(super) fn trust(&self, service: &Service) -> Trust {
        if service.settings.freshness == Freshness::Strict && !self.is_fenced() {
            return Trust::Unfenced;
        }
        if self.trust.is_caught_up() { Trust::Full } else { Trust::Unsure }
    }

    /// The result of a hit, which is marked while this node may have missed a purge.
    pub(super) fn hit(&self) -> CacheResult {
        CacheResult { detail: (!self.is_fenced()).then_some("unfenced"), ..CacheResult::new(Outcome::Hit) }
    }

    /// Reads trust first and purges second, so that a purge completed before trust was granted is seen. A strict
    /// service treats a possibly purged object as purged.
    pub(super) fn validity(&self, service: &Service, object: &Object) -> (Trust, Purged) {
        let trust = self.trust(service);
        match self.store.purged(object) {
            Purged::Unknown if service.settings.freshness == Freshness::Strict => (trust, Purged::Hard),
            purged => (trust, purged),
        }
    }

    /// Whether bytes of the same representation with this stamp may be added to the object. No known purge of it may
    /// lie between the two stamps, and this node must have applied all that the object's stamp covers.
    pub(super) fn may_join(&self, object: &Object, stamp: &Versions) -> bool {
        self.has_applied(&object.stamp) && self.store.purged_subject(object.subject(), stamp) == Purged::No
    }

    /// Whether a peer's response predates a purge (P1) or an unsafe request that this node knows of. The origin was asked
    /// for it at `asked_ms`.
    pub(super) fn is_outdated(
        &self,
        key: &Key,
        subject: Subject<'_>,
        stamp: &Versions,
        asked_ms: UnixMs,
    ) -> bool {
        self.store.purged_subject(subject, stamp) != Purged::No
            || self.mesh.as_ref().is_some_and(|mesh| mesh.is_outdated(key, asked_ms))
    }

    /// Whether this node can prove that it knows every purge. A node without a mesh need not.
    pub(super) fn is_fenced(&self) -> bool {
        self.mesh.is_none() || self.trust.is_fenced(self.clock.up_ms())
    }

    /// Whether this node has applied every purge that the stamp covers. An empty log covers none.
    pub(super) fn has_applied(&self, stamp: &Versions) -> bool {
        let applied = self.store.stamp();
        stamp.iter().filter(|(_, at)| at.index > 0).all(|(region, at)| {
            applied.get(region).is_some_and(|here| here.epoch == at.epoch && here.index >= at.index)
        })
    }

    /// The label for `Starling-Debug`.
    pub(super) fn trust_label(&self) -> &'static str {
        match (self.trust.is_caught_up(), self.is_fenced()) {
            (true, true) => "fenced",
            (true, false) => "unfenced",
            (false, _) => "not-caught-up",
        }
    }
}
