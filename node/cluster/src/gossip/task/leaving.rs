//! Graceful departure: announce it, and allow time for delivery.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::timeout;

use super::{super::probes::DialReason, Task};

/// Time for the departure message to reach the neighbours.
const GOOD_BYE: Duration = Duration::from_millis(150);

/// It is counted in this many parts, so that a pause of the process costs only one.
const PARTS: u32 = 10;

/// Time for the connections to close.
const CLOSING: Duration = Duration::from_millis(150);

impl Task {
    /// Announces the departure and closes all connections.
    pub(super) async fn leave(mut self) {
        self.good_bye();
        self.greet_with_good_bye();
        // Inbound events no longer matter. The swarm does not report when a message has been sent.
        for _ in 0..PARTS {
            let _ = timeout(GOOD_BYE / PARTS, self.until_flushed()).await;
        }
        for node in self.overlay.connected() {
            self.overlay.disconnect(node);
        }
        let _ = timeout(CLOSING, self.until_nobody_is_connected()).await;
    }

    /// Also announces the departure by greeting, since a node that just joined may have no swarm peers yet.
    fn greet_with_good_bye(&mut self) {
        self.publish_hello();
        let neighbours = self.members.greet_candidates(&BTreeSet::new(), 0);
        for (node, address) in neighbours {
            if !self.probes.greet(DialReason::Peer(node), address) {
                return;
            }
        }
    }

    async fn until_flushed(&mut self) {
        loop {
            tokio::select! {
                _ = self.overlay.next() => {}
                _ = self.probes.next() => {}
            }
        }
    }

    async fn until_nobody_is_connected(&mut self) {
        while self.overlay.connections() > 0 {
            self.overlay.next().await;
        }
    }
}
