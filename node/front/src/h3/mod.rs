//! HTTP/3 as a server (RFC 9114), on the streams of `quinn`.
//!
//! The HTTP/3 layer is our own, and `starling_proto::http3` parses it. Existing libraries buffer a whole frame whatever
//! its declared length, and do not reject ambiguous requests.
//!
//! | file | what it does |
//! | --- | --- |
//! | [`endpoint`] | the UDP port: handshakes and shutdown |
//! | [`sockets`] | the sockets of that port, and which one gets a packet |
//! | [`connection`] | a connection: its limits, its streams, its end |
//! | [`control`] | the client's unidirectional streams |
//! | [`request_reader`] | a request, frame by frame |
//! | [`stream`] | one request stream on `quinn` |
//! | [`upload`] | the receive windows |

mod connection;
mod control;
mod endpoint;
mod request_reader;
pub(crate) mod sockets;
mod stream;
mod upload;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use quinn::VarInt;
use starling_proto::http3::Code;

pub(super) use self::endpoint::{ListenError, Listener, QuicAcceptor};
use self::upload::Uploads;
use super::client::Client;

/// Bounds on unacknowledged bytes per client. The window grows with the path's capacity.
const SEND_WINDOW: std::ops::RangeInclusive<u64> = (512 << 10)..=(16 << 20);

/// The starts of responses may exceed the send window by this much in all.
const HEADROOM_BYTES: u64 = 512 << 10;

/// Ready once the handshake is over, whatever came of it.
type Handshake = Shared<BoxFuture<'static, bool>>;

/// A connection, as its streams see it.
struct Link {
    quic: quinn::Connection,
    client: Arc<Client>,
    handshake: Handshake,
    /// Bytes accepted across all responses, so that a stream queued behind others does not count as a slow reader.
    taken: AtomicU64,
    uploads: Mutex<Uploads>,
}

impl Link {
    fn new(quic: quinn::Connection, client: Arc<Client>, handshake: Handshake) -> Self {
        let uploads = Mutex::new(Uploads::new(&client.shared.window_budget));
        Self { quic, client, handshake, taken: AtomicU64::new(0), uploads }
    }

    /// Waits for the handshake, and returns whether it succeeded.
    async fn is_proven(&self) -> bool {
        self.handshake.clone().await;
        self.quic.close_reason().is_none()
    }

    /// Closes the connection because of a client error.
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

    /// Sizes the send window to the path's capacity. Less would limit throughput, and more would waste memory.
    fn fit_send_window(&self, headroom: u64) {
        let carried = self.quic.stats().path.cwnd;
        self.quic.set_send_window((2 * carried).clamp(*SEND_WINDOW.start(), *SEND_WINDOW.end()) + headroom);
    }
}

fn number(code: Code) -> VarInt {
    VarInt::from_u32(code as u32)
}
