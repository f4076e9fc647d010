//! Reads the start of a request's body, and puts it back for the origin.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, BodyStream, Full, StreamBody};
use starling_base::handler::{BoxError, RequestBody};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout_at},
};

use crate::Settings;

/// Why the reading stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Whole,
    Long,
    Slow,
    /// The bodies of all requests have used up the room.
    NoRoom,
}

/// It holds its part of the room until the inspection and the origin's connection have dropped it.
#[derive(Default)]
struct Buffer {
    bytes: Vec<u8>,
    room: Option<OwnedSemaphorePermit>,
}

/// Room is taken as bytes arrive, so a client that sends nothing holds none.
pub(crate) async fn read_start(
    body: &mut RequestBody,
    settings: &Settings,
    room: &Arc<Semaphore>,
) -> Result<(Bytes, End), BoxError> {
    let (mut buffer, mut unread) = (Buffer::default(), None);
    let deadline = Instant::now() + settings.body_timeout;
    let (end, has_more) = loop {
        let Ok(frame) = timeout_at(deadline, body.frame()).await else { break (End::Slow, true) };
        let Some(mut frame) = frame.transpose()? else { break (End::Whole, false) };
        let end = match frame.data_mut() {
            None => End::Whole,
            Some(data) => {
                let wanted = data.len().min(settings.body_bytes_max - buffer.bytes.len());
                match buffer.append(&data[..wanted], settings.body_bytes_max, room) {
                    None => End::NoRoom,
                    Some(()) if wanted == data.len() => continue,
                    Some(()) => {
                        *data = data.slice(wanted..);
                        End::Long
                    }
                }
            }
        };
        unread = Some(Ok(frame));
        break (end, true);
    };
    let start = Bytes::from_owner(buffer);
    let rest = stream::iter(has_more.then(|| BodyStream::new(std::mem::take(body)))).flatten();
    let first = BodyStream::new(Full::new(start.clone()).map_err(|never| match never {}));
    *body = StreamBody::new(first.chain(stream::iter(unread)).chain(rest)).boxed_unsync();
    Ok((start, end))
}

impl Buffer {
    fn append(&mut self, data: &[u8], bytes_max: usize, room: &Arc<Semaphore>) -> Option<()> {
        let (needed, held) = (self.bytes.len() + data.len(), self.bytes.capacity());
        if needed > held {
            let size = needed.max(2 * held).min(bytes_max);
            let more = Arc::clone(room).try_acquire_many_owned((size - held) as u32).ok()?;
            match &mut self.room {
                Some(room) => room.merge(more),
                None => self.room = Some(more),
            }
            self.bytes.reserve_exact(size - self.bytes.len());
        }
        self.bytes.extend_from_slice(data);
        Some(())
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderMap;

    use super::*;

    #[tokio::test]
    async fn a_body_and_its_trailers_are_put_back_wherever_the_reading_stops() {
        let cases = [(9, 9, "abcdef", End::Whole), (6, 9, "abcdef", End::Whole)];
        let cut = [(4, 9, "abcd", End::Long), (3, 9, "abc", End::Long), (9, 4, "abc", End::NoRoom)];
        for (body_bytes_max, room_bytes, start, end) in cases.into_iter().chain(cut) {
            let piece = |text: &'static str| BodyStream::new(Full::new(Bytes::from(text)));
            let trailers = HeaderMap::from_iter([(http::header::ETAG, 1.into())]);
            let mut body = StreamBody::new(piece("abc").chain(piece("def")))
                .with_trailers(std::future::ready(Some(Ok(trailers.clone()))))
                .map_err(|never| match never {})
                .boxed_unsync();
            let (settings, room) =
                (Settings { body_bytes_max, ..Settings::default() }, Arc::new(Semaphore::new(room_bytes)));
            assert_eq!(read_start(&mut body, &settings, &room).await.unwrap(), (start.into(), end));
            assert!(room.available_permits() <= room_bytes - start.len());
            let forwarded = body.collect().await.unwrap();
            assert_eq!(forwarded.trailers(), Some(&trailers));
            assert_eq!(forwarded.to_bytes(), "abcdef");
            assert_eq!(room.available_permits(), room_bytes);
        }
    }
}
