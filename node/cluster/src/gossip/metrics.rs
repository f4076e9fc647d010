//! Metrics of gossip and membership.

use starling_base::metrics::{By, Collector, Scrape, counters, expose};
use starling_proto::members::Status::{Alive, Dead, Left, Suspect};

use super::Gossip;

counters! {
    pub(super) struct Counters {}

    /// Open gossip connections.
    gauge starling_gossip_connections { connections }
    /// 1 while the node gets the gossip of other PoPs through the delegates of its own PoP.
    gauge starling_gossip_following { is_following }
    /// Gossip connections refused because the node was unknown or a limit was reached.
    counter starling_gossip_connections_refused_total { connections_refused }
    /// Distinct gossip messages received (`in`) and published (`out`).
    counter starling_gossip_messages_total { messages_in(direction = "in"), messages_out(direction = "out") }
    /// Size of the distinct gossip messages received and published.
    counter starling_gossip_bytes_total { bytes_in(direction = "in"), bytes_out(direction = "out") }
    /// Gossip messages that were `invalid` or exceeded their author's `rate`.
    counter starling_gossip_messages_refused_total { invalid(reason = "invalid"), rate_limited(reason = "rate") }
    /// Times that a peer was banned for flooding.
    counter starling_gossip_peers_banned_total { peers_banned }
    /// Handshakes and probes skipped because too many were in progress.
    counter starling_gossip_probes_dropped_total { probes_dropped }
}

impl Collector for Gossip {
    fn collect(&self, out: &mut Scrape) {
        let view = self.view.borrow().clone();
        let members = [("alive", Alive), ("suspect", Suspect), ("dead", Dead), ("left", Left)]
            .map(|(name, status)| (name, view.members.count(status)));
        let expires_ms = view.members.get(&view.me).map(|me| me.profile.ticket.claim.expires_ms);
        self.counts.expose(out);
        expose! { out;
            /// Known nodes, this one included: `alive`, `suspect`, `dead` or `left`.
            gauge starling_mesh_members = By("status", members);
            /// Nodes in the hash ring of this PoP.
            gauge starling_mesh_ring_nodes = view.ring.nodes().len();
            /// Unix time at which this node's ticket expires.
            gauge starling_ticket_end_time_seconds = expires_ms.filter(|ms| *ms != u64::MAX).map(|ms| ms as f64 / 1e3);
        }
    }
}
