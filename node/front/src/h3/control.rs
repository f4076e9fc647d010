//! The client's unidirectional streams (RFC 9114 section 6.2).

use std::sync::{
    Arc,
    atomic::{AtomicU8, AtomicU32, Ordering},
};

use bytes::Bytes;
use quinn::RecvStream;
use starling_proto::http3::{
    Code,
    control::{Control, Decoder, Encoder, StreamKind},
};

use super::{Link, number};

/// Limit on streams of unknown type. Some clients open a few as grease.
const UNKNOWN_MAX: u32 = 64;

/// Which streams a client has opened.
#[derive(Default)]
pub(super) struct ControlStreams {
    kinds: AtomicU8,
    unknown: AtomicU32,
}

/// Listens to one stream until it or the connection ends.
pub(super) async fn read_stream(
    mut stream: RecvStream,
    control_streams: Arc<ControlStreams>,
    link: Arc<Link>,
) {
    if let Err(code) = listen(&mut stream, &control_streams, &link).await {
        link.fail(code);
    }
}

async fn listen(stream: &mut RecvStream, control_streams: &ControlStreams, link: &Link) -> Result<(), Code> {
    let mut start = Vec::new();
    let (kind, rest) = loop {
        // A stream may end before its type is sent.
        let Ok(Some(chunk)) = stream.read_chunk(64, true).await else { return Ok(()) };
        start.extend_from_slice(&chunk.bytes);
        let mut rest = &start[..];
        if let Some(kind) = StreamKind::take(&mut rest) {
            break (kind, rest);
        }
    };
    let mut control = Control::default();
    let mut decoder = Decoder::default();
    let mut take = |bytes: Bytes| match kind {
        StreamKind::Control => {
            control.take(bytes, |id, priority| link.outbox.lock().scheduler.update(id, priority))
        }
        StreamKind::Encoder => Encoder.take(&bytes),
        _ => decoder.take(&bytes),
    };
    match kind {
        StreamKind::Push => return Err(Code::StreamCreation),
        StreamKind::Unknown => {
            let _ = stream.stop(number(Code::StreamCreation));
            return match control_streams.unknown.fetch_add(1, Ordering::Relaxed) {
                ..UNKNOWN_MAX => Ok(()),
                _ => Err(Code::ExcessiveLoad),
            };
        }
        known => {
            let bit = 1 << known as u8;
            if control_streams.kinds.fetch_or(bit, Ordering::Relaxed) & bit > 0 {
                return Err(Code::StreamCreation);
            }
        }
    }
    take(Bytes::copy_from_slice(rest))?;
    while let Ok(Some(chunk)) = stream.read_chunk(usize::MAX, true).await {
        link.client.shared.counters.bytes_in.add(chunk.bytes.len() as u64);
        take(chunk.bytes)?;
    }
    // Critical streams may end only with the connection.
    match link.quic.close_reason() {
        Some(_) => Ok(()),
        None => Err(Code::ClosedCriticalStream),
    }
}
