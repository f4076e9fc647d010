//! Queries over TCP (RFC 7766): each with two octets of length before it, any number of them under way.
//!
//! A connection may ask for as long as it likes: closed with queries unread it would lose replies, too. It costs no more
//! than others, as it is read only when its replies are written.

use std::{
    collections::HashMap,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use bytes::{Buf, BytesMut};
use ipnet::IpNet;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{Instant, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;

use super::{Answerer, responder::Transport, settings::TcpSettings, steer::block};

/// Replies that wait to be written together, in bytes; more are written first.
const WRITE_BYTES: usize = 16 << 10;
/// Room for reading, in bytes.
const READ_BYTES: usize = 4 << 10;
/// How long accepting pauses when the system has no more files or memory for connections.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Who is connected, over all listeners.
#[derive(Default)]
pub(super) struct Guests {
    by_block: Mutex<HashMap<IpNet, usize>>,
}

/// A place among the guests; given back when dropped.
struct Seat {
    answerer: Arc<Answerer>,
    block: IpNet,
}

impl Seat {
    fn take(answerer: &Arc<Answerer>, address: IpAddr) -> Option<Self> {
        let settings = &answerer.tcp;
        let counters = &answerer.responder.counters;
        // A client is usually given a whole IPv6 /64.
        let block = block(address.to_canonical(), 64);
        let mut guests = answerer.guests.by_block.lock();
        let here = guests.get(&block).copied().unwrap_or_default();
        if counters.tcp_open.get() >= settings.connections_max as u64
            || here >= settings.connections_per_address_max
        {
            counters.tcp_refused.increment();
            return None;
        }
        guests.insert(block, here + 1);
        counters.tcp_open.increment();
        Some(Self { answerer: answerer.clone(), block })
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut guests = self.answerer.guests.by_block.lock();
        if let Some(here) = guests.get_mut(&self.block) {
            *here -= 1;
            if *here == 0 {
                guests.remove(&self.block);
            }
        }
        self.answerer.responder.counters.tcp_open.decrement();
    }
}

/// Accepts and answers until `shutdown`. Then idle connections close, and others when their replies are written,
/// which takes no longer than the write timeout.
pub(super) async fn serve(listener: TcpListener, answerer: Arc<Answerer>, shutdown: CancellationToken) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            () = shutdown.cancelled() => break,
            Some(_) = connections.join_next() => {}
            accepted = listener.accept() => match accepted {
                Ok((stream, peer)) => {
                    answerer.responder.counters.tcp_accepted.increment();
                    if let Some(seat) = Seat::take(&answerer, peer.ip()) {
                        connections.spawn(converse(stream, peer, seat, shutdown.clone()));
                    }
                }
                Err(error) => pause(&answerer, &error).await,
            },
        }
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}

async fn pause(answerer: &Answerer, error: &io::Error) {
    if matches!(error.kind(), io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset) {
        return;
    }
    answerer.responder.counters.receive_errors.increment();
    tracing::warn!(%error, "the DNS server temporarily cannot accept connections");
    tokio::time::sleep(ACCEPT_PAUSE).await;
}

async fn converse(mut stream: TcpStream, peer: SocketAddr, seat: Seat, shutdown: CancellationToken) {
    let answerer = &seat.answerer;
    let counters = &answerer.responder.counters;
    let settings: &TcpSettings = &answerer.tcp;
    let idle = Duration::from_millis(settings.idle_timeout_ms);
    // Failing means that the client is gone, which shows at once.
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
            // A client that sends what is no query is not one of DNS.
            is_over = !answerer.respond(&input[2..2 + length], peer, Transport::Tcp, &mut reply);
            if is_over {
                break;
            }
            input.advance(2 + length);
            // No reply is longer than a message may be.
            replies.extend((reply.len() as u16).to_be_bytes());
            replies.extend_from_slice(&reply);
            if replies.len() >= WRITE_BYTES && !write(&mut stream, &mut replies, &seat).await {
                return;
            }
        }
        if !replies.is_empty() && !write(&mut stream, &mut replies, &seat).await {
            return;
        }
        if is_over || is_last {
            return;
        }
        input.reserve(READ_BYTES);
        // What came before the end is read once more, even from a client that never pauses.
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
async fn write(stream: &mut TcpStream, replies: &mut Vec<u8>, seat: &Seat) -> bool {
    let limit = Duration::from_millis(seat.answerer.tcp.write_timeout_ms);
    let written = timeout(limit, stream.write_all(replies)).await;
    replies.clear();
    let counters = &seat.answerer.responder.counters;
    match written {
        Ok(Ok(())) => return true,
        Ok(Err(_)) => counters.send_errors.increment(),
        Err(_) => counters.tcp_timeouts.increment(),
    }
    false
}
