//! The interface between the front and the edge: client requests, and responses with streaming bodies.

use std::{fs::File, future::Future, net::SocketAddr, sync::Arc, time::Instant};

use crate::access_log;
use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt, stream::BoxStream};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Version, header};
use http_body_util::combinators::UnsyncBoxBody;
use starling_proto::{cache::fields, http2::FieldList, http3::fields::Writer};
use tokio::sync::{mpsc, oneshot};

pub use crate::tunnel::Tunnel;

pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A request body, streamed.
pub type RequestBody = UnsyncBoxBody<Bytes, BoxError>;

/// The path prefix of ACME HTTP-01 challenges (RFC 8555 section 8.3).
pub const CHALLENGES: &str = "/.well-known/acme-challenge/";

/// A request handler: the edge, or a stub in the front's tests.
pub trait Handler: Clone + Send + Sync + 'static {
    /// Answers one request. It never fails: a failure is a response.
    fn handle(&self, request: ClientRequest) -> impl Future<Output = ClientResponse> + Send;

    /// Tries to serve a 200 synchronously. Writes its fields and returns a [full](ClientBody::full) or file body. On
    /// `None`, the caller must discard the written fields and call [`handle`](Self::handle).
    fn fast_path(&self, _request: &PlainGet<'_>, _fields: &mut impl FieldSink) -> Option<ClientBody> {
        None
    }

    /// A second try after [`fast_path`](Self::fast_path), which may wait briefly for the disk or the owner.
    fn tiered_path(
        &self,
        _request: &PlainGet<'_>,
        _fields: &mut impl FieldSink,
    ) -> impl Future<Output = Option<ClientBody>> + Send {
        async { None }
    }
}

/// Receives response fields one at a time.
pub trait FieldSink: Send {
    /// Writes a field. The name must be lower case and the value valid.
    #[inline(always)]
    fn put(&mut self, name: &[u8], value: &[u8]) {
        self.put_joined(name, [value, b""]);
    }

    /// Writes a field whose value comes in two parts.
    fn put_joined(&mut self, name: &[u8], value: [&[u8]; 2]);
}

/// HTTP/1.1 field lines (RFC 9112 section 5).
impl FieldSink for BytesMut {
    #[inline(always)]
    fn put_joined(&mut self, name: &[u8], [value, rest]: [&[u8]; 2]) {
        self.extend_from_slice(name);
        self.extend_from_slice(b": ");
        self.extend_from_slice(value);
        self.extend_from_slice(rest);
        self.extend_from_slice(b"\r\n");
    }
}

impl FieldSink for FieldList {
    fn put(&mut self, name: &[u8], value: &[u8]) {
        self.push(name, &[value]);
    }

    fn put_joined(&mut self, name: &[u8], parts: [&[u8]; 2]) {
        self.push(name, &parts);
    }
}

impl FieldSink for Writer {
    fn put(&mut self, name: &[u8], value: &[u8]) {
        self.field(name, value);
    }

    fn put_joined(&mut self, name: &[u8], value: [&[u8]; 2]) {
        self.field(name, &value.concat());
    }
}

impl FieldSink for HeaderMap {
    fn put_joined(&mut self, name: &[u8], value: [&[u8]; 2]) {
        let value = HeaderValue::from_maybe_shared(Bytes::from(value.concat())).expect("the value is valid");
        self.append(HeaderName::from_bytes(name).expect("the name is valid"), value);
    }
}

/// A GET whose other fields are irrelevant, unless the service or the stored response depends on them.
pub struct PlainGet<'a> {
    pub scheme: Scheme,
    pub version: Version,
    /// As in [`ClientHead`].
    pub authority: &'a str,
    /// Origin-form, checked.
    pub target: &'a str,
    pub accept_encoding: Option<&'a [u8]>,
    pub logged_headers: access_log::Headers<'a>,
    /// The client's address.
    pub peer: SocketAddr,
    /// Whether the connection can send a body that is a [file](ClientBody::file).
    pub takes_file: bool,
}

/// A request that was parsed and checked by the front.
pub struct ClientRequest {
    pub head: ClientHead,
    pub body: RequestBody,
    /// When the head was complete.
    pub arrived: Instant,
}

pub struct ClientHead {
    /// Any method token but `CONNECT`.
    pub method: Method,
    pub scheme: Scheme,
    /// `Host` or `:authority`, checked and in lower case, with the port if one was sent.
    pub authority: String,
    /// Origin-form, checked; `*` for `OPTIONS *`.
    pub path_and_query: String,
    pub version: Version,
    /// All fields but `Host`; crumbs of `Cookie` are joined.
    pub headers: HeaderMap,
    /// The length of the body: `Some(0)` when there is none, `None` when it is not known beforehand.
    pub body_bytes: Option<u64>,
    /// The client's address.
    pub peer: SocketAddr,
    /// Where 1xx responses of the origin go; a full channel drops them.
    pub interim: mpsc::Sender<Interim>,
    pub options: ConnectionOptions,
}

/// Hop-by-hop options of a request (RFC 9110 section 7.6.1). They are repeated to the origin if the request bypasses
/// the cache.
#[derive(Clone, Debug, Default)]
pub struct ConnectionOptions {
    /// The protocol to upgrade to (section 7.8), such as `websocket`.
    pub upgrade: Option<HeaderValue>,
    /// Whether the client accepts trailers (section 6.5).
    pub trailers: bool,
}

impl ConnectionOptions {
    /// Parses the options. Upgrades to another HTTP version are ignored, because later requests would pass unchecked.
    pub fn of(headers: &HeaderMap, version: Version, body_bytes: Option<u64>) -> Self {
        let lists = |name, wanted: &str| {
            let listed = fields::joined(headers, &name).unwrap_or_default();
            fields::list(&listed).any(|member| member.eq_ignore_ascii_case(wanted.as_bytes()))
        };
        let may_upgrade = version == Version::HTTP_11 && body_bytes == Some(0);
        let upgrade = fields::sole(headers, &header::UPGRADE).filter(|protocols| {
            let is_http = |protocol: &[u8]| {
                let name = protocol.split(|byte| *byte == b'/').next().unwrap_or_default();
                [&b"h2c"[..], b"h2", b"http", b"tls"].iter().any(|known| name.eq_ignore_ascii_case(known))
            };
            may_upgrade
                && lists(header::CONNECTION, "upgrade")
                && !fields::list(protocols.as_bytes()).any(is_http)
        });
        Self { upgrade: upgrade.cloned(), trailers: lists(header::TE, "trailers") }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    Http,
    Https,
}

impl Scheme {
    /// As in a URI.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
        }
    }
}

/// A response to a client.
///
/// The head is complete but for `Connection`, `Transfer-Encoding` and a missing `Date`, which are the
/// front's. `Content-Length` is there whenever the length is known.
pub struct ClientResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: ClientBody,
}

/// An interim response other than 100 and 101.
#[derive(Clone, Debug)]
pub struct Interim {
    /// 102 to 199.
    pub status: StatusCode,
    /// As received.
    pub headers: HeaderMap,
}

/// Why a body ended early. The front must reset the stream or close the connection.
#[derive(Debug, thiserror::Error)]
#[error("the body ended early: {0}")]
pub struct BodyError(pub Arc<str>);

/// A callback for the end of a response.
pub trait OnResponseEnd: Send {
    /// `body_bytes` were handed to the transport. `whole` says whether that was the entire response.
    fn close(&mut self, whole: bool, body_bytes: u64);
}

/// A response body and its completion callback.
pub struct ClientBody {
    source: Source,
    bytes: Option<u64>,
    sent: u64,
    on_end: Option<Box<dyn OnResponseEnd>>,
    trailers: Option<oneshot::Receiver<HeaderMap>>,
}

enum Source {
    Empty,
    Full(Bytes),
    File(Arc<File>),
    Stream(BoxStream<'static, Result<Bytes, BodyError>>),
    Tunnel(Box<Tunnel>),
}

impl ClientBody {
    pub fn empty() -> Self {
        Self::of(Source::Empty, Some(0))
    }

    /// A body that is entirely in memory.
    pub fn full(bytes: Bytes) -> Self {
        let length = bytes.len() as u64;
        Self::of(Source::Full(bytes), Some(length))
    }

    /// A body that is all of a file in memory, for a request that [takes one](PlainGet::takes_file).
    pub fn file(file: Arc<File>, bytes: u64) -> Self {
        Self::of(Source::File(file), Some(bytes))
    }

    /// The file and its length, if the body is one.
    pub fn as_file(&self) -> Option<(Arc<File>, u64)> {
        match &self.source {
            Source::File(file) => Some((Arc::clone(file), self.bytes?)),
            _ => None,
        }
    }

    /// A streaming body. `bytes` is its exact length, if known.
    pub fn stream(stream: BoxStream<'static, Result<Bytes, BodyError>>, bytes: Option<u64>) -> Self {
        Self::of(Source::Stream(stream), bytes)
    }

    /// The bidirectional stream after a 101.
    pub fn tunnel(tunnel: Tunnel) -> Self {
        Self::of(Source::Tunnel(Box::new(tunnel)), None)
    }

    fn of(source: Source, bytes: Option<u64>) -> Self {
        Self { source, bytes, sent: 0, on_end: None, trailers: None }
    }

    /// Attaches trailers. If there are any, they must be ready when the body ends.
    pub fn with_trailers(mut self, trailers: oneshot::Receiver<HeaderMap>) -> Self {
        self.trailers = Some(trailers);
        self
    }

    pub fn may_have_trailers(&self) -> bool {
        self.trailers.is_some()
    }

    /// Available once the body has ended.
    pub fn take_trailers(&mut self) -> Option<HeaderMap> {
        self.trailers.take()?.try_recv().ok()
    }

    /// The tunnel that follows the head, if it is one.
    pub fn take_tunnel(&mut self) -> Option<Tunnel> {
        match std::mem::replace(&mut self.source, Source::Empty) {
            Source::Tunnel(tunnel) => Some(*tunnel),
            other => {
                self.source = other;
                None
            }
        }
    }

    /// Calls `on_end` when the response ends.
    pub fn with_on_end(mut self, on_end: Box<dyn OnResponseEnd>) -> Self {
        self.on_end = Some(on_end);
        self
    }

    /// The exact length of the body, when it is known.
    pub fn bytes(&self) -> Option<u64> {
        self.bytes
    }

    /// The next piece; `None` at the end. After an error nothing more comes.
    pub async fn next(&mut self) -> Option<Result<Bytes, BodyError>> {
        match &mut self.source {
            Source::Empty | Source::Tunnel(_) => None,
            Source::Full(bytes) if bytes.is_empty() => None,
            Source::Full(bytes) => Some(Ok(std::mem::take(bytes))),
            Source::File(_) => Some(Err(BodyError("this connection cannot send a file".into()))),
            Source::Stream(stream) => stream.next().await,
        }
    }

    /// Takes the body if it is all in memory, so that head and body can go out in one write.
    pub fn take_full(&mut self) -> Option<Bytes> {
        match &mut self.source {
            Source::Empty => Some(Bytes::new()),
            Source::Full(bytes) => Some(std::mem::take(bytes)),
            Source::File(_) | Source::Stream(_) | Source::Tunnel(_) => None,
        }
    }

    /// Counts body bytes handed to the transport.
    pub fn sent(&mut self, bytes: usize) {
        self.sent += bytes as u64;
    }

    /// Marks the response as fully sent. A body dropped without this counts as aborted by the client.
    pub fn finish(mut self) {
        if let Some(mut on_end) = self.on_end.take() {
            on_end.close(true, self.sent);
        }
    }
}

impl Drop for ClientBody {
    fn drop(&mut self) {
        if let Some(mut on_end) = self.on_end.take() {
            on_end.close(false, self.sent);
        }
    }
}
