//! Queries over UDP: one task for each socket, which answers the queries it took before it takes more.
//!
//! A reply must leave from the address that its query was sent to. On `0.0.0.0` and `[::]`, only the datagram's
//! metadata gives that address.

use std::{
    io::{self, IoSliceMut},
    sync::Arc,
    time::Duration,
};

use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use tokio::{io::Interest, net::UdpSocket, time::timeout};
use tokio_util::sync::CancellationToken;

use super::{Answerer, responder::Transport};

/// Datagrams received and answered before yielding.
const BATCH: usize = quinn_udp::BATCH_SIZE;
/// Room for one datagram, in bytes, or for several of one client that the system joined.
const DATAGRAMS_BYTES: usize = 1 << 16;
/// The pause after a receive error.
const RECEIVE_PAUSE: Duration = Duration::from_millis(100);
/// How long a reply may wait for room in the system's buffer. After this the client asks again anyway.
const SEND_TIMEOUT: Duration = Duration::from_millis(100);

/// A socket that reports each datagram's destination address.
pub(super) struct Socket {
    io: UdpSocket,
    state: UdpSocketState,
}

impl Socket {
    pub(super) fn new(io: UdpSocket) -> io::Result<Self> {
        let state = UdpSocketState::new((&io).into())?;
        Ok(Self { io, state })
    }

    /// Takes what is there; returns how many slots are filled.
    fn receive(&self, slots: &mut [IoSliceMut<'_>], metas: &mut [RecvMeta]) -> io::Result<usize> {
        self.io.try_io(Interest::READABLE, || self.state.recv((&self.io).into(), slots, metas))
    }

    async fn reply(&self, reply: &[u8], query: &RecvMeta) -> io::Result<()> {
        let transmit = Transmit {
            destination: query.addr,
            ecn: None,
            contents: reply,
            segment_size: None,
            src_ip: query.dst_ip,
        };
        let send = || self.state.try_send((&self.io).into(), &transmit);
        match self.io.try_io(Interest::WRITABLE, send) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                timeout(SEND_TIMEOUT, self.io.async_io(Interest::WRITABLE, send)).await.unwrap_or(Err(error))
            }
            sent => sent,
        }
    }
}

/// Answers until `shutdown`, and then a last batch of queries that came before.
pub(super) async fn serve(socket: Socket, answerer: Arc<Answerer>, shutdown: CancellationToken) {
    let mut room = vec![0; BATCH * DATAGRAMS_BYTES];
    let mut slots: Vec<IoSliceMut<'_>> = room.chunks_mut(DATAGRAMS_BYTES).map(IoSliceMut::new).collect();
    let mut metas = [RecvMeta::default(); BATCH];
    let mut reply = Vec::with_capacity(512);
    loop {
        tokio::select! {
            biased;
            ready = socket.io.readable() => if let Err(error) = ready {
                pause(&answerer, &error).await;
            },
            () = shutdown.cancelled() => return,
        }
        let taken = match socket.receive(&mut slots, &mut metas) {
            Ok(taken) => taken,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
            Err(error) => {
                pause(&answerer, &error).await;
                0
            }
        };
        for (slot, meta) in slots.iter().zip(&metas[..taken]) {
            for query in slot[..meta.len].chunks(meta.stride.max(1)) {
                answer(&socket, query, meta, &answerer, &mut reply).await;
            }
        }
        if shutdown.is_cancelled() {
            return;
        }
        if taken == BATCH {
            tokio::task::yield_now().await;
        }
    }
}

async fn answer(socket: &Socket, query: &[u8], meta: &RecvMeta, answerer: &Answerer, reply: &mut Vec<u8>) {
    let counters = &answerer.responder.counters;
    let peer = meta.addr;
    if peer.port() == 0 {
        // Nobody can send from port 0: a reply would only be an error.
        counters.ignored.increment();
    } else if answerer.respond(query, peer, Transport::Udp, reply)
        && let Err(error) = socket.reply(reply, meta).await
    {
        counters.send_errors.increment();
        tracing::debug!(%peer, %error, "a reply was not sent");
    }
}

/// Errors caused by a peer's port need no pause. Local errors would recur immediately.
async fn pause(answerer: &Answerer, error: &io::Error) {
    if matches!(error.kind(), io::ErrorKind::ConnectionRefused | io::ErrorKind::Interrupted) {
        return;
    }
    answerer.responder.counters.receive_errors.increment();
    tracing::warn!(%error, "the DNS server temporarily cannot receive queries");
    tokio::time::sleep(RECEIVE_PAUSE).await;
}
