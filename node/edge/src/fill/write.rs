//! How the body of an admitted response enters the store.

use std::{ops::Range, sync::Arc};

use futures_util::FutureExt;
use http::{StatusCode, header};
use starling_proto::{
    cache::{
        StoredHead,
        encoding::Coding,
        range::{self, RangeRequest},
    },
    purge::Purged,
};
use starling_store::{Admission, BodyWriter, NewObject, Object};

use super::{Fill, answered};
use crate::{
    blocks::{self, Pump, SMALL_BYTES_MAX},
    collapse::{FetchOutcome, InFlightFetch, Part},
    upstream::{Asked, Reply, ReplyBody, Upstream},
};

impl Fill {
    /// Starts writing `part` of the body to the store, and returns its object.
    pub(super) async fn store(
        &self,
        head: StoredHead,
        part: Range<u64>,
        total: Option<u64>,
        reply: Reply,
        upstream: &Upstream,
        inflight: &InFlightFetch,
    ) -> FetchOutcome {
        let is_kept = self.is_kept(&head, total, &reply, upstream);
        let mut answered = answered(&reply, false, is_kept && !inflight.is_outdated());
        let is_resumable = self.may_stop(&head, total, &reply);
        let driven = is_resumable.then(|| self.claim(&part, total, upstream)).flatten();
        let known = driven.as_ref().and_then(|_| self.same_version(&head, total, &reply));
        // Another fill was faster. Add the piece to its object, or use it for this fetch only.
        let joined = known.clone().zip(driven.as_ref()).and_then(|(known, (claim, _))| {
            let writer = known.body.writer(claim.clone(), reply.fed_by)?;
            (writer.range() == *claim).then_some((known, writer))
        });
        let is_new = joined.is_none();
        answered.stored &= !is_new || known.is_none() || self.part == Part::Whole;
        // Memory cannot hold a long body for a slow reader, unless that reader drives the fill.
        let transient = !is_kept && (driven.is_some() || total.is_some_and(|total| total <= SMALL_BYTES_MAX));
        let (object, mut writer) =
            joined.unwrap_or_else(|| self.begin(head, &part, total, (&reply, transient)));
        match &driven {
            Some((claim, reach)) => {
                writer.drive(claim.end, *reach, blocks::are_kept(&self.shared, &object, upstream, &reply))
            }
            None => writer.pace_by_first_reader(),
        }
        let admission = match upstream.admission(&reply) {
            // Several ranges are read one after the other, so no single reader can pace the fill.
            Admission::Popular | Admission::Copy if !is_resumable && self.request.fields.has("range") => {
                Admission::Always
            }
            admission => admission,
        };
        writer.set_admission(admission, is_resumable);
        // An object purged during its fetch must not replace one that was fetched since.
        answered.stored &= self.exchange().purged(&object) == Purged::No;
        answered.stored &= !self.exchange().is_overtaken_by_write(&object, &reply);
        // Of two fetches that overlap, the slower one may have the older response.
        answered.stored &= !(is_new && self.exchange().has_newer_than(&object));
        if answered.stored && is_new {
            if self.stored.is_none() {
                self.shared.store.count_fetch(&object);
            }
            self.shared.store.commit(&object).await;
            answered.stored = !self.forget_if_outdated(&object, &reply, inflight).await;
        }
        let outcome = self.completed(Arc::clone(&object), &reply, answered);
        let (body, request_id) = (reply.body, upstream.request_id());
        if driven.is_some() {
            let (shared, service) = (Arc::clone(&self.shared), Arc::clone(&self.service));
            self.shared.spawn(Pump { shared, service, object, writer, body, rest: part, request_id }.run());
        } else {
            // A body that came with its head needs no task, and leaves with the client's head.
            let mut rest = Box::pin(pump(body, writer, request_id));
            if total.is_none() || rest.as_mut().now_or_never().is_none() {
                self.shared.spawn(rest);
            }
        }
        outcome
    }

    /// Whether the rest of the body can be fetched later. An origin may offer ranges, and yet ignore them.
    pub(super) fn may_stop(&self, head: &StoredHead, total: Option<u64>, reply: &Reply) -> bool {
        let was_asked = match self.upstream.sent.as_ref().filter(|_| reply.asked == Asked::AsSent) {
            Some(sent) => {
                matches!(range::asked(&sent.conditions), RangeRequest::One(_))
                    && !sent.conditions.contains_key(header::IF_RANGE)
            }
            None => self.part != Part::Whole,
        };
        let ignores_range =
            was_asked && reply.status == StatusCode::OK && !reply.was_partial && !reply.is_of_peer();
        !self.upstream.is_copy && !ignores_range && blocks::can_cut(&self.service, head, total)
    }

    /// What the fill writes without a reader, and how far readers may drive it. `None` for all of a small body.
    fn claim(&self, part: &Range<u64>, total: Option<u64>, upstream: &Upstream) -> Option<(Range<u64>, u64)> {
        // Later shards are fetched by their owners.
        let reach = Some(upstream.shard_end())
            .filter(|end| part.start < *end)
            .map_or(part.end, |end| end.min(part.end));
        let until = match reach - part.start {
            bytes @ ..=SMALL_BYTES_MAX if Some(bytes) == total && self.shared.store.fits(total) => {
                return None;
            }
            ..=SMALL_BYTES_MAX => reach,
            _ => (part.start + 1).next_multiple_of(self.shared.store.slice_bytes()).min(reach),
        };
        Some((part.start..until, reach))
    }

    /// A node also keeps an object of which it owns another shard, or which could not be resumed after an eviction.
    fn is_kept(&self, head: &StoredHead, total: Option<u64>, reply: &Reply, upstream: &Upstream) -> bool {
        let Some((mesh, bytes)) = self.shared.mesh.as_ref().zip(total) else { return true };
        self.shared.keeps_copy(&self.key.key, upstream, reply)
            || mesh.owns_part(&self.service, self.key.key, bytes)
            || !(bytes <= self.shared.store.slice_bytes() || blocks::can_join(&self.service, head, total))
    }

    /// Finds the fresh object whose body this head describes.
    fn same_version(&self, head: &StoredHead, total: Option<u64>, reply: &Reply) -> Option<Arc<Object>> {
        let variants = self.shared.store.peek(&self.key.key)?;
        // Only an entity tag shows that one visitor's bytes are those of another, and a confirmed head must replace the other.
        let may_mix = |known: &StoredHead| {
            if head.rules.no_cache { head.headers.has(&header::ETAG) } else { !known.rules.no_cache }
        };
        let is_same = |object: &&Arc<Object>| {
            object.key_text == self.key.text
                && may_mix(&object.head)
                && object.coding == Coding::Identity
                && object.head.vary == head.vary
                && object.head.is_fresh(self.shared.clock.now_ms())
                && self.stored.as_ref().is_none_or(|revalidated| !object.is(revalidated))
                && self.shared.is_same_version(&self.service, object, &head.headers, total)
                && self.exchange().purged(object) == Purged::No
                && self.shared.may_join(object, &reply.stamp)
        };
        variants.objects.iter().find(is_same).cloned()
    }

    fn begin(
        &self,
        head: StoredHead,
        part: &Range<u64>,
        total: Option<u64>,
        (reply, transient): (&Reply, bool),
    ) -> (Arc<Object>, BodyWriter) {
        self.shared.store.begin(NewObject {
            key: self.key.key,
            key_text: self.key.text.clone(),
            service: Arc::clone(&self.service.name),
            url: self.key.url.clone(),
            head,
            stamp: Arc::clone(&reply.stamp),
            total,
            from: part.start,
            until: (part.end != u64::MAX).then_some(part.end),
            coding: Coding::Identity,
            fed_by: reply.fed_by,
            transient,
        })
    }
}

/// Copies all of a body into the store, with back-pressure.
pub async fn pump(mut body: ReplyBody, mut writer: BodyWriter, request_id: u64) {
    while let Some(chunk) = body.next().await {
        let pushed = match chunk {
            Ok(_) if writer.is_abandoned() => return writer.abort("abandoned"),
            Ok(chunk) => writer.push(chunk).await,
            Err(error) => {
                tracing::debug!(%error, request_id, "a fill ended early");
                // Only readers that have begun learn the reason.
                tokio::task::yield_now().await;
                if error.why == blocks::BAD_RESPONSE {
                    writer.mark_corrupt();
                }
                writer.abort(error.why);
                return;
            }
        };
        if let Err(error) = pushed {
            tracing::debug!(%error, request_id, "a fill was aborted");
            return;
        }
    }
    if let Err(error) = writer.finish().await {
        tracing::debug!(%error, request_id, "a fill could not be completed");
    }
}
