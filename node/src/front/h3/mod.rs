//! HTTP/3 as a server (RFC 9114), on the streams of `quinn`.
//!
//! The layer between them is our own, and small: `starling_proto::http3` reads the bytes. What libraries there are hold a
//! frame until it is whole, however long it says it is, and leave to others what makes a request ambiguous.
//!
//! | file | what it does |
//! | --- | --- |
//! | [`endpoint`] | the UDP port: handshakes, and the end |
//! | [`connection`] | a connection: its limits, its streams, its end |
//! | [`control`] | what a client says of the connection |
//! | [`request_reader`] | a request, frame by frame |
//! | [`stream`] | one stream, in the words of `quinn` |

mod connection;
mod control;
mod endpoint;
mod request_reader;
mod stream;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use futures_util::future::{BoxFuture, Shared};
use quinn::VarInt;
use starling_proto::http3::Code;

pub(super) use self::endpoint::{ListenError, Listener, QuicAcceptor};
use super::client::Client;

/// What may be written to a client and not be acknowledged yet, in bytes; more as the path bears more.
const SEND_WINDOW: std::ops::RangeInclusive<u64> = (512 << 10)..=(16 << 20);

/// Ready once the handshake is over, whatever came of it.
type Handshake = Shared<BoxFuture<'static, bool>>;

/// A connection, as its streams see it.
struct Link {
    quic: quinn::Connection,
    client: Arc<Client>,
    handshake: Handshake,
    /// What the client took of all responses, in bytes: a stream that waits behind others is no slow client.
    taken: AtomicU64,
}

impl Link {
    fn new(quic: quinn::Connection, client: Arc<Client>, handshake: Handshake) -> Self {
        Self { quic, client, handshake, taken: AtomicU64::new(0) }
    }

    /// Waits until the client has shown that it is who speaks. Whether it has.
    async fn is_proven(&self) -> bool {
        self.handshake.clone().await;
        self.quic.close_reason().is_none()
    }

    /// Ends the connection for what the client did.
    fn fail(&self, code: Code) {
        if self.quic.close_reason().is_none() {
            tracing::debug!(?code, peer = %self.client.peer, "an HTTP/3 connection failed");
            self.client.shared.counters.http3_errors.increment();
            self.quic.close(number(code), b"");
        }
    }

    fn took(&self, bytes: usize) {
        self.taken.fetch_add(bytes as u64, Ordering::Relaxed);
        self.client.shared.counters.bytes_out.add(bytes as u64);
    }

    fn taken(&self) -> u64 {
        self.taken.load(Ordering::Relaxed)
    }

    /// Has so much wait for acknowledgement as the path can carry: with less it is never full, and more would only lie here.
    fn fit_send_window(&self) {
        let carried = self.quic.stats().path.cwnd;
        self.quic.set_send_window((2 * carried).clamp(*SEND_WINDOW.start(), *SEND_WINDOW.end()));
    }
}

fn number(code: Code) -> VarInt {
    VarInt::from_u32(code as u32)
}
