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

use std::borrow::Cow;

use starling_proto::{
    UnixMs,
    cache::reuse::Trust,
    purge::{Purged, Subject, Versions},
};
use starling_store::Object;

use super::{
    RoutedRequest, Shared,
    cache_result::{CacheResult, Outcome},
    pipeline::Exchange,
    service::Service,
    settings::Freshness,
    writes::PeerTimes,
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

    /// Whether bytes of the same representation with this stamp may be added to the object. No known purge of it may
    /// lie between the two stamps, and this node must have applied all that the object's stamp covers.
    pub(super) fn may_join(&self, object: &Object, stamp: &Versions) -> bool {
        self.has_applied(&object.stamp) && self.store.purged_subject(object.subject(), stamp) == Purged::No
    }

    /// Whether a peer's response predates a purge (P1) or an unsafe request that this node knows of.
    pub(super) fn is_outdated(
        &self,
        (service, request): (&Service, &RoutedRequest),
        subject: Subject<'_>,
        stamp: &Versions,
        times: PeerTimes,
    ) -> bool {
        let is_changed = |url: Cow<'_, str>| {
            self.changes.outdate(&url, times.asked_ms)
                || self.is_written_after_peers(subject.service, &url, times)
        };
        let mut urls = request.other_urls(service).chain(subject.part_urls()).chain([subject.url.into()]);
        self.store.purged_subject(subject, stamp) != Purged::No
            || self.purged_by_other_name(service, request, stamp, UnixMs::MAX) != Purged::No
            || urls.any(is_changed)
    }

    /// An object has one URL, but a purge of any name of a request covers what that request would get. So does a change
    /// since `asked_ms`.
    #[inline]
    pub(super) fn purged_by_other_name(
        &self,
        service: &Service,
        request: &RoutedRequest,
        stamp: &Versions,
        asked_ms: UnixMs,
    ) -> Purged {
        self.note_other_names(service, request);
        let purged = |url: &str| {
            if self.changes.outdate(url, asked_ms) {
                return Purged::Hard;
            }
            let subject = Subject { service: &service.name, url, tags: &[] };
            self.store.purged_subject(subject, stamp).max(self.written(&service.name, url, asked_ms))
        };
        request.other_urls(service).map(|url| purged(&url)).max().unwrap_or(Purged::No)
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

impl Exchange<'_> {
    /// Reads trust first and purges second, so that a purge completed before trust was granted is seen. A strict
    /// service treats a possibly purged object as purged.
    pub(super) fn validity(&self, object: &Object) -> (Trust, Purged) {
        let trust = self.shared.trust(self.service);
        match self.purged(object) {
            Purged::Unknown if self.service.settings.freshness == Freshness::Strict => (trust, Purged::Hard),
            purged => (trust, purged),
        }
    }

    /// Changes do not count here, or a stream of writes would outdate every fetch.
    pub(super) fn purged(&self, object: &Object) -> Purged {
        let by_other_name =
            self.shared.purged_by_other_name(self.service, self.request, &object.stamp, UnixMs::MAX);
        self.shared.store.purged(object).max(by_other_name)
    }

    /// What the store cannot know of an object: a purge of another name, or a write that no purge covers yet.
    #[inline(always)]
    pub(super) fn invalidated<'v>(&self, stamp: impl FnOnce() -> &'v Versions, asked_ms: UnixMs) -> Purged {
        let Self { shared, service, request, key } = *self;
        let written = shared.written(&service.name, &key.url, asked_ms);
        if !request.is_particular(service) {
            written
        } else if shared.changes.outdate(&key.url, asked_ms) {
            Purged::Hard
        } else if request.notes.target.is_none() && request.notes.urls.is_empty() {
            written
        } else {
            written.max(shared.purged_by_other_name(service, request, stamp(), asked_ms))
        }
    }

    /// [`Self::invalidated`] for an unpacked object, with the writes to its parts.
    #[inline]
    pub(super) fn object_invalidated(&self, object: &Object) -> Purged {
        let asked_ms = object.head.request_ms;
        let invalidated = self.invalidated(|| &object.stamp, asked_ms);
        // Only a function's page is made from parts.
        if self.request.notes.renderer.is_none() {
            return invalidated;
        }
        invalidated.max(self.shared.parts_written(object.subject(), asked_ms))
    }
}
