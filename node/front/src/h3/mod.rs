//! HTTP/3 as a server (RFC 9114), on the streams of `quinn`.
//!
//! The HTTP/3 layer is our own, and `starling_proto::http3` parses it. Existing libraries buffer a whole frame whatever
//! its declared length, and do not reject ambiguous requests.
//!
//! | file | what it does |
//! | --- | --- |
//! | [`endpoint`] | the UDP port: handshakes and shutdown |
//! | [`sockets`] | the sockets of that port, and which one gets a packet |
//! | [`passing`] | the datagrams of connections that another node has |
//! | [`amplification`] | the limit on what an unvalidated address is sent |
//! | [`batching`] | many packets in one system call |
//! | [`connection`] | a connection: its limits, its streams, its end |
//! | [`control`] | the client's unidirectional streams |
//! | [`request_reader`] | a request, frame by frame |
//! | [`stream`] | one request stream on `quinn` |
//! | [`outbox`] | the order in which responses enter the send window |
//! | [`tokens`] | proofs of address for clients that return |
//! | [`upload`] | the receive windows |

mod amplification;
mod batching;
mod connection;
mod control;
mod endpoint;
mod outbox;
mod passing;
mod request_reader;
pub(crate) mod sockets;
mod stream;
mod tokens;
mod upload;

use std::{future::poll_fn, sync::Arc, task::Poll};

use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use quinn::VarInt;
use starling_proto::http3::Code;

pub(super) use self::endpoint::{ListenError, Listener, QuicAcceptor};
use self::{outbox::Outbox, upload::Uploads};
use super::client::Client;

/// Ready once the handshake is over, whatever came of it.
type Handshake = Shared<BoxFuture<'static, bool>>;

/// A connection, as its streams see it.
struct Link {
    quic: quinn::Connection,
    client: Arc<Client>,
    handshake: Handshake,
    outbox: Mutex<Outbox>,
    uploads: Mutex<Uploads>,
}

impl Link {
    fn new(quic: quinn::Connection, client: Arc<Client>, handshake: Handshake) -> Self {
        let uploads = Mutex::new(Uploads::new(&client.shared.window_budget));
        let outbox = Mutex::new(Outbox::new(quic.clone(), Arc::clone(&client)));
        Self { quic, client, handshake, outbox, uploads }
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

    /// Writes the responses that have to wait, until it is cancelled.
    async fn write_responses(self: Arc<Self>) {
        poll_fn(|cx| {
            self.outbox.lock().write_queue(cx);
            Poll::Pending
        })
        .await
    }
}

fn number(code: Code) -> VarInt {
    VarInt::from_u32(code as u32)
}
