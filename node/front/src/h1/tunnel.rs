//! An upgraded connection, such as WebSocket. Bytes are copied in both directions until both have ended or the tunnel
//! is idle.

use std::{
    io,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use starling_base::handler::{ClientBody, Tunnel};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split};
use tokio_util::io::{InspectReader, InspectWriter};

use super::wire::Wire;
use crate::{client::Shared, progress::while_moving, transport::Transport};

/// The buffer per direction, held even while idle.
const BUFFER_BYTES: usize = 4 << 10;

/// Runs the tunnel to its end. Buffered client input is sent first.
pub(super) async fn run<T: Transport>(wire: Wire<T>, tunnel: Tunnel, mut body: ClientBody, shared: &Shared) {
    let (client_read, client_write) = split(wire.io);
    let client_read =
        InspectReader::new(client_read, |bytes| shared.counters.bytes_in.add(bytes.len() as u64));
    let client_read = io::Cursor::new(wire.input).chain(client_read);
    let client_write =
        InspectWriter::new(client_write, |bytes| shared.counters.bytes_out.add(bytes.len() as u64));
    let (origin_read, origin_write) = split(tunnel);
    let (up, down) = (AtomicU64::new(0), AtomicU64::new(0));
    let pouring = async {
        tokio::try_join!(pour(client_read, origin_write, &up), pour(origin_read, client_write, &down))
    };
    let has_ended = while_moving(pouring, shared.limits.tunnel_idle_timeout, || {
        up.load(Relaxed).wrapping_add(down.load(Relaxed))
    })
    .await;
    body.sent(usize::try_from(down.load(Relaxed)).unwrap_or(usize::MAX));
    match has_ended {
        Some(Ok(_)) => body.finish(),
        Some(Err(_)) => shared.counters.client_aborts.increment(),
        None => shared.counters.timeout_idle.increment(),
    }
}

/// Copies one direction, then propagates its end.
async fn pour(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    moved: &AtomicU64,
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let bytes = from.read(&mut buffer).await?;
        if bytes == 0 {
            return to.shutdown().await;
        }
        to.write_all(&buffer[..bytes]).await?;
        to.flush().await?;
        moved.fetch_add(bytes as u64, Relaxed);
    }
}
