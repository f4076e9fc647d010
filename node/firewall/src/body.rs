//! Reads the start of a request's body, and puts it back for the origin.

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, BodyStream, Full, StreamBody};
use starling_base::{
    handler::{BoxError, RequestBody},
    memory::Lease,
};
use tokio::time::{Instant, timeout_at};

use crate::Settings;

/// Why the reading stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Whole,
    Long,
    Slow,
    /// The memory budget has no room for more.
    NoRoom,
}

/// It holds its part of the room until the inspection and the origin's connection have dropped it.
struct Buffer {
    bytes: Vec<u8>,
    room: Lease,
}

/// Room is taken as bytes arrive, so a client that sends nothing holds none.
pub(crate) async fn read_start(
    body: &mut RequestBody,
    settings: &Settings,
    room: Lease,
) -> Result<(Bytes, End), BoxError> {
    let (mut buffer, mut unread) = (Buffer { bytes: Vec::new(), room }, None);
    let deadline = Instant::now() + settings.body_timeout;
    let (end, has_more) = loop {
        let Ok(frame) = timeout_at(deadline, body.frame()).await else { break (End::Slow, true) };
        let Some(mut frame) = frame.transpose()? else { break (End::Whole, false) };
        let end = match frame.data_mut() {
            None => End::Whole,
            Some(data) => {
                let wanted = data.len().min(settings.body_bytes_max - buffer.bytes.len());
                match buffer.append(&data[..wanted], settings.body_bytes_max) {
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
    fn append(&mut self, data: &[u8], bytes_max: usize) -> Option<()> {
        let (needed, held) = (self.bytes.len() + data.len(), self.bytes.capacity());
        if needed > held {
            let size = needed.max(2 * held).min(bytes_max);
            self.room.grow_to(size as u64).then_some(())?;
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
    use starling_base::memory::{Budget, Use};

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
            let settings = Settings { body_bytes_max, ..Settings::default() };
            let budget: &Budget = Box::leak(Box::new(Budget::new(1 << 30)));
            let others = budget.charge(Use::Firewall, budget.use_bytes_max() - room_bytes);
            let room = budget.lease(Use::Firewall);
            assert_eq!(read_start(&mut body, &settings, room).await.unwrap(), (start.into(), end));
            drop(others);
            assert!(budget.used_bytes(Use::Firewall) >= start.len() as u64);
            let forwarded = body.collect().await.unwrap();
            assert_eq!(forwarded.trailers(), Some(&trailers));
            assert_eq!(forwarded.to_bytes(), "abcdef");
            assert_eq!(budget.used_bytes(Use::Firewall), 0);
        }
    }
}
