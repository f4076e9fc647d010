//! The link's queues to the rest of the node.

use std::{net::SocketAddr, time::Duration};

use starling_base::metrics::Counter;
use starling_proto::{NodeId, wire};
use tokio::sync::{mpsc, oneshot};

use super::{error::AskErrorKind, server::Answering};

/// Fetches that wait to be taken by the edge.
const FETCHES_MAX: usize = 1024;
/// Calls that wait.
pub(super) const CALLS_MAX: usize = 256;
/// Greetings that wait.
const GREETINGS_MAX: usize = 64;
/// Reports that wait.
const REPORTS_MAX: usize = 1024;

/// A fetch that a peer asks of this node.
pub struct Incoming {
    pub from: NodeId,
    pub fetch: wire::Fetch,
    /// Dropping this refuses the fetch.
    pub answering: Answering,
}

/// An observation of a peer for failure detection.
#[derive(Clone, Debug)]
pub struct Report {
    pub peer: NodeId,
    /// The acknowledgement latency, or the error. A refusal proves liveness and counts as an acknowledgement.
    pub outcome: Result<Duration, AskErrorKind>,
}

/// A small request from a peer.
pub struct IncomingCall {
    pub from: NodeId,
    pub call: wire::Call,
    /// Dropping this refuses the call.
    pub reply: oneshot::Sender<wire::Reply>,
}

/// A greeting with a verified ticket.
#[derive(Clone, Debug)]
pub struct Greeting {
    /// The key of both the connection and the ticket.
    pub from: NodeId,
    /// The remote address.
    pub address: SocketAddr,
    pub hello: wire::Hello,
}

/// The bounded queues of inbound events.
pub struct Events {
    /// When this is full, peers are refused as busy.
    pub fetches: mpsc::Receiver<Incoming>,
    pub calls: mpsc::Receiver<IncomingCall>,
    /// Greetings of peers that connected.
    pub greetings: mpsc::Receiver<Greeting>,
    /// Reports are dropped when this is full.
    pub reports: mpsc::Receiver<Report>,
}

/// The senders for [`Events`]. They never wait: a full queue refuses or drops the event.
pub(super) struct EventSenders {
    pub(super) fetches: mpsc::Sender<Incoming>,
    pub(super) calls: mpsc::Sender<IncomingCall>,
    greetings: mpsc::Sender<Greeting>,
    pub(super) reports: mpsc::Sender<Report>,
    pub(super) greetings_dropped: Counter,
}

impl EventSenders {
    pub(super) fn new() -> (Self, Events) {
        let (fetches, fetches_out) = mpsc::channel(FETCHES_MAX);
        let (calls, calls_out) = mpsc::channel(CALLS_MAX);
        let (greetings, greetings_out) = mpsc::channel(GREETINGS_MAX);
        let (reports, reports_out) = mpsc::channel(REPORTS_MAX);
        let senders = Self { fetches, calls, greetings, reports, greetings_dropped: Counter::default() };
        let events =
            Events { fetches: fetches_out, calls: calls_out, greetings: greetings_out, reports: reports_out };
        (senders, events)
    }

    pub(super) fn greeted(&self, greeting: Greeting) {
        if self.greetings.try_send(greeting).is_err() {
            self.greetings_dropped.increment();
        }
    }
}
