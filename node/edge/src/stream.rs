//! Streams a stored body, and fills its gaps from upstream.
//!
//! A gap is an evicted or damaged slice, the rest of a broken fill, a range that was never fetched, or another node's
//! shard. It is fetched by range from its owner, on condition that the representation is unchanged (RFC 9110 section
//! 13.1.5). If that fails, the stream ends in an error, so a download is never silently truncated.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use http::{HeaderValue, StatusCode, header};
use starling_firewall::{Outgoing, Refusal};
use starling_proto::{cache::range::ContentRange, ring::Hop};
use starling_store::{BodyReader, Object, ReadError};
use tokio::sync::{OnceCell, OwnedSemaphorePermit};

use super::{
    RoutedRequest, Shared, fill,
    forward::Forward,
    request::RequestContext,
    service::Service,
    types::BodyError,
    upstream::{Reply, Requester, Target, Upstream, UpstreamRequest},
};

/// How many refills of one response may bring less than a slice.
const REFILLS_MAX: u32 = 16;

/// A range up to this length has its gaps filled before the response head is sent.
const PREFILLED_BYTES_MAX: u64 = 256 << 10;

/// Beyond this many bytes on a node, the first piece of a response is read again when the client has room for it.
pub(super) const READ_AHEAD_BYTES_MAX: usize = 16 << 20;

/// Why missing bytes were not fetched.
#[derive(Debug, thiserror::Error)]
enum RefillError {
    #[error("the body cannot be resumed without a strong validator")]
    NoValidator,
    #[error("{0}")]
    Upstream(&'static str),
    #[error("the origin has another representation now")]
    Changed,
    #[error("the origin did not send the missing range")]
    NoRange,
}

/// The context needed to fetch missing bytes.
pub struct Refill {
    shared: Arc<Shared>,
    service: Arc<Service>,
    requester: Requester,
    request: Arc<RoutedRequest>,
    is_bypassed: bool,
    /// A hit has not passed the firewall, and may yet turn out to have a gap.
    uninspected: Option<Box<(Outgoing, Inspection)>>,
}

type Inspection = OnceCell<Result<(), Refusal>>;

impl Refill {
    pub fn of(ctx: &RequestContext) -> Self {
        Self {
            shared: Arc::clone(&ctx.shared),
            service: Arc::clone(&ctx.service),
            requester: ctx.requester.clone(),
            request: Arc::clone(&ctx.request),
            is_bypassed: ctx.bypass.is_some(),
            uninspected: ctx.uninspected().map(|outgoing| Box::new((outgoing, OnceCell::new()))),
        }
    }

    /// Fetches a range that the running fill would reach much later. That fill continues unchanged unless the response
    /// matches. Returns whether the range is stored or arriving.
    pub async fn skip(&self, object: &Object, range: Range<u64>) -> bool {
        let mut upstream = self.upstream(object, range.start);
        if upstream.shard_end() < range.end {
            return false;
        }
        let Ok(reply) = self.ask(&mut upstream, object, &range).await else { return false };
        match object.body.take_over(range.clone(), reply.fed_by) {
            Some(writer) => {
                self.shared.spawn(fill::pump(reply.body, writer, false, upstream.request_id()));
                true
            }
            // The fill was faster, or another request skipped ahead.
            None => object.body.has(range.start..range.start + 1),
        }
    }

    /// The upstream candidates for the byte at `at`.
    fn upstream(&self, object: &Object, at: u64) -> Upstream {
        let wanted = Target { key: object.key, url: &object.url, at };
        Upstream::new(&self.shared, &self.service, &self.requester, wanted)
    }

    /// Requests a writer's range, on condition that the representation is unchanged.
    async fn ask(
        &self,
        upstream: &mut Upstream,
        object: &Object,
        range: &Range<u64>,
    ) -> Result<Reply, RefillError> {
        let (Some(etag), total) = (object.head.strong_etag(), object.body.total()) else {
            return Err(RefillError::NoValidator);
        };
        if let Some((outgoing, result)) = self.uninspected.as_deref() {
            let inspect = || async { self.shared.firewall.inspect(outgoing.clone(), None, &mut None).await };
            result.get_or_init(inspect).await.map_err(|refusal| RefillError::Upstream(refusal.reason))?;
        }
        let mut forward = Forward::storable(&self.shared, &self.service, &self.request, self.is_bypassed);
        let field = format!("bytes={}-{}", range.start, range.end - 1);
        forward
            .headers
            .insert(header::RANGE, HeaderValue::from_str(&field).expect("digits are a valid value"));
        let etag = HeaderValue::from_bytes(etag).expect("it was a value");
        forward.headers.insert(header::IF_RANGE, etag.clone());
        let upstream_request = UpstreamRequest {
            request: &self.request,
            forward: &forward,
            may_be_cut: false,
            resumes: true,
            interim: None,
        };
        loop {
            let reply = upstream
                .ask(&upstream_request)
                .await
                .map_err(|error| RefillError::Upstream(error.as_str()))?;
            let content = reply.headers.get(header::CONTENT_RANGE).and_then(ContentRange::parse);
            let is_same = reply.status == StatusCode::PARTIAL_CONTENT
                && reply.headers.get(header::ETAG) == Some(&etag)
                && content.is_some_and(|content| content.range == *range && content.total == total);
            // The peer's copy may predate a purge that this object was fetched after.
            let may_join = !reply.is_of_peer() || self.shared.may_join(object, &reply.stamp);
            match is_same && may_join {
                true => return Ok(reply),
                // The peer may have another version.
                false if reply.is_of_peer() => upstream.skip(),
                false if reply.status.is_success() && reply.headers.get(header::ETAG) != Some(&etag) => {
                    return Err(RefillError::Changed);
                }
                false => return Err(RefillError::NoRange),
            }
        }
    }
}

/// Reads a range of a body, and fills what is missing.
pub struct FillingReader {
    object: Arc<Object>,
    reader: BodyReader,
    end: u64,
    /// `None` if gaps must not be filled.
    refill: Option<Refill>,
    /// Consecutive refills that returned less than a slice, and where the last one began.
    barren: u32,
    last_at: Option<u64>,
    /// Accounts for the piece that [`Self::start`] read.
    read_ahead: Option<OwnedSemaphorePermit>,
}

impl FillingReader {
    /// A reader of `range` of the object's body; an end of `u64::MAX` means the end of the body. Without a
    /// refill nothing is waited for.
    pub fn new(object: Arc<Object>, range: Range<u64>, refill: Option<Refill>) -> Self {
        let hop = refill.as_ref().map_or(Hop::Origin, |refill| refill.requester.hop);
        let reader = object.body.reader_at(range.clone(), hop);
        Self { object, reader, end: range.end, refill, barren: 0, last_at: None, read_ahead: None }
    }

    /// The next bytes; `None` at the end of the range.
    pub async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        loop {
            match self.reader.next().await {
                Ok(chunk) => return Ok(chunk),
                Err(error @ ReadError::Below { .. }) => return Err(BodyError(error.to_string().into())),
                Err(error) => Box::pin(self.fill(&error)).await?,
            }
        }
    }

    /// Returns the stream once it is safe to send a head. After an error here, the request can still become a miss.
    ///
    /// That takes all of a short range with gaps, and otherwise the first bytes, unless the body `is_arriving`.
    pub async fn start(
        mut self,
        is_arriving: bool,
    ) -> Result<BoxStream<'static, Result<Bytes, BodyError>>, BodyError> {
        let range = self.reader.position()..self.end;
        let mut first = Vec::new();
        if range.end - range.start <= PREFILLED_BYTES_MAX && self.object.body.gaps(range) > 0 {
            while let Some(chunk) = self.next().await? {
                first.push(chunk);
            }
        } else if !is_arriving && let Some(chunk) = self.next().await? {
            let budget = self.refill.as_ref().map(|refill| Arc::clone(&refill.shared.read_ahead));
            match budget.map(|budget| budget.try_acquire_many_owned(chunk.len() as u32)).transpose() {
                Ok(permit) => {
                    self.read_ahead = permit;
                    first.push(chunk);
                }
                Err(_) => self.reader.unread(chunk),
            }
        }
        Ok(self.into_stream(first))
    }

    /// The rest as a stream, with `first` before it.
    pub fn into_stream(self, first: Vec<Bytes>) -> BoxStream<'static, Result<Bytes, BodyError>> {
        let rest = stream::unfold(Some(self), |reader| async move {
            let mut reader = reader?;
            reader.read_ahead = None;
            match reader.next().await {
                Ok(Some(chunk)) => Some((Ok(chunk), Some(reader))),
                Ok(None) => None,
                Err(error) => Some((Err(error), None)),
            }
        });
        stream::iter(first).map(Ok).chain(rest).boxed()
    }

    /// Starts a fetch of the gap at the reader's position.
    async fn fill(&mut self, error: &ReadError) -> Result<(), BodyError> {
        let failed = |why: &str| BodyError(format!("{error}: {why}").into());
        let Some(refill) = &self.refill else {
            return Err(failed("the body has no upstream to resume from"));
        };
        let at = self.reader.position();
        let slice = refill.shared.store.slice_bytes();
        match self.last_at.replace(at) {
            Some(last) if at - last < slice => self.barren += 1,
            _ => self.barren = 0,
        }
        if self.barren == REFILLS_MAX {
            return Err(failed("the body has too many gaps"));
        }
        let (Some(_), Some(total)) = (self.object.head.strong_etag(), self.object.body.total()) else {
            return Err(failed("the body cannot be resumed without a strong validator and a length"));
        };
        let mut upstream = refill.upstream(&self.object, at);
        // Round up to a slice boundary, so that small ranges leave few gaps, but stay within the shard.
        let until = self.end.min(total).max((at + 1).next_multiple_of(slice)).min(total);
        let until = until.min(upstream.shard_end());
        // The previous candidate accepts requests but delivers nothing.
        match self.barren {
            0 | 1 => {}
            2 | 3 => upstream.escalate(),
            _ => upstream.go_to_origin(),
        }
        let Some(writer) = self.object.body.writer(at..until, upstream.fed_by()) else {
            // Another request is filling the gap.
            return Ok(());
        };
        let asked = writer.range();
        let asking = refill.ask(&mut upstream, &self.object, &asked);
        match asking.await {
            Ok(reply) => {
                refill.shared.spawn(fill::pump(reply.body, writer, false, upstream.request_id()));
                Ok(())
            }
            Err(why) => {
                writer.abort("refill-failed");
                if matches!(why, RefillError::Changed) {
                    // The gap can never be filled, so every retry would break at the same byte.
                    refill.shared.store.remove(&self.object).await;
                }
                Err(failed(&why.to_string()))
            }
        }
    }
}
