//! Copies the start of a body while its client reads it.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{HeaderMap, header::CONTENT_ENCODING};
use parking_lot::Mutex;
use starling_base::handler::{BodyError, ClientBody};
use starling_cache::{Delivery, coding::decode_available};
use starling_proto::cache::fields;
use tokio::{sync::oneshot, time::timeout};

/// The limit holds both before and after decoding.
const BYTES_MAX: usize = 128 << 10;
const TIMEOUT: Duration = Duration::from_secs(10);

/// The start of a body. Dropping it frees the copy, however slow the client is.
pub(super) struct Prefix {
    bytes: Arc<Mutex<Vec<u8>>>,
    complete: oneshot::Receiver<()>,
    coding: Option<Vec<u8>>,
}

/// The body in the place of the original.
struct Tee {
    body: ClientBody,
    trailers: oneshot::Sender<HeaderMap>,
    copy: Weak<Mutex<Vec<u8>>>,
    missing_bytes: usize,
    complete: Option<oneshot::Sender<()>>,
}

impl Prefix {
    pub fn attach(delivery: &mut Delivery) -> Self {
        let body = std::mem::replace(&mut delivery.body, ClientBody::empty());
        let length = body.bytes();
        let has_trailers = body.may_have_trailers();
        let bytes = Arc::new(Mutex::new(Vec::new()));
        let (complete_sender, complete) = oneshot::channel();
        let (trailers_sender, trailers) = oneshot::channel();
        let tee = Tee {
            body,
            trailers: trailers_sender,
            copy: Arc::downgrade(&bytes),
            missing_bytes: length.unwrap_or(u64::MAX).min(BYTES_MAX as u64) as usize,
            complete: Some(complete_sender),
        };

        let body = ClientBody::stream(stream::unfold(tee, Tee::step).fuse().boxed(), length);
        delivery.body = if has_trailers { body.with_trailers(trailers) } else { body };
        Self { bytes, complete, coding: fields::joined(&delivery.fields, &CONTENT_ENCODING) }
    }

    /// Waits for the client to read the prefix. Returns `false` if the body breaks off or is late.
    pub async fn arrives(&mut self) -> bool {
        matches!(timeout(TIMEOUT, &mut self.complete).await, Ok(Ok(())))
    }

    /// Undoes the content coding, as far as the bytes allow.
    pub fn decode(self) -> Vec<u8> {
        let encoded = Bytes::from(std::mem::take(&mut *self.bytes.lock()));
        // At the end of a truncated input, a decoder would fail and lose its last output.
        let input = stream::iter([Ok::<_, BodyError>(encoded)]).chain(stream::pending()).boxed();
        decode_available(self.coding.as_deref(), input, BYTES_MAX).bytes
    }
}

impl Tee {
    async fn step(mut self) -> Option<(Result<Bytes, BodyError>, Self)> {
        let Some(piece) = self.body.next().await else {
            self.end_copy();
            if let Some(trailers) = self.body.take_trailers() {
                // The client may have left.
                let _ = self.trailers.send(trailers);
            }
            return None;
        };
        match &piece {
            Ok(chunk) => self.add_to_copy(chunk),
            Err(_) => self.complete = None,
        }
        Some((piece, self))
    }

    fn add_to_copy(&mut self, chunk: &[u8]) {
        let Some(copy) = self.copy.upgrade() else { return };
        let bytes = chunk.len().min(self.missing_bytes);
        copy.lock().extend_from_slice(&chunk[..bytes]);
        self.missing_bytes -= bytes;
        if self.missing_bytes == 0 {
            self.end_copy();
        }
    }

    fn end_copy(&mut self) {
        self.copy = Weak::new();
        if let Some(complete) = self.complete.take() {
            // The sample may have timed out.
            let _ = complete.send(());
        }
    }
}
