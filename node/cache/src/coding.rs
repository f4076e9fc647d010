//! Content codings of bodies that stream.

use async_compression::{
    Level::Precise,
    tokio::{
        bufread::{BrotliDecoder, GzipDecoder, ZstdDecoder},
        write::{BrotliEncoder, GzipEncoder, ZstdEncoder},
    },
};
use bytes::Bytes;
use futures_util::{
    FutureExt, TryStreamExt,
    stream::{self, BoxStream, StreamExt},
};
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE, HeaderName};
use starling_base::{
    handler::{BodyError, ClientBody},
    memory::{Lease, Use, budget},
};
use starling_proto::{
    FieldList,
    cache::{
        encoding::{self, Coding, CompressionRules},
        key::split_query,
        packed::Lines,
    },
};
use starling_service::{service::Service, settings::CompressionSettings};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio_util::io::{ReaderStream, StreamReader};

use crate::delivery::is_template;

/// Codings offered, best first where the client likes them equally.
pub const OFFERED: [Coding; 3] = [Coding::Zstd, Coding::Brotli, Coding::Gzip];

pub type Stream = BoxStream<'static, Result<Bytes, BodyError>>;

pub fn chunks(mut body: ClientBody) -> Stream {
    if let Some(whole) = body.take_full() {
        return stream::iter((!whole.is_empty()).then_some(Ok(whole))).boxed();
    }
    stream::unfold(body, |mut body| async move { Some((body.next().await?, body)) }).fuse().boxed()
}

/// Which responses a service compresses; `None` if it has turned compression off.
#[inline]
fn rules_of(service: &Service) -> Option<CompressionRules<'_>> {
    let CompressionSettings { enabled, bytes_min, bytes_max, ref types } = service.settings.compression;
    enabled.then_some(CompressionRules { bytes_min, bytes_max, types })
}

/// Whether edge compression makes this response vary by `Accept-Encoding`.
pub fn is_compressible(service: &Service, status: u16, headers: &impl Lines, bytes: Option<u64>) -> bool {
    let Some(rules) = rules_of(service) else { return false };
    encoding::compressible(status, headers, bytes, &rules) && !is_template(headers)
}

/// Whether a response in the origin's gzip is a text that the node would have compressed.
pub(crate) fn is_gzipped_text(service: &Service, fields: &FieldList, bytes: Option<u64>) -> bool {
    let Some(rules) = rules_of(service) else { return false };
    encoding::encoded_as(fields) == Some(Coding::Gzip)
        && fields.all("content-encoding").count() == 1
        && rules.want(first_word(fields, &CONTENT_TYPE), bytes)
        && !encoding::is_no_transform(fields)
        && !is_template(fields)
}

/// A field's value without its parameters.
fn first_word<'a>(fields: &'a impl Lines, name: &'a HeaderName) -> &'a [u8] {
    fields.first(name).unwrap_or_default().split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii()
}

/// Whether a response is a file that is saved, so that its checksum covers its coding.
pub(crate) fn is_download(target: &str, fields: &impl Lines) -> bool {
    const ENDINGS: [&str; 6] = ["gz", "tgz", "svgz", "br", "zst", "tzst"];
    const SUBTYPES: [&str; 9] = [
        "octet-stream",
        "gzip",
        "x-gzip",
        "x-tar",
        "x-gtar",
        "x-compressed-tar",
        "x-tgz",
        "zstd",
        "x-brotli",
    ];
    let ending = split_query(target).0.rsplit_once('.').unwrap_or_default().1;
    let media_type = first_word(fields, &CONTENT_TYPE).to_ascii_lowercase();
    ENDINGS.iter().any(|known| ending.eq_ignore_ascii_case(known))
        || SUBTYPES.iter().any(|known| media_type.strip_prefix(b"application/") == Some(known.as_bytes()))
        || first_word(fields, &CONTENT_DISPOSITION).eq_ignore_ascii_case(b"attachment")
}

/// Undoes the `Content-Encoding` of a body. `None` if the node cannot.
pub fn decoded(coding: Option<&[u8]>, body: Stream) -> Option<Stream> {
    fn chunks(reader: impl AsyncRead + Send + 'static) -> Stream {
        let failed = |error| BodyError(format!("decoding failed: {error}").into());
        ReaderStream::with_capacity(reader, 32 << 10).map_err(failed).boxed()
    }
    let reader = |body: Stream| StreamReader::new(body.map_err(std::io::Error::other));
    Some(match &coding.unwrap_or_default().trim_ascii().to_ascii_lowercase()[..] {
        b"" | b"identity" => body,
        b"gzip" | b"x-gzip" => {
            let mut decoder = GzipDecoder::new(reader(body));
            decoder.multiple_members(true);
            chunks(decoder)
        }
        b"br" => chunks(BrotliDecoder::new(reader(body))),
        b"zstd" => {
            let mut decoder = ZstdDecoder::new(reader(body));
            decoder.multiple_members(true);
            chunks(decoder)
        }
        _ => return None,
    })
}

/// The start of a body without its coding.
pub struct Decoded {
    pub bytes: Vec<u8>,
    /// The body has ended within the limit, and without an error.
    pub is_whole: bool,
}

/// Decodes what `body` yields without waiting, up to its first error or `bytes_max` of output.
pub fn decode_available(coding: Option<&[u8]>, body: Stream, bytes_max: usize) -> Decoded {
    let mut bytes: Vec<u8> = Vec::new();
    let Some(mut output) = decoded(coding, body) else { return Decoded { bytes, is_whole: false } };
    while bytes.len() <= bytes_max {
        match output.next().now_or_never() {
            Some(Some(Ok(chunk))) => bytes.extend_from_slice(&chunk),
            Some(None) => return Decoded { bytes, is_whole: true },
            Some(Some(Err(_))) | None => break,
        }
    }
    bytes.truncate(bytes_max);
    Decoded { bytes, is_whole: false }
}

/// Holds a lease for as long as the body exists.
pub fn leased(body: Stream, lease: Lease) -> Stream {
    body.inspect(move |_| {
        let _held = &lease;
    })
    .boxed()
}

/// Encodes a stream. Flushes whenever the source is pending, so that encoding does not delay a slow body.
pub fn encoded(source: Stream, coding: Coding) -> Stream {
    let encoded = match coding {
        Coding::Identity => return source,
        Coding::Gzip => {
            encode_with(source, GzipEncoder::with_quality(vec![], Precise(6)), GzipEncoder::get_mut)
        }
        Coding::Brotli => {
            encode_with(source, BrotliEncoder::with_quality(vec![], Precise(5)), BrotliEncoder::get_mut)
        }
        Coding::Zstd => {
            encode_with(source, ZstdEncoder::with_quality(vec![], Precise(3)), ZstdEncoder::get_mut)
        }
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
pub(crate) fn has_room_for(coding: Coding) -> bool {
    let budget = budget();
    let quarters = if coding == Coding::Gzip { 3 } else { 2 };
    let fits = coding == Coding::Identity
        || budget.used_bytes(Use::Bodies) + encoder_bytes(coding)
            <= budget.allowed_bytes(Use::Bodies) / 4 * quarters;
    if !fits {
        budget.note_refusal(Use::Bodies);
    }
    fits
}

struct Encoding<E> {
    /// Fused: safe to poll after its end.
    source: Stream,
    encoder: E,
    output: Output<E>,
}

/// Gives the memory into which an encoder writes.
type Output<E> = fn(&mut E) -> &mut Vec<u8>;

fn encode_with<E: AsyncWrite + Unpin + Send + 'static>(
    source: Stream,
    encoder: E,
    output: Output<E>,
) -> Stream {
    let encoding = Encoding { source: source.fuse().boxed(), encoder, output };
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

impl<E: AsyncWrite + Unpin> Encoding<E> {
    /// The next encoded bytes; `None` when the source has ended.
    async fn step(&mut self) -> Result<Option<Bytes>, BodyError> {
        loop {
            let Some(chunk) = self.source.next().await else { return Ok(None) };
            self.write(&chunk?).await?;
            while let Some(next) = self.source.next().now_or_never() {
                let Some(chunk) = next else { return Ok(self.take()) };
                self.write(&chunk?).await?;
                if (self.output)(&mut self.encoder).len() >= FLUSH_BYTES {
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
        let bytes = std::mem::take((self.output)(&mut self.encoder));
        (!bytes.is_empty()).then(|| Bytes::from(bytes))
    }
}

/// This much encoded output is sent without waiting for more.
const FLUSH_BYTES: usize = 32 << 10;

fn failed(error: std::io::Error) -> BodyError {
    BodyError(format!("encoding failed: {error}").into())
}
