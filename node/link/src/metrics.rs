//! Metrics of the connections between nodes.

use std::sync::Arc;

use starling_base::metrics::{By, Collector, Counter, Scrape, counters, expose};
use starling_proto::members::View;
use tokio::sync::watch;

use super::{Link, error::AskErrorKind, peers::PeerEntry};

counters! {
    /// The counters of one peer. They are dropped after ten minutes without contact.
    pub(super) struct Counters {
        /// Connections that the peer has open to this node.
        pub connections_in: Counter,
        /// Requests sent on a connection that had been used before.
        pub reuses: Counter,
        pub failures: [Counter; AskErrorKind::NAMES.len()],
    }

    /// Requests sent to another node.
    counter starling_peer_requests_total { asked }
    /// Requests received from another node.
    counter starling_peer_requests_received_total { answered }
    /// Connections opened to another node.
    counter starling_peer_connects_total { connects }
    /// Bytes exchanged with another node, without TLS overhead.
    counter starling_peer_bytes_total { bytes_in(direction = "in"), bytes_out(direction = "out") }
}

counters! {
    /// The counters of the whole link.
    pub(super) struct Totals {
        pub connections_refused: Counter,
        pub cut_off: Counter,
    }

    /// Fetches of other nodes that this node rejected because it was overloaded.
    counter starling_peer_requests_rejected_total { busy }
}

/// Labels each peer with its name in the view, or with its id once the view has forgotten it.
pub struct LinkMetrics(pub Link, pub watch::Receiver<Arc<View>>);

impl Collector for LinkMetrics {
    fn collect(&self, out: &mut Scrape) {
        let Self(Link(link), view) = self;
        let view = Arc::clone(&view.borrow());
        link.totals.expose(out);
        expose! { out;
            /// Mesh connections that this node closed: the peer was not admitted (`stranger`), the limit was reached
            /// (`total`), or the peer broke the protocol, exceeded its rate or had an expired ticket (`cut-off`).
            counter starling_link_refused_total = By("reason", [
                ("stranger", &link.auth.strangers),
                ("total", &link.totals.connections_refused),
                ("cut-off", &link.totals.cut_off),
            ]);
        }
        for peer in link.peers.all() {
            let name = view.members.get(&peer.id).map(|member| member.profile.ticket.claim.name.clone());
            let (outbound, inbound) = (peer.asking.taken(), peer.answering.taken());
            let path = peer.path_stats();
            let failures = AskErrorKind::NAMES.iter().zip(&peer.counters.failures);
            let ack = peer.acks.lock().mean();
            out.with_label("peer", &name.unwrap_or_else(|| peer.id.to_string()), |out| {
                peer.counters.expose(out);
                expose! { out;
                    /// Failed requests to another node.
                    counter starling_peer_failures_total = By("kind", failures);
                    /// Fetches in progress to (`out`) and from (`in`) another node.
                    gauge starling_peer_requests_in_flight = By("direction", [("out", outbound), ("in", inbound)]);
                    /// Moving average of the time until another node acknowledges a request.
                    gauge starling_peer_ack_seconds = ack.map(|ack| ack.as_secs_f64());
                    /// Round-trip time to another node, as TCP and QUIC measure it.
                    gauge starling_peer_rtt_seconds = path.rtt.map(|rtt| rtt.as_secs_f64());
                    /// Share of the packets to another node that were lost, over about a minute.
                    gauge starling_peer_loss_ratio = path.loss;
                    /// Idle TCP connections to another node.
                    gauge starling_peer_idle_connections = peer.pool.len() + peer.control_pool.len();
                    /// 1 while fetches from a node of another PoP use QUIC because TCP fails.
                    gauge starling_peer_fallback = usize::from(path.is_fallback);
                }
            });
        }
    }
}

impl Counters {
    pub(super) fn failed(&self, kind: &AskErrorKind) {
        self.failures[kind.index()].increment();
    }
}

/// Counts a connection from a peer until it is dropped.
pub(super) struct ConnectionIn(Arc<PeerEntry>);

impl ConnectionIn {
    pub(super) fn new(peer: &Arc<PeerEntry>) -> Self {
        peer.counters.connections_in.increment();
        Self(peer.clone())
    }
}

impl Drop for ConnectionIn {
    fn drop(&mut self) {
        self.0.counters.connections_in.decrement();
    }
}
