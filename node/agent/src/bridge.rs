//! Copies the bytes between a node's connection and the origin's, so that each end sees what it would see directly.

use std::{pin::pin, time::Duration};

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, sink, split},
    time::timeout,
};

use crate::wire::Tls;

/// A buffer grows between these sizes while reads fill it.
const BUFFER_BYTES_MIN: usize = 4 << 10;
const BUFFER_BYTES_MAX: usize = 64 << 10;
/// After the origin's end, the node has this long to read the rest and close.
const LINGER: Duration = Duration::from_secs(30);

/// Why one direction has ended.
#[derive(Clone, Copy, PartialEq)]
enum End {
    Complete,
    ReadFailed,
    WriteFailed,
}

pub async fn bridge(mut node: Tls, origin: impl AsyncRead + AsyncWrite) {
    if copy_both_ways(&mut node, origin).await.is_some() {
        // Closing a socket with unread bytes sends a reset, which would destroy an early response that is still on its way. An end
        // without `close_notify` tells the node that the origin has broken off.
        let (socket, _) = node.get_mut();
        let _ = socket.shutdown().await;
        let _ = timeout(LINGER, copy(socket, &mut sink())).await;
    }
}

/// Returns how the origin's bytes have ended, or `None` if the node has left before.
async fn copy_both_ways(node: &mut Tls, origin: impl AsyncRead + AsyncWrite) -> Option<End> {
    let (from_node, to_node) = split(node);
    let (from_origin, to_origin) = split(origin);
    let mut requests = pin!(pump(from_node, to_origin));
    let mut responses = pin!(pump(from_origin, to_node));
    tokio::select! {
        end = &mut requests => match end {
            End::ReadFailed => None,
            // An origin that takes no more of a request may still have responded.
            End::Complete | End::WriteFailed => Some(responses.await),
        },
        end = &mut responses => {
            // An origin that has closed only its own direction still reads.
            if end == End::Complete {
                requests.await;
            }
            Some(end)
        }
    }
}

async fn pump(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> End {
    let mut buffer = Vec::with_capacity(BUFFER_BYTES_MIN);
    loop {
        let Ok(bytes) = from.read_buf(&mut buffer).await else { return End::ReadFailed };
        if bytes == 0 {
            return to.shutdown().await.map_or(End::WriteFailed, |()| End::Complete);
        }
        if to.write_all(&buffer).await.is_err() || to.flush().await.is_err() {
            return End::WriteFailed;
        }
        buffer.clear();
        if bytes == buffer.capacity() {
            buffer.reserve_exact((4 * bytes).min(BUFFER_BYTES_MAX));
        }
    }
}
