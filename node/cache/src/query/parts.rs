//! Which bytes of a stored response a request needs, and what it does if some are missing.

use std::{ops::Range, sync::Arc, time::Duration};

use http::{HeaderValue, Method, StatusCode};
use starling_outcomes::cache_result::{CacheResult, Outcome};
use starling_proto::{
    FieldList,
    cache::{
        Decision,
        precondition::{self, Precondition},
        range::{self, ByteRange, RangeRequest, Selected},
        reuse::FetchReason,
        version,
    },
    purge::Purged,
    wire::Purpose,
};
use starling_service::synthetic::Synthetic;
use starling_store::Object;
use tokio::time::timeout;

use super::state::{Query, Step};
use crate::{
    ask::Ask,
    blocks::{
        fetch::{Refill, RefillError},
        joining::{self, SMALL_BYTES_MAX},
        pace::WINDOW_BYTES_MAX,
    },
    collapse::Part,
    downloads::DownloadId,
    gate::Permission,
    selection::cut_at,
};

/// A fill that readers do not drive is not waited for if it is this far behind.
const WAIT_BYTES_MAX: u64 = 256 << 10;
/// A range of a body that is still growing is served from its fill if it ends within this distance.
const GROWING_BYTES_MAX: u64 = 4 << 20;
/// A response whose first gap is far ahead waits this long to learn whether the origin still has its version.
const DISTANT_GAP_TIMEOUT: Duration = Duration::from_secs(2);
/// A request waits for this many fetches that fail, its own or those of others.
const WAITS_MAX: usize = 3;

impl Query<'_> {
    /// What a reader needs to fill the gaps of a body.
    pub fn refill(&self, permission: Option<Permission>) -> Arc<Refill> {
        Refill::new(self.cache, self.ask, permission)
    }

    /// The bytes that the response needs.
    pub(super) fn wanted(&self, object: &Object) -> Vec<Range<u64>> {
        let request = &self.ask.request;
        let total = object.body.total();
        if request.method == Method::HEAD
            || precondition::evaluate(&request.method, &request.fields, &object.head) != Precondition::Proceed
        {
            return Vec::new();
        }
        let status = StatusCode::from_u16(object.head.status).unwrap_or(StatusCode::OK);
        let part =
            match self.exchange().ranges(status, &FieldList::from_iter(object.head.headers.iter()), total) {
                Selected::Whole => 0..total.unwrap_or(u64::MAX),
                Selected::One(part) => part,
                Selected::Many(parts) => return parts,
                Selected::Unsatisfiable => return Vec::new(),
            };
        vec![cut_at(part, self.end_for_peer(object))]
    }

    /// Where the body ends for a peer that can fetch the later shards from their owners; otherwise `u64::MAX`.
    ///
    /// A response of the origin that is on its way is the download, and is not cut. Neither is one whose link may not work again.
    pub fn end_for_peer(&self, object: &Object) -> u64 {
        let Some(until) = self.ask.until() else { return u64::MAX };
        let Ask { service, request, .. } = &*self.ask;
        // An earlier release needs a strong entity tag to go on, and expects all of a suffix.
        let can_go_on = joining::can_cut(service, &object.head, object.body.total())
            && (self.ask.purpose() == Purpose::Object || object.head.strong_etag().is_some())
            && !matches!(self.asked(), RangeRequest::One(ByteRange::Suffix(_)));
        let is_download =
            || object.body.has_response_across(until) || joining::may_be_link(request, &object.head);
        if can_go_on && (self.ask.is_stored_only() || !is_download()) { until } else { u64::MAX }
    }

    /// Whether the object is a lone piece that lacks some of the wanted bytes.
    pub(super) fn needs_more_than(&self, object: &Object) -> bool {
        joining::is_lone_piece(&self.ask.service, object) && self.first_missing(object).is_some()
    }

    /// The first wanted range that lacks a byte, and the offset of that byte.
    fn first_missing(&self, object: &Object) -> Option<(Range<u64>, u64)> {
        if object.body.inline().is_some() {
            return None;
        }
        let missing =
            |part: Range<u64>| Some((part.clone(), object.body.first_missing(part, self.ask.requester.hop)?));
        self.wanted(object).into_iter().find_map(missing)
    }

    /// Serves a peer's blocks of a [download](crate::downloads) from the object of its first response. That object may have expired
    /// meanwhile, which would not have ended the response either.
    pub(super) fn continue_download(&self) -> Option<Step> {
        if self.ask.purpose() != Purpose::Blocks {
            return None;
        }
        let download = self
            .cache
            .downloads
            .find(DownloadId::of(self.ask.key.key, &self.ask.requester), self.offset())?;
        download.note_block();
        let object = download.object.upgrade()?;
        if !self.exchange().selects_object(&object) || self.exchange().purged(&object) != Purged::No {
            return None;
        }
        let wanted = self.wanted(&object);
        // Blocks that were asked for side by side arrive in any order, so this one may be a whole window ahead.
        for part in &wanted {
            object.body.claim_from_origin(part.end, WINDOW_BYTES_MAX);
        }
        let is_stored = wanted.into_iter().all(|part| object.body.has(part));
        let is_on_its_way = !is_stored && self.first_missing(&object).is_none();
        let result =
            if is_on_its_way { CacheResult { collapsed: true, ..partial() } } else { self.cache.hit() };
        Some(self.deliver(object, result))
    }

    /// The step that serves a usable object.
    pub(super) fn deliver(&self, object: Arc<Object>, result: CacheResult) -> Step {
        // The version of a response that was just fetched needs no check.
        if result.outcome != Outcome::Miss && self.first_missing(&object).is_some() {
            if !joining::is_resumable(&self.ask.service, &object) {
                return self.missing(FetchReason::Partial);
            }
            return self.only_if_cached().unwrap_or(Step::Complete(object, result));
        }
        if object.body.total().is_none() {
            return self.deliver_growing(object, result);
        }
        let is_far =
            |part: &Range<u64>| object.body.bytes_before(part.start).is_some_and(|far| far > WAIT_BYTES_MAX);
        let is_passed = result.fwd.is_none()
            && object.body.is_arriving()
            && version::has_ranges(&object.head)
            && self.ask.purpose() != Purpose::Blocks
            && !joining::is_in_blocks(&self.ask.service, &object)
            && self.wanted(&object).first().is_some_and(is_far);
        if is_passed {
            return self.only_if_cached().unwrap_or(Step::Pass(FetchReason::Partial.as_fwd(), None));
        }
        Step::Deliver(object, result)
    }

    /// Waits for the response that brings the first missing byte. If the file has changed, the client has seen nothing of the old one.
    pub(super) async fn complete(&mut self, object: Arc<Object>, result: CacheResult) -> Step {
        let Some((part, at)) = self.first_missing(&object) else { return self.unless_purged(object, result) };
        let fetched = self.fetch_gaps(&object, part.clone(), at);
        let fetched = if at - part.start > SMALL_BYTES_MAX {
            // A player may never come so far, and can have what is stored while the origin is away.
            match timeout(DISTANT_GAP_TIMEOUT, fetched).await {
                Ok(Err(error)) if error.is_temporary() => Ok(Some(partial())),
                fetched => fetched.unwrap_or_else(|_| Ok(Some(partial()))),
            }
        } else {
            fetched.await
        };
        match fetched {
            Ok(Some(miss)) => self.unless_purged(object, CacheResult { detail: result.detail, ..miss }),
            Err(RefillError::Upstream(error)) => Step::Failed(Synthetic::of_failure(&error)),
            Ok(None) | Err(_) => {
                self.lookups += 1;
                self.missing(FetchReason::Partial)
            }
        }
    }

    /// Asks for the gap at `at`. Of a small body it also asks for all later ones, so that a change cannot break the response.
    async fn fetch_gaps(
        &self,
        object: &Arc<Object>,
        mut part: Range<u64>,
        mut at: u64,
    ) -> Result<Option<CacheResult>, RefillError> {
        let is_small = object.body.total().is_some_and(|total| total <= SMALL_BYTES_MAX);
        loop {
            let result = self.fetch_missing(object, &part, at).await?;
            match self.first_missing(object) {
                Some(next) if is_small && result.is_some() && next.1 > at => (part, at) = next,
                _ => return Ok(result),
            }
        }
    }

    /// Returns `None` if the byte at `at` has a fill that this request cannot use.
    async fn fetch_missing(
        &self,
        object: &Arc<Object>,
        part: &Range<u64>,
        at: u64,
    ) -> Result<Option<CacheResult>, RefillError> {
        let refill = self.refill(None);
        let hop = self.ask.requester.hop;
        for wait in 1..=WAITS_MAX {
            if let Some(started) = refill.start_first(object, part, at) {
                match started.answer.await.ok().transpose() {
                    Err(RefillError::Busy(_, None)) if wait < WAITS_MAX => continue,
                    answer => return Ok(answer?.map(|status| status.describe(partial()))),
                }
            }
            object.body.answered(at, hop).await;
            if object.body.first_missing(at..at + 1, hop).is_none() {
                return Ok(Some(CacheResult { collapsed: true, ..partial() }));
            }
        }
        Ok(None)
    }

    /// Promise P1: a purge may have arrived while the request waited.
    fn unless_purged(&mut self, object: Arc<Object>, result: CacheResult) -> Step {
        let purged = self.exchange().purged(&object);
        let may_be_stale =
            || matches!(self.decide(&object), Decision::ServeStale(_) | Decision::ServeStaleAndRevalidate(_));
        if purged == Purged::No || (purged != Purged::Hard && may_be_stale()) {
            return Step::Deliver(object, result);
        }
        self.lookups += 1;
        self.missing(FetchReason::UriMiss)
    }

    /// Delivers a body of unknown length, such as a live segment. Only the origin can answer a range without a near end.
    fn deliver_growing(&self, object: Arc<Object>, result: CacheResult) -> Step {
        let is_near = |last| {
            last < u64::MAX && object.body.bytes_before(last).is_none_or(|far| far <= GROWING_BYTES_MAX)
        };
        match self.asked() {
            RangeRequest::One(ByteRange::FromTo(_, last)) if is_near(last) => {
                Step::Await(object, result, last)
            }
            RangeRequest::One(range) if range != ByteRange::From(0) && result.fwd.is_none() => {
                self.only_if_cached().unwrap_or(Step::Pass(FetchReason::Partial.as_fwd(), None))
            }
            _ => Step::Deliver(object, result),
        }
    }

    /// Waits until a body of unknown length has the byte at `last`, or ends.
    pub async fn await_byte(&self, object: Arc<Object>, result: CacheResult, last: u64) -> Step {
        let mut reader = object.body.reader_at(last..last + 1, self.ask.requester.hop);
        match reader.next().await {
            Ok(_) => Step::Deliver(object, result),
            Err(_) => Step::Pass(FetchReason::Partial.as_fwd(), None),
        }
    }

    pub(super) fn asked(&self) -> RangeRequest {
        if self.ask.request.method == Method::GET {
            range::asked(&self.ask.request.fields)
        } else {
            RangeRequest::None
        }
    }

    /// The range that a miss fetches, and its field. Of several it is the first, and readers fetch the others.
    fn first_range(&self) -> Option<(ByteRange, HeaderValue)> {
        if self.asked() == RangeRequest::None {
            return None;
        }
        let first = self.ask.request.fields.get("range")?.split(|byte| *byte == b',').next()?;
        let RangeRequest::One(range) = range::asked(&FieldList::from_iter([("range", first)])) else {
            return None;
        };
        Some((range, HeaderValue::from_bytes(first).ok()?))
    }

    /// The first requested byte, if the request names one.
    pub fn offset(&self) -> u64 {
        match self.first_range() {
            Some((ByteRange::FromTo(first, _) | ByteRange::From(first), _)) => first,
            _ => 0,
        }
    }

    pub(super) fn part(&self) -> Part {
        self.first_range()
            .filter(|(range, _)| *range != ByteRange::From(0))
            .map_or(Part::Whole, |(_, field)| Part::Range(field))
    }
}

fn partial() -> CacheResult {
    CacheResult { fwd: Some(FetchReason::Partial.as_fwd()), ..CacheResult::new(Outcome::Miss) }
}
