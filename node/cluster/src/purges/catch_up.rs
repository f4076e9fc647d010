//! Step 4: a node pulls the entries that no push has brought.

use std::collections::{BTreeSet, HashMap};

use starling_link::{Incoming, Peer};
use starling_proto::{
    NodeId,
    purge::{Region, Stamp, Versions},
    wire::{Call, Reply},
};
use tokio::{sync::mpsc, task::JoinSet, time::timeout};

use super::{
    push::last,
    replicate::{CALL_TIMEOUT, IGNORED, ROUNDS_MAX, Replicator},
};

/// The limit of fetches that wait for one peer's entries.
const WAITING_MAX: usize = 1_024;

impl Replicator {
    /// Pulls and applies the entries that this node lacks. Returns whether it caught up with the peer.
    pub async fn anti_entropy(&self, with: NodeId) -> bool {
        // The peer learns which logs this node ignores, so that it sends the others.
        let mut ignored = BTreeSet::new();
        for _ in 0..ROUNDS_MAX {
            let Some(peer) = Peer::of(&self.0.parts.view.borrow(), with) else { return false };
            let mut here = Versions::clone(&self.0.parts.store.stamp());
            ignored.iter().for_each(|region: &Region| here.set(region.clone(), IGNORED));
            let batches = match self.0.parts.link.call(peer, Call::Missing(here), CALL_TIMEOUT).await {
                Ok(Reply::Batches(batches)) => batches,
                Ok(other) => {
                    tracing::debug!(?other, node = %with, "an anti-entropy request failed");
                    return false;
                }
                Err(error) => {
                    tracing::debug!(%error, node = %with, "an anti-entropy request failed");
                    return false;
                }
            };
            if batches.is_empty() {
                return true;
            }
            let mut progressed = false;
            for batch in batches {
                let (region, at) = (batch.region.clone(), last(&batch));
                if !self.accepts(&region) {
                    // The leases must know of the region before this node can count as caught up.
                    self.0.parts.leases.require(&region);
                    progressed |= ignored.insert(region);
                    continue;
                }
                match self.0.parts.store.apply(batch).await {
                    Ok(new) => {
                        self.0.parts.counters.batches_applied.add(u64::from(new));
                        // Entries that arrived by another path meanwhile also count as progress.
                        progressed |= new || self.0.parts.store.stamp().get(&region) == Some(at);
                    }
                    Err(error) => {
                        self.0.parts.counters.batches_refused.increment();
                        tracing::debug!(%error, node = %with, %region, "a batch could not be applied");
                        self.report_position(with, &region, Some(at));
                    }
                }
            }
            if !progressed {
                return false;
            }
        }
        false
    }

    /// Calls `serve` for each fetch of a peer. If the peer has applied more than this node, the fetch first waits for
    /// one round of anti-entropy with that peer (P2). All waiting fetches of a peer share the round.
    pub async fn catch_up(self, mut fetches: mpsc::Receiver<Incoming>, serve: impl Fn(Incoming)) {
        let store = &self.0.parts.store;
        let mut pulls = JoinSet::new();
        let mut waiting: HashMap<NodeId, Vec<Incoming>> = HashMap::new();
        // The versions of both sides after a round that left this node behind. Until one changes, a retry is useless.
        let mut stuck: HashMap<NodeId, (Versions, Stamp)> = HashMap::new();
        loop {
            tokio::select! {
                Some(Ok(from)) = pulls.join_next() => {
                    let ready = waiting.remove(&from).unwrap_or_default();
                    let stamp = store.stamp();
                    match ready.last().filter(|last| !stamp.covers(&last.fetch.versions)) {
                        Some(last) => stuck.insert(from, (last.fetch.versions.clone(), stamp)),
                        None => stuck.remove(&from),
                    };
                    ready.into_iter().for_each(&serve);
                }
                incoming = fetches.recv() => {
                    let Some(incoming) = incoming else { return };
                    let (from, versions, stamp) = (incoming.from, &incoming.fetch.versions, store.stamp());
                    let is_stuck = || stuck.get(&from).is_some_and(|at| at.0 == *versions && at.1 == stamp);
                    if stamp.covers(versions) || is_stuck() {
                        serve(incoming);
                        continue;
                    }
                    let parked = waiting.entry(from).or_default();
                    if parked.is_empty() {
                        let this = self.clone();
                        pulls.spawn(async move {
                            // After a timeout, the next round brings the rest.
                            let _ = timeout(CALL_TIMEOUT, this.anti_entropy(from)).await;
                            from
                        });
                    }
                    // The link refuses a fetch that is dropped.
                    if parked.len() < WAITING_MAX {
                        parked.push(incoming);
                    }
                }
            }
        }
    }
}
