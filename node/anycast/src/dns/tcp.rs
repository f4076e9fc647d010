//! Queries over TCP (RFC 7766), length-prefixed and pipelined.
//!
//! Queries per connection are unlimited, because closing with unread queries would lose replies. The cost is bounded,
//! since reading resumes only after the replies are written.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::{Buf, BytesMut};
use starling_base::listen::{self, ConnectionPermit};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::{Instant, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;

use super::{Answerer, responder::Transport, settings::TcpSettings};

/// Replies that wait to be written together, in bytes; more are written first.
const WRITE_BYTES: usize = 16 << 10;
/// Room for reading, in bytes.
const READ_BYTES: usize = 4 << 10;

/// Accepts and answers until `shutdown`. Then idle connections close, and others when their replies are written,
/// which takes no longer than the write timeout.
pub(super) async fn serve(listener: TcpListener, answerer: Arc<Answerer>, shutdown: CancellationToken) {
    let counters = &answerer.responder.counters;
    let connections =
        listen::accept(&listener, &shutdown, Some(&counters.receive_errors), |(stream, peer)| {
            counters.tcp_accepted.increment();
            let permit = answerer
                .connections
                .admit(peer.ip())
                .inspect_err(|_| counters.tcp_refused.increment())
                .ok()?;
            Some(serve_connection(stream, peer, answerer.clone(), permit, shutdown.clone()))
        })
        .await;
    drop(listener);
    connections.drain(Duration::MAX).await;
}

async fn serve_connection(
    mut stream: TcpStream,
    peer: SocketAddr,
    answerer: Arc<Answerer>,
    _permit: ConnectionPermit,
    shutdown: CancellationToken,
) {
    let counters = &answerer.responder.counters;
    let settings: &TcpSettings = &answerer.tcp;
    let idle = Duration::from_millis(settings.idle_timeout_ms);
    // This fails only if the client is gone, which the next read reports.
    let _ = stream.set_nodelay(true);
    let mut input = BytesMut::with_capacity(READ_BYTES);
    let mut replies = Vec::new();
    let mut reply = Vec::new();
    let mut deadline = Instant::now() + idle;
    let mut is_last = false;
    loop {
        let mut is_over = false;
        while let Some(length) = whole(&input) {
            deadline = Instant::now() + idle;
            // Close the connection on anything that is not a query.
            is_over = !answerer.respond(&input[2..2 + length], peer, Transport::Tcp, &mut reply);
            if is_over {
                break;
            }
            input.advance(2 + length);
            // No reply is longer than a message may be.
            replies.extend((reply.len() as u16).to_be_bytes());
            replies.extend_from_slice(&reply);
            if replies.len() >= WRITE_BYTES && !write(&mut stream, &mut replies, &answerer).await {
                return;
            }
        }
        if !replies.is_empty() && !write(&mut stream, &mut replies, &answerer).await {
            return;
        }
        if is_over || is_last {
            return;
        }
        input.reserve(READ_BYTES);
        // Read exactly once more after shutdown, even if the client never pauses.
        is_last = shutdown.is_cancelled();
        tokio::select! {
            biased;
            read = timeout_at(deadline, stream.read_buf(&mut input)) => match read {
                Ok(Ok(1..)) => {}
                Ok(_) => return,
                Err(_) => {
                    counters.tcp_timeouts.increment();
                    return;
                }
            },
            () = shutdown.cancelled() => return,
        }
    }
}

/// The length of the first message, if all of it is there.
fn whole(input: &[u8]) -> Option<usize> {
    let (length, rest) = input.split_first_chunk()?;
    let length = usize::from(u16::from_be_bytes(*length));
    (rest.len() >= length).then_some(length)
}

/// Writes all replies; false if the connection is of no more use.
async fn write(stream: &mut TcpStream, replies: &mut Vec<u8>, answerer: &Answerer) -> bool {
    let limit = Duration::from_millis(answerer.tcp.write_timeout_ms);
    let written = timeout(limit, stream.write_all(replies)).await;
    replies.clear();
    let counters = &answerer.responder.counters;
    match written {
        Ok(Ok(())) => return true,
        Ok(Err(_)) => counters.send_errors.increment(),
        Err(_) => counters.tcp_timeouts.increment(),
    }
    false
}
