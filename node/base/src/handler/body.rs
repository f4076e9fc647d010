//! The body of a response to a client.

use std::{fs::File, ops::Range, sync::Arc};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream::BoxStream};
use http::HeaderMap;
use tokio::sync::oneshot;

use super::Tunnel;

/// Why a body ended early. The front must reset the stream or close the connection.
#[derive(Debug, thiserror::Error)]
#[error("the body ended early: {0}")]
pub struct BodyError(pub Arc<str>);

/// A callback for the end of a response.
pub trait OnResponseEnd: Send {
    /// `body_bytes` were handed to the transport. `whole` says whether that was the entire response.
    fn close(&mut self, whole: bool, body_bytes: u64);
}

/// A stream whose next bytes may also be available as a part of a file.
#[doc(hidden)]
pub trait FileStream: Stream<Item = Result<Bytes, BodyError>> + Send + Unpin {
    /// Calls `send` if they are. It advances the start of the range over the bytes that it takes, and the stream skips those.
    fn send_file(&mut self, send: &mut dyn FnMut(&File, &mut Range<u64>));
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
    /// The body begins at this offset.
    File(Arc<File>, u64),
    Stream(BoxStream<'static, Result<Bytes, BodyError>>),
    Files(Box<dyn FileStream>),
    Tunnel(Box<Tunnel>),
}

impl ClientBody {
    #[inline]
    pub fn empty() -> Self {
        Self::of(Source::Empty, Some(0))
    }

    /// A body that is entirely in memory.
    #[inline]
    pub fn full(bytes: Bytes) -> Self {
        let length = bytes.len() as u64;
        Self::of(Source::Full(bytes), Some(length))
    }

    /// A body that is part of a file in memory, for a request that [takes one](super::Request::takes_file).
    pub fn file_part(file: Arc<File>, part: Range<u64>) -> Self {
        Self::of(Source::File(file, part.start), Some(part.end - part.start))
    }

    #[inline]
    pub fn as_file_part(&self) -> Option<(Arc<File>, Range<u64>)> {
        match &self.source {
            Source::File(file, start) => Some((Arc::clone(file), *start..start + self.bytes?)),
            _ => None,
        }
    }

    /// A streaming body. `bytes` is its exact length, if known.
    pub fn stream(stream: BoxStream<'static, Result<Bytes, BodyError>>, bytes: Option<u64>) -> Self {
        Self::of(Source::Stream(stream), bytes)
    }

    #[doc(hidden)]
    pub fn file_stream(stream: Box<dyn FileStream>, bytes: u64) -> Self {
        Self::of(Source::Files(stream), Some(bytes))
    }

    #[doc(hidden)]
    #[inline]
    pub fn as_file_stream(&mut self) -> Option<&mut dyn FileStream> {
        match &mut self.source {
            Source::Files(stream) => Some(&mut **stream),
            _ => None,
        }
    }

    /// The bidirectional stream after a 101.
    pub fn tunnel(tunnel: Tunnel) -> Self {
        Self::of(Source::Tunnel(Box::new(tunnel)), None)
    }

    #[inline]
    fn of(source: Source, bytes: Option<u64>) -> Self {
        Self { source, bytes, sent: 0, on_end: None, trailers: None }
    }

    /// Attaches trailers. If there are any, they must be ready when the body ends.
    pub fn with_trailers(mut self, trailers: oneshot::Receiver<HeaderMap>) -> Self {
        self.trailers = Some(trailers);
        self
    }

    /// Whether [`take_full`](Self::take_full) has all of it.
    #[inline]
    pub fn is_full(&self) -> bool {
        matches!(self.source, Source::Empty | Source::Full(_))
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
    #[inline]
    pub fn with_on_end(mut self, on_end: Box<dyn OnResponseEnd>) -> Self {
        self.on_end = Some(on_end);
        self
    }

    /// The exact length of the body, when it is known.
    #[inline]
    pub fn bytes(&self) -> Option<u64> {
        self.bytes
    }

    /// The next piece; `None` at the end. After an error nothing more comes.
    pub async fn next(&mut self) -> Option<Result<Bytes, BodyError>> {
        match &mut self.source {
            Source::Empty | Source::Tunnel(_) => None,
            Source::Full(bytes) if bytes.is_empty() => None,
            Source::Full(bytes) => Some(Ok(std::mem::take(bytes))),
            Source::File(..) => Some(Err(BodyError("this connection cannot send a file".into()))),
            Source::Stream(stream) => stream.next().await,
            Source::Files(stream) => stream.next().await,
        }
    }

    /// Takes the body if it is all in memory, so that head and body can go out in one write.
    #[inline]
    pub fn take_full(&mut self) -> Option<Bytes> {
        match &mut self.source {
            Source::Empty => Some(Bytes::new()),
            Source::Full(bytes) => Some(std::mem::take(bytes)),
            Source::File(..) | Source::Files(_) | Source::Stream(_) | Source::Tunnel(_) => None,
        }
    }

    /// Counts body bytes handed to the transport.
    #[inline]
    pub fn sent(&mut self, bytes: usize) {
        self.sent += bytes as u64;
    }

    /// Marks the response as fully sent. A body dropped without this counts as aborted by the client.
    #[inline]
    pub fn finish(mut self) {
        if let Some(mut on_end) = self.on_end.take() {
            on_end.close(true, self.sent);
        }
    }
}

impl Drop for ClientBody {
    #[inline]
    fn drop(&mut self) {
        if let Some(mut on_end) = self.on_end.take() {
            on_end.close(false, self.sent);
        }
    }
}
