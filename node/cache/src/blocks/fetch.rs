//! Fetches missing blocks of a stored object.
//!
//! The request has no `If-Range`: a weak validator cannot stand there, and a changed file would come whole. The response's
//! own validators decide instead.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::{FutureExt, future::Shared};
use http::{StatusCode, header};
use starling_base::access_log::without_query;
use starling_origin::FetchError;
use starling_proto::{
    FieldList,
    cache::{
        NoStoreReason, StoredHead, credentials,
        range::ContentRange,
        storing::{self, Fetched},
        vary, version,
    },
    ring::Hop,
    wire::{Asked, Purpose},
};
use starling_service::{RoutedRequest, forward::Forward, service::Service};
use starling_store::{BodyWriter, Object};
use tokio::{sync::oneshot, time::Instant};

use super::{
    joining::{self, Repeatable, SMALL_BYTES_MAX, are_kept},
    pace::Pace,
    pump::Pump,
};
use crate::{
    ask::{Ask, Requester},
    collapse::UpstreamStatus,
    downloads::{Download, DownloadId},
    gate::Permission,
    reply::{Reply, content_length},
    sharing::check_sharing,
    state::Cache,
    upstream::{Upstream, UpstreamRequest},
    whereabouts::Known,
};

/// Each server behind a balancer may have its own validator for a file. A fetch is repeated this often to find the right one.
const REPEATS_MAX: usize = 12;

/// Why missing bytes were not fetched.
#[derive(Debug, thiserror::Error)]
pub enum RefillError {
    #[error("the request was refused: {0}")]
    Refused(&'static str),
    #[error(transparent)]
    Upstream(#[from] FetchError),
    #[error("the origin has another version now")]
    Changed,
    #[error("the origin sent {0} instead of the missing range")]
    NoRange(StatusCode),
    /// With the time that its `Retry-After` names.
    #[error("the origin refuses the missing range for the moment, with {0}")]
    Busy(StatusCode, Option<Duration>),
}

impl RefillError {
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Upstream(_) | Self::Busy(..) => true,
            Self::Refused(_) | Self::Changed | Self::NoRange(_) => false,
        }
    }

    pub fn retry_after(&self) -> Option<Duration> {
        if let Self::Busy(_, wait) = self { *wait } else { None }
    }
}

/// A fetch of blocks. It goes on if this is dropped.
pub struct Started {
    pub end: u64,
    pub answer: oneshot::Receiver<Result<UpstreamStatus, RefillError>>,
}

/// What one reader needs to fetch missing bytes. Each of its running fetches holds a reference.
pub struct Refill {
    pub(super) cache: Arc<Cache>,
    pub(super) service: Arc<Service>,
    pub requester: Requester,
    /// The reader is a peer's fetch of blocks.
    pub(super) is_for_blocks: bool,
    /// A fetch has failed or got no range, so the next one waits until its bytes are needed.
    pub(super) has_failed: AtomicBool,
    request: Arc<RoutedRequest>,
    is_bypassed: bool,
    /// What the peer that reads knows about the object.
    of_peer: Option<Known>,
    /// A hit has not passed its gate, and may yet turn out to have a gap.
    permission: Option<Shared<Permission>>,
}

impl Refill {
    pub fn new(cache: &Arc<Cache>, ask: &Ask, permission: Option<Permission>) -> Arc<Self> {
        Arc::new(Self {
            cache: Arc::clone(cache),
            service: Arc::clone(&ask.service),
            requester: Requester { is_refill: true, ..ask.requester.clone() },
            is_for_blocks: ask.purpose() == Purpose::Blocks,
            has_failed: AtomicBool::new(false),
            request: Arc::clone(&ask.request),
            is_bypassed: ask.bypass.is_some(),
            of_peer: ask.for_peer().and_then(|peer| peer.known.clone()),
            permission: permission.map(FutureExt::shared),
        })
    }

    fn may_be_link(&self, object: &Object) -> bool {
        joining::may_be_link(&self.request, &object.head)
    }

    pub(super) fn repeatable(&self, object: &Object) -> Repeatable {
        Repeatable::of(&self.service, &self.request, &object.head)
    }

    pub(super) fn pace(&self, range: &Range<u64>) -> Pace {
        Pace::new(self.is_for_blocks || range.end - range.start <= SMALL_BYTES_MAX, Instant::now())
    }

    /// Starts the first fetch for a reader of `range`, whose byte at `at` is missing. Of a distant gap it takes only a block.
    pub fn start_first(
        self: &Arc<Self>,
        object: &Arc<Object>,
        range: &Range<u64>,
        at: u64,
    ) -> Option<Started> {
        let gap = object.body.first_gap(at..at + 1)?;
        let pace = self.pace(range);
        let span = if at - range.start < pace.window() { pace.span() } else { 0 };
        self.start(object, self.blocks(gap, span, range.end), range.end, 0)
    }

    /// The blocks in the first `span` bytes of a gap, and at least one, for a reader that stops at `end`.
    pub(super) fn blocks(&self, gap: Range<u64>, span: u64, end: u64) -> Range<u64> {
        let block = self.cache.store.slice_bytes();
        let until = (gap.start + span.max(block)) / block * block;
        gap.start..until.min(self.needed_end(&gap, end))
    }

    /// The end of the last block of a gap that a reader needs which stops at `end`.
    fn needed_end(&self, gap: &Range<u64>, end: u64) -> u64 {
        end.min(gap.end).next_multiple_of(self.cache.store.slice_bytes()).min(gap.end)
    }

    /// Claims and fetches `range`, up to the end of its shard, for a reader that stops at `reader_end`. Returns `None` if another
    /// fill has its first byte.
    pub(super) fn start(
        self: &Arc<Self>,
        object: &Arc<Object>,
        range: Range<u64>,
        reader_end: u64,
        failures: u32,
    ) -> Option<Started> {
        let Self { cache, service, requester, .. } = &**self;
        let download = cache.downloads.find(DownloadId::of(object.key, requester), range.start);
        let mut upstream = if let Some(download) = &download
            && let Some(route) = &download.route
        {
            download.note_block();
            Upstream::along(cache, service, requester, &object.url, route)
        } else {
            Upstream::new(cache, service, requester, object.key, &object.url, range.start)
        };
        // The previous candidate accepts requests but delivers nothing.
        match failures {
            0..=2 => {}
            3 | 4 => upstream.escalate(),
            _ => upstream.go_to_origin(),
        }
        // A link asks for the whole gap at once, and readers claim it as they go.
        let gap =
            self.may_be_link(object).then(|| object.body.first_gap(range.start..range.start + 1)).flatten();
        let writer =
            object.body.writer(range.start..range.end.min(upstream.shard_end()), upstream.fed_by())?;
        let end = writer.range().end;
        let gap_end = gap.map_or(end, |gap| self.needed_end(&gap, reader_end));
        let asked = range.start..gap_end.max(end);
        let (sender, answer) = oneshot::channel();
        let refill = Arc::clone(self);
        let object = Arc::clone(object);
        self.cache.background.spawn(async move {
            // Nobody waits for a fetch ahead of its reader.
            match Box::pin(refill.begin(upstream, download, object, writer, asked, failures > 0)).await {
                Ok((status, pump)) => {
                    let _ = sender.send(Ok(status));
                    pump.run().await;
                }
                Err(error) => drop(sender.send(Err(error))),
            }
        });
        Some(Started { end, answer })
    }

    async fn begin(
        &self,
        mut upstream: Upstream,
        download: Option<Arc<Download>>,
        object: Arc<Object>,
        mut writer: BodyWriter,
        asked: Range<u64>,
        is_needed: bool,
    ) -> Result<(UpstreamStatus, Pump), RefillError> {
        let claim = writer.range();
        let request_id = self.requester.request_id;
        let asked_ms = self.cache.clock.now_ms();
        let (mut reply, rest) = match self.ask(&mut upstream, &object, &asked, is_needed).await {
            Ok(answer) => answer,
            Err(error) => {
                tracing::debug!(%error, url = without_query(&object.url), request_id, "missing blocks were not fetched");
                self.has_failed.store(true, Relaxed);
                if matches!(error, RefillError::Changed) {
                    // Peers may have the beginning of the old version, with which every download would break.
                    self.cache.changes.note(&object.url, object.head.response_ms.max(asked_ms - 1));
                    self.cache.store.remove(&object).await;
                }
                writer.abort("refill-failed");
                return Err(error);
            }
        };
        // Another candidate has taken over, so further blocks need not try the one that failed.
        if let Some(download) = download.filter(|download| download.route != upstream.route()) {
            self.cache.downloads.forget(&download);
        }
        self.has_failed.fetch_or(reply.status == StatusCode::OK, Relaxed);
        reply.verify_digest();
        let is_kept = are_kept(&object, &upstream, &reply);
        writer.drive(claim.end, rest.end, is_kept);
        writer.set_admission(upstream.admission(&reply), true);
        let status = UpstreamStatus::of(&reply, is_kept && !object.body.is_transient());
        Ok((status, Pump::new(&upstream, &self.request, object, writer, reply.body, rest)))
    }

    /// Returns a response of the object's version that has the first byte of `range`, and the bytes that it has.
    /// If it `is_needed`, a download breaks off without it.
    async fn ask(
        &self,
        upstream: &mut Upstream,
        object: &Object,
        range: &Range<u64>,
        is_needed: bool,
    ) -> Result<(Reply, Range<u64>), RefillError> {
        if let Some(permission) = &self.permission {
            permission.clone().await.map_err(RefillError::Refused)?;
        }
        let forward = &mut self.forward(object);
        set_range(forward, range);
        if let Some(known) = &self.of_peer {
            self.cache.whereabouts.learn(object.body.id(), known);
        }
        // The responses of origins that were of no use, and the last one that may pass.
        let (mut unusable, mut busy) = (0, None);
        loop {
            upstream.known = self.cache.whereabouts.of(object);
            if object.head.rules.no_cache && upstream.fed_by() < Hop::Origin {
                // A peer must not share what a visitor's own redirect leads to.
                upstream.known = None;
            }
            let request =
                UpstreamRequest { request: &self.request, forward, purpose: Purpose::Blocks, interim: None };
            let reply = upstream.ask(&request).await?;
            let checked = self.check(object, forward, &reply).and_then(|bytes| {
                if bytes.contains(&range.start) { Ok(bytes) } else { Err(RefillError::NoRange(reply.status)) }
            });
            let found = reply.whereabouts(&self.service);
            let error = match checked {
                // The peer's copy may predate a purge that this object was fetched after.
                Ok(bytes) if !reply.is_of_peer() || self.cache.may_join(object, &reply.stamp) => {
                    if let Some(found) = found {
                        self.cache.whereabouts.note(&self.service, object, found);
                    }
                    return Ok((*reply, bytes));
                }
                Err(error) if !reply.is_of_peer() => error,
                // The next candidate would ask the same origin.
                Err(error) if error.retry_after().is_some() => return Err(error),
                _ => {
                    upstream.skip();
                    continue;
                }
            };

            unusable += 1;
            if let Some(origin) = found.and_then(|found| found.origin) {
                self.cache.whereabouts.avoid(object.body.id(), &origin);
            }
            let may_be_twin = matches!(error, RefillError::Changed) && reply.total() == object.body.total();
            if unusable < self.service.settings.pool.origins.len() {
                busy = Some(error).filter(RefillError::is_temporary).or(busy);
            } else if may_be_twin && is_needed && busy.is_none() && unusable <= REPEATS_MAX {
                // It may be a balancer, but more likely the file has changed.
                set_range(forward, &self.blocks(range.clone(), 0, range.end));
            } else {
                return Err(busy.filter(|_| is_needed).unwrap_or(error));
            }
        }
    }

    /// The visitor's request, or the anonymous one if the visitor's bytes could not join a shared object.
    fn forward(&self, object: &Object) -> Forward {
        let head = &object.head;
        let policy = &self.service.settings.policy;
        let forward = Forward::storable(&self.cache.marks, &self.service, &self.request, self.is_bypassed);
        if credentials::is_unconfirmed(head, policy) {
            return forward;
        }
        let names = forward.credentials(&self.service, &self.request);
        let may_be_personal = !names.is_empty()
            && head.strong_etag().is_none()
            && !head.rules.no_cache
            && credentials::needs_confirmation(head, &names, policy);
        let is_unshareable = || {
            self.admit(object, &forward, &head.headers.iter().collect())
                .is_err_and(NoStoreReason::is_of_request)
        };
        if may_be_personal || is_unshareable() {
            let mut anonymous = forward.anonymous(&self.service, &self.request, head);
            anonymous.headers.remove(header::CACHE_CONTROL);
            if vary::matches(head, &anonymous.headers) {
                return anonymous;
            }
        }
        forward
    }

    /// The head that the object would have if this request had brought it with these fields.
    fn admit(
        &self,
        object: &Object,
        forward: &Forward,
        headers: &FieldList,
    ) -> Result<StoredHead, NoStoreReason> {
        let fetched = Fetched {
            method: &forward.method,
            request_headers: &forward.headers,
            path: &forward.path_and_query,
            request_ms: object.head.request_ms,
            response_ms: object.head.response_ms,
            status: StatusCode::OK,
            headers,
            initial_age_ms: None,
        };
        storing::admit_with(
            &fetched,
            &self.service.settings.policy,
            &forward.credentials(&self.service, &self.request),
        )
    }

    /// Which bytes of the object the reply has.
    fn check(&self, object: &Object, forward: &Forward, reply: &Reply) -> Result<Range<u64>, RefillError> {
        let content = match reply.status {
            StatusCode::PARTIAL_CONTENT => {
                reply.headers.get(header::CONTENT_RANGE).and_then(ContentRange::parse)
            }
            StatusCode::OK => content_length(&reply.headers)
                .map(|total| ContentRange { range: 0..total, total: Some(total) }),
            StatusCode::RANGE_NOT_SATISFIABLE => return Err(RefillError::Changed),
            status if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS => {
                return Err(RefillError::Busy(status, reply.retry_after()));
            }
            _ => None,
        };
        let ContentRange { range, total } = content.ok_or(RefillError::NoRange(reply.status))?;
        if !self.cache.is_same_version(&self.service, object, &reply.headers, total) {
            return Err(RefillError::Changed);
        }
        // Only a strong tag proves that the bytes were not made for this visitor.
        let is_proven = object.head.strong_etag().is_some() && version::is_same(&object.head, &reply.headers);
        let is_shareable = || {
            !reply.is_private()
                && (reply.asked != Asked::ForOne || object.head.rules.no_cache)
                && self.admit(object, forward, &reply.headers).is_ok_and(|head| {
                    head.vary.iter().all(|field| object.head.vary.contains(field))
                        && check_sharing(&self.cache, &self.service, &self.request, &head, reply).is_ok()
                })
        };
        // An unconfirmed copy is read only by visitors for whom the origin has validated it.
        let is_visitors = credentials::is_unconfirmed(&object.head, &self.service.settings.policy);
        if is_proven || is_visitors || is_shareable() {
            Ok(range)
        } else {
            Err(RefillError::NoRange(reply.status))
        }
    }
}

fn set_range(forward: &mut Forward, range: &Range<u64>) {
    let field = format!("bytes={}-{}", range.start, range.end - 1);
    forward.headers.set(header::RANGE, field);
}
