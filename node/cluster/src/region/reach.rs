//! Checks whether peers can call this node. If they cannot, it leaves the leadership to them, and pulls entries.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt, future::join_all};
use starling_base::clock::tick_after;
use starling_proto::{
    NodeId,
    members::Status,
    pace::Timer,
    wire::{Call, Reply},
};
use tokio::time::Instant;

use super::{decide::TICK, member::Member};

/// The peers that one check asks.
const ASKED_MAX: usize = 3;

impl Member {
    /// Keeps `unreached_by` current. One failed check proves nothing, since a peer may not know this node yet.
    pub async fn check_reach(self: Arc<Self>) {
        let (mut has_failed, mut began) = (false, Instant::now());
        loop {
            // A check that fails waits for timeouts, and until the second one has ended no proposal reaches this leader.
            let spent = if has_failed { began.elapsed() } else { Duration::ZERO };
            tick_after(self.wire.pace(None).of(Timer::ReachCheck).saturating_sub(spent), TICK).await;
            began = Instant::now();
            let peers = self.peers_that_cannot_call().await;
            let is_repeated = std::mem::replace(&mut has_failed, !peers.is_empty());
            self.fitness.lock().unreached_by = if is_repeated { peers } else { Vec::new() };
        }
    }

    /// One peer that can call is enough, because the others call through it.
    async fn peers_that_cannot_call(&self) -> Vec<NodeId> {
        let (mut peers, voters) = (self.view.borrow().nearest(|_| true), self.voters());
        peers.retain(|peer| self.status_of(peer) == Status::Alive);
        if voters.contains(&self.settings.me) {
            peers.sort_by_key(|peer| !voters.contains(peer));
        }
        peers.truncate(ASKED_MAX);

        let check = |&peer: &NodeId| {
            let within = self.wire.pace(Some(peer)).of(Timer::ReachAnswer);
            self.wire.call(peer, Call::PingFor(self.settings.me), within).map(move |reply| (peer, reply))
        };
        let (first, others) = peers.split_at(peers.len().min(1));
        let mut failed = Vec::new();
        // The first peer usually can. The others are asked side by side, since each failure takes a timeout.
        for asked in [first, others] {
            for (peer, reply) in join_all(asked.iter().map(check)).await {
                match reply {
                    Ok(Reply::PongOf(_, true)) => return Vec::new(),
                    Ok(Reply::PongOf(_, false)) => failed.push(peer),
                    _ => {}
                }
            }
        }
        failed
    }
}
