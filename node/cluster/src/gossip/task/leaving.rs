//! Graceful departure: announce it, and allow time for delivery.

use std::{collections::BTreeSet, time::Duration};

use futures_util::StreamExt;
use tokio::time::{Instant, timeout_at};

use super::{super::probes::DialReason, Task};

/// Time for the departure message to reach the neighbours.
const GOOD_BYE: Duration = Duration::from_millis(150);

/// Time for the whole departure, until the last connection closes.
const CLOSING: Duration = Duration::from_millis(300);

impl Task {
    /// Announces the departure and closes all connections, within [`CLOSING`].
    pub(super) async fn leave(mut self) {
        let started = Instant::now();
        self.good_bye();
        self.greet_with_good_bye();
        // Inbound events no longer matter. The swarm does not report when a message has been sent.
        let _ = timeout_at(started + GOOD_BYE, self.until_flushed()).await;
        let peers: Vec<_> = self.swarm.connected_peers().copied().collect();
        for peer in peers {
            // An error says that it is closed already.
            let _ = self.swarm.disconnect_peer_id(peer);
        }
        let _ = timeout_at(started + CLOSING, self.until_nobody_is_connected()).await;
    }

    /// Also announces the departure by greeting, since a node that just joined may have no swarm peers yet.
    fn greet_with_good_bye(&mut self) {
        self.publish_hello();
        let neighbours = self.members.greet_candidates(&BTreeSet::new(), 0, self.clock.now_ms());
        for (node, address) in neighbours {
            if !self.probes.greet(DialReason::Peer(node), address) {
                return;
            }
        }
    }

    async fn until_flushed(&mut self) {
        loop {
            tokio::select! {
                _ = self.swarm.select_next_some() => {}
                _ = self.probes.next() => {}
            }
        }
    }

    async fn until_nobody_is_connected(&mut self) {
        while self.swarm.network_info().num_peers() > 0 {
            self.swarm.select_next_some().await;
        }
    }
}
