//! Hits from memory, which need no task, no future and no copy of the request.
//!
//! A hit is a fresh, whole object whose requested bytes are in memory. Rules, variants, preconditions and ranges are
//! the pipeline's, so they apply here as in the state machine.
//!
//! These take the state machine: stale or arriving objects, several ranges, more than 1 MiB that does not leave as a
//! file, a coding that is not stored yet, and `Starling-Debug`.

use std::{ops::Range, sync::Arc};

use futures_util::stream::{self, StreamExt};
use http::Method;
use starling_proto::{
    UnixMs,
    cache::{
        Decision, StoredHead,
        encoding::Coding,
        packed::lines_of,
        reuse::{self, Reuse, Trust},
    },
    purge::{Purged, Subject},
};
use starling_store::{Body, CachedHead, Object, Packed, Variants};

use super::{
    cache_result::{CacheResult, Outcome},
    compress,
    pipeline::{
        Delivery, Exchange,
        body::{Content, client_fields},
        select,
    },
    types::ClientBody,
};

/// A longer part is read slice by slice, so that a slow client holds little memory.
const PART_BYTES_MAX: u64 = 1 << 20;

/// A response from memory, and what an owner tells its peer about it.
pub struct Hit<'a> {
    pub response: Delivery,
    /// `None` for a packed object.
    pub variant: Option<&'a Object>,
    pub age_ms: u64,
    pub ttl_ms: i64,
    pub request_ms: UnixMs,
}

/// Why a request is no hit.
#[derive(PartialEq, Eq)]
pub enum Declined {
    /// It would be one if the body were stored in the client's coding.
    Uncompressed,
    Other,
}

impl Exchange<'_> {
    /// Serves and counts a hit from what `find` returns, if it is one.
    pub fn serve(&self, find: impl FnOnce() -> Option<CachedHead>) -> Option<Delivery> {
        // Trust is read before the purges, so that a purge completed before trust was granted is seen.
        let (trust, result) = (self.shared.trust(self.service), self.shared.hit());
        let held = find()?;
        let hit = self.hit(&held, trust, self.shared.clock.now_ms()).ok()?;
        self.shared.store.count_hit_of(&self.key.key, &held);
        Some(Delivery { result, ..hit.response })
    }

    pub fn hit<'h>(&self, held: &'h CachedHead, trust: Trust, now: UnixMs) -> Result<Hit<'h>, Declined> {
        match held {
            CachedHead::Packed(packed) => self.of_packed(packed, trust, now),
            CachedHead::Ready(variants) => self.of_variants(variants, trust, now),
        }
    }

    fn of_packed(&self, packed: &Arc<Packed>, trust: Trust, now: UnixMs) -> Result<Hit<'static>, Declined> {
        let head = packed.head();
        let fields = client_fields(lines_of(head.fields), self.request);
        // A compressed sibling is served only beside its source.
        let is_selected = head.coding == Coding::Identity
            && head.key_text == self.key.text.as_bytes()
            && self.selects(head.vary.iter().copied())
            && self.coding_to_undo(&fields).is_none();
        let mut purged = self.invalidated(|| packed.stamp_and_tags().0, head.times.request_ms);
        if self.request.notes.renderer.is_some() {
            let tags = packed.stamp_and_tags().1;
            let subject = Subject { service: &self.service.name, url: &self.key.url, tags: &tags };
            purged = purged.max(self.shared.parts_written(subject, head.times.request_ms));
        }
        if !is_selected || !self.may_serve(&head.times, purged, trust, now) {
            return Err(Declined::Other);
        }
        let (mut response, body) =
            (Delivery::stored(&head.times, fields, CacheResult::new(Outcome::Hit), now), packed.body());
        let total = Some(body.len() as u64);
        match self.negotiate(&mut response, total, head.times.response_ms) {
            None => {}
            Some(coding) if coding != Coding::Identity && self.request.method != Method::HEAD => {
                return Err(Declined::Uncompressed);
            }
            Some(_) => match self.content(&mut response, total) {
                Content::None => {}
                Content::Part(part) if Some(part.end - part.start) == total => {
                    response.body = ClientBody::full(body)
                }
                Content::Part(part) => {
                    response.body = ClientBody::full(body.slice(part.start as usize..part.end as usize))
                }
                Content::Parts(_) => return Err(Declined::Other),
            },
        }
        Ok(Hit::new(response, &head.times, None, now))
    }

    fn of_variants<'v>(
        &self,
        variants: &'v Variants,
        trust: Trust,
        now: UnixMs,
    ) -> Result<Hit<'v>, Declined> {
        let store = &self.shared.store;
        let is_servable = |object: &&Arc<Object>| {
            let purged = store.purged(object).max(self.object_invalidated(object));
            self.may_serve(&object.head, purged, trust, now)
                && object.body.is_whole()
                && self.coding_to_undo(&object.head.headers).is_none()
        };
        let stored = self.choose(variants).filter(is_servable).ok_or(Declined::Other)?;
        let mut response = Delivery::stored(
            &stored.head,
            client_fields(stored.head.headers.iter(), self.request),
            CacheResult::new(Outcome::Hit),
            now,
        );
        if let Some(coding) = self.negotiate(&mut response, stored.body.total(), stored.head.response_ms) {
            let sibling =
                if coding == Coding::Identity { None } else { compress::sibling(variants, stored, coding) };
            match sibling {
                Some(sibling) if sibling.body.is_whole() => {
                    response.use_sibling(&sibling.head, self.request, now)
                }
                Some(_) => return Err(Declined::Other),
                None if coding == Coding::Identity || self.request.method == Method::HEAD => {}
                None => return Err(Declined::Uncompressed),
            }
            let body = &sibling.unwrap_or(stored).body;
            match self.content(&mut response, body.total()) {
                Content::None => {}
                Content::Part(part) => {
                    response.body =
                        match self.request.takes_file.then(|| store.part_as_file(body, &part)).flatten() {
                            Some(file) => ClientBody::file_part(file, part),
                            None => from_memory(body, part).ok_or(Declined::Other)?,
                        }
                }
                Content::Parts(_) => return Err(Declined::Other),
            }
        }
        Ok(Hit::new(response, &stored.head, Some(stored), now))
    }

    fn may_serve(&self, stored: &StoredHead, purged: Purged, trust: Trust, now: UnixMs) -> bool {
        let (method, policy) = (&self.request.method, &self.service.settings.policy);
        let request_headers = &select::directives(self.service, self.request);
        reuse::decide(&Reuse { method, request_headers, stored, purged, trust, policy, now })
            == Decision::Serve
    }
}

impl<'a> Hit<'a> {
    fn new(response: Delivery, head: &StoredHead, variant: Option<&'a Object>, now: UnixMs) -> Self {
        Self {
            response,
            variant,
            age_ms: head.age_ms(now),
            ttl_ms: head.ttl_ms(now),
            request_ms: head.request_ms,
        }
    }
}

/// A short part of a body of known length, if all of the part is in memory.
pub fn from_memory(body: &Body, part: Range<u64>) -> Option<ClientBody> {
    let bytes = part.end - part.start;
    if let Some(whole) = body.inline() {
        return Some(ClientBody::full(whole.slice(part.start as usize..part.end as usize)));
    }
    let mut pieces = (bytes <= PART_BYTES_MAX).then(|| body.pieces_in_memory(part.clone()))??;
    body.count_read(part);
    Some(match pieces.len() {
        0 | 1 => ClientBody::full(pieces.pop().unwrap_or_default()),
        _ => ClientBody::stream(stream::iter(pieces).map(Ok).boxed(), Some(bytes)),
    })
}
