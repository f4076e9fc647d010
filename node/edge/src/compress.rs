//! Content coding at the edge.
//!
//! A stored identity response is encoded once per coding. The result is stored as a sibling with the same key, stamp
//! and tags, so a purge hits both. Its ETag is weak because two encoders may produce different bytes, so ranges are
//! served from the identity response only. Responses that bypass the cache are encoded as they stream.

use std::sync::Arc;

use async_compression::{
    Level,
    tokio::write::{BrotliEncoder, GzipEncoder, ZstdEncoder},
};
use bytes::Bytes;
use futures_util::{
    FutureExt,
    stream::{self, BoxStream, StreamExt},
};
use http::{Method, StatusCode};
use starling_base::memory::{Use, budget};
use starling_proto::cache::{
    encoding::{self, Coding, CompressionRules},
    packed::Lines,
};
use starling_proto::{FieldList, ring::Hop};
use starling_store::{Admission, BodyWriter, NewObject, Object, Variants};
use tokio::io::{AsyncWrite, AsyncWriteExt};

use super::{
    CompressionSettings,
    blocks::{FillingReader, Refill},
    content::{esi, leased},
    pipeline::Exchange,
    request::RequestContext,
    service::Service,
    types::{BodyError, ClientBody},
};

/// Codings offered, best first where the client likes them equally.
pub const OFFERED: [Coding; 3] = [Coding::Zstd, Coding::Brotli, Coding::Gzip];

type Stream = BoxStream<'static, Result<Bytes, BodyError>>;

/// Finds or creates the sibling in this coding.
pub async fn choose(ctx: &RequestContext, object: &Arc<Object>, coding: Coding) -> Option<Arc<Object>> {
    // A sibling names its source by its times, which two visitors' personal responses may share. Nor would it be used again,
    // since each revalidation changes them.
    let variants = if object.head.rules.no_cache { None } else { ctx.shared.store.peek(&ctx.key.key) };
    if let Some(sibling) = variants.as_ref().and_then(|variants| sibling(variants, object, coding)) {
        return Some(Arc::clone(sibling));
    }
    // A body that nobody reads is not encoded.
    if ctx.request.method == Method::HEAD || !has_room_for(coding) {
        return None;
    }
    let is_stored = variants.is_some_and(|variants| variants.objects.iter().any(|stored| stored.is(object)));
    Some(make(ctx, object, coding, is_stored).await)
}

/// Compresses a response that is not served from a stored sibling, if the service and the client want that.
pub fn encode(
    exchange: Exchange<'_>,
    status: StatusCode,
    fields: &mut FieldList,
    body: ClientBody,
) -> ClientBody {
    match negotiate(exchange, status, fields, body.bytes()) {
        Coding::Identity => body,
        coding => ClientBody::stream(encoded(chunks(body), coding), None),
    }
}

/// The first half of [`encode`]: it chooses the coding, and makes the head say so.
pub fn negotiate(
    exchange: Exchange<'_>,
    status: StatusCode,
    fields: &mut FieldList,
    bytes: Option<u64>,
) -> Coding {
    if !is_compressible(exchange.service, status.as_u16(), fields, bytes) {
        return Coding::Identity;
    }
    let mut choices =
        [&OFFERED[..], &[Coding::Gzip]].into_iter().map(|offered| exchange.accepted().best(offered));
    let coding = choices.find(|coding| has_room_for(*coding)).unwrap_or(Coding::Identity);
    encoding::mark_encoded(fields, coding);
    coding
}

pub fn chunks(body: ClientBody) -> Stream {
    stream::unfold(body, |mut body| async move { Some((body.next().await?, body)) }).fuse().boxed()
}

/// Whether edge compression makes this response vary by `Accept-Encoding`.
pub fn is_compressible(service: &Service, status: u16, headers: &impl Lines, bytes: Option<u64>) -> bool {
    let CompressionSettings { enabled, bytes_min, bytes_max, ref types } = service.settings.compression;
    enabled
        && encoding::compressible(status, headers, bytes, &CompressionRules { bytes_min, bytes_max, types })
        && !esi::is_template(headers)
}

/// The sibling that was made from just this response.
pub fn sibling<'v>(variants: &'v Variants, object: &Object, coding: Coding) -> Option<&'v Arc<Object>> {
    variants.objects.iter().find(|sibling| {
        sibling.coding == coding
            && sibling.key_text == object.key_text
            && sibling.head.vary == object.head.vary
            && sibling.head.request_ms == object.head.request_ms
            && sibling.head.response_ms == object.head.response_ms
            && sibling.body.is_intact()
    })
}

/// A sibling is found only beside its source, so it is stored only if that is.
async fn make(ctx: &RequestContext, object: &Arc<Object>, coding: Coding, is_stored: bool) -> Arc<Object> {
    let mut head = object.head.clone();
    head.headers = encoding::encoded_headers(&head.headers.to_map(), coding).into();
    let (sibling, mut writer) = ctx.shared.store.begin(NewObject {
        key: object.key,
        key_text: object.key_text.clone(),
        service: Arc::clone(&object.service),
        url: object.url.clone(),
        head,
        stamp: Arc::clone(&object.stamp),
        total: None,
        from: 0,
        until: None,
        coding,
        // The source may come from a peer. Only clients read the sibling.
        fed_by: Hop::Owner,
        transient: false,
    });
    writer.pace_by_first_reader();
    writer.set_admission(Admission::Popular, false);
    if is_stored {
        ctx.shared.store.commit(&sibling).await;
    }
    let source = FillingReader::new(Arc::clone(object), 0..u64::MAX, Some(Refill::of(ctx))).into_stream();
    ctx.shared.spawn(fill(encoded(source, coding), writer));
    sibling
}

async fn fill(mut encoded: Stream, mut writer: BodyWriter) {
    while let Some(chunk) = encoded.next().await {
        match chunk {
            Ok(_) if writer.is_abandoned() => return writer.abort("abandoned"),
            Ok(chunk) => {
                if writer.push(chunk).await.is_err() {
                    return;
                }
            }
            Err(_) => return writer.abort("source-failed"),
        }
    }
    if let Err(error) = writer.finish().await {
        tracing::debug!(%error, "an encoded body could not be completed");
    }
}

/// Encodes a stream. Flushes whenever the source is pending, so that encoding does not delay a slow body.
pub fn encoded(source: Stream, coding: Coding) -> Stream {
    let encoded = match coding {
        Coding::Identity => return source,
        Coding::Gzip => encode_with(source, GzipEncoder::with_quality(Vec::new(), Level::Precise(6))),
        Coding::Brotli => encode_with(source, BrotliEncoder::with_quality(Vec::new(), Level::Precise(5))),
        Coding::Zstd => encode_with(source, ZstdEncoder::with_quality(Vec::new(), Level::Precise(3))),
    };
    leased(encoded, budget().charge(Use::Bodies, encoder_bytes(coding)))
}

/// About what an encoder holds for a long body.
fn encoder_bytes(coding: Coding) -> u64 {
    match coding {
        Coding::Identity => 0,
        Coding::Gzip => 512 << 10,
        Coding::Brotli => 12 << 20,
        Coding::Zstd => 4 << 20,
    }
}

/// Compression is optional, so it leaves room for other bodies. The large encoders give way first.
fn has_room_for(coding: Coding) -> bool {
    let (budget, quarters) = (budget(), if coding == Coding::Gzip { 3 } else { 2 });
    let fits = coding == Coding::Identity
        || budget.used_bytes(Use::Bodies) + encoder_bytes(coding)
            <= budget.allowed_bytes(Use::Bodies) / 4 * quarters;
    if !fits {
        budget.note_refusal(Use::Bodies);
    }
    fits
}

/// An encoder into memory.
trait Encoder: AsyncWrite + Unpin + Send + 'static {
    fn output(&mut self) -> &mut Vec<u8>;
}

impl Encoder for GzipEncoder<Vec<u8>> {
    fn output(&mut self) -> &mut Vec<u8> {
        self.get_mut()
    }
}

impl Encoder for BrotliEncoder<Vec<u8>> {
    fn output(&mut self) -> &mut Vec<u8> {
        self.get_mut()
    }
}

impl Encoder for ZstdEncoder<Vec<u8>> {
    fn output(&mut self) -> &mut Vec<u8> {
        self.get_mut()
    }
}

struct Encoding<E> {
    /// Fused: safe to poll after its end.
    source: Stream,
    encoder: E,
}

fn encode_with<E: Encoder>(source: Stream, encoder: E) -> Stream {
    let encoding = Encoding { source: source.fuse().boxed(), encoder };
    stream::unfold(Some(encoding), |encoding| async move {
        let mut encoding = encoding?;
        match encoding.step().await {
            Ok(Some(bytes)) => Some((Ok(bytes), Some(encoding))),
            Ok(None) => encoding.end().await.map(|end| (end, None)),
            Err(error) => Some((Err(error), None)),
        }
    })
    .boxed()
}

impl<E: Encoder> Encoding<E> {
    /// The next encoded bytes; `None` when the source has ended.
    async fn step(&mut self) -> Result<Option<Bytes>, BodyError> {
        loop {
            let Some(chunk) = self.source.next().await else { return Ok(None) };
            self.write(&chunk?).await?;
            while let Some(next) = self.source.next().now_or_never() {
                let Some(chunk) = next else { return Ok(self.take()) };
                self.write(&chunk?).await?;
                if self.encoder.output().len() >= FLUSH_BYTES {
                    return Ok(self.take());
                }
            }
            self.encoder.flush().await.map_err(failed)?;
            if let Some(bytes) = self.take() {
                return Ok(Some(bytes));
            }
        }
    }

    async fn write(&mut self, chunk: &[u8]) -> Result<(), BodyError> {
        self.encoder.write_all(chunk).await.map_err(failed)
    }

    async fn end(&mut self) -> Option<Result<Bytes, BodyError>> {
        match self.encoder.shutdown().await {
            Ok(()) => self.take().map(Ok),
            Err(error) => Some(Err(failed(error))),
        }
    }

    fn take(&mut self) -> Option<Bytes> {
        let bytes = std::mem::take(self.encoder.output());
        (!bytes.is_empty()).then(|| Bytes::from(bytes))
    }
}

/// This much encoded output is sent without waiting for more.
const FLUSH_BYTES: usize = 32 << 10;

fn failed(error: std::io::Error) -> BodyError {
    BodyError(format!("encoding failed: {error}").into())
}
