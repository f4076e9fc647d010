//! Keeps spare TCP connections to other PoPs open, so that a miss waits for no handshake.
//!
//! The peers of recent fetches come first, and then the nearest shields. A ping keeps a spare connection open at the
//! peer and at firewalls on the way.

use std::{
    cmp::Reverse,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use starling_base::{clock, listen::log_panic, tasks::Tasks as _};
use starling_proto::{
    members::{Addresses, Status, View},
    wire,
};
use tokio::{task::JoinSet, time::timeout};

use super::{
    Inner,
    error::AskErrorKind,
    fallback::TcpState,
    frame::{Expect, Frame, Kind},
    peers::PeerEntry,
    pool::Idle,
};

const PLAN_EVERY: Duration = Duration::from_secs(1);
/// Spare connections to a peer in use: enough for the files of a cold page.
pub(super) const SPARES_IN_USE: usize = 32;
/// Spare connections to any other shield of a small mesh: enough for the blocks of one download.
pub(super) const SPARES: usize = 8;
/// One is ready while the other is pinged.
const SPARES_MIN: usize = 2;
/// Spare connections to all peers.
const SPARES_MAX: usize = 256;
/// A peer is in use for this long after a fetch.
const IN_USE_FOR: Duration = Duration::from_secs(600);

struct Target {
    peer: Arc<PeerEntry>,
    addresses: Addresses,
    spares: usize,
}

impl Inner {
    pub(super) async fn keep_warm(self: &Arc<Self>) {
        let (mut ticks, mut targets, mut tasks) = (clock::ticks(PLAN_EVERY), Vec::new(), JoinSet::new());
        loop {
            tokio::select! {
                Some(ended) = tasks.join_next() => log_panic(ended),
                () = self.spare_taken.notified() => {}
                _ = ticks.tick() => {
                    let Some(view) = self.view.get().map(|view| view.borrow().clone()) else { continue };
                    targets = self.targets(&view);
                    for Target { peer, spares, .. } in &targets {
                        if let Some(idle) = peer.pool.take_quiet(*spares, self.settings.idle_timeout / 3) {
                            peer.warming.fetch_add(1, Relaxed);
                            tasks.start(self.clone().ping_spare(peer.clone(), idle));
                        }
                    }
                }
            }
            for target in &targets {
                for _ in 0..target.missing() {
                    target.peer.warming.fetch_add(1, Relaxed);
                    tasks.start(self.clone().open_spare(target.peer.clone(), target.addresses));
                }
            }
        }
    }

    fn targets(&self, view: &View) -> Vec<Target> {
        let here = &self.auth.identity.ticket.claim;
        let mut wanted = Vec::new();
        for (id, member) in &view.members {
            let (there, peer) = (&member.profile.ticket.claim, self.peers.get(*id));
            if member.status != Status::Alive {
                // Its failures say nothing about TCP.
                peer.inspect(|peer| *peer.tcp.lock() = TcpState::Unknown);
                continue;
            }
            let fetched = peer.and_then(|peer| *peer.fetched.lock()).filter(|at| at.elapsed() < IN_USE_FOR);
            if !here.shares_pop(there) && (fetched.is_some() || there.may_shield) {
                let distance = (there.region != here.region, member.rtt_us.unwrap_or(u32::MAX));
                wanted.push((Reverse(fetched), distance, *id));
            }
        }
        wanted.sort_unstable();
        let in_use = wanted.partition_point(|(Reverse(fetched), ..)| fetched.is_some());
        let spares = spares(in_use, wanted.len(), self.fair_share().min(self.settings.requests_max));
        let target = |((_, _, id), spares)| Target {
            peer: self.peers.of(id),
            addresses: view.members[&id].profile.addresses,
            spares,
        };
        wanted.into_iter().zip(spares).map(target).collect()
    }

    async fn open_spare(self: Arc<Self>, peer: Arc<PeerEntry>, addresses: Addresses) {
        let within = self.settings.connect_timeout;
        let opened = timeout(within + self.settings.ack_timeout, async {
            let mut framed = self.open_tcp(&peer, addresses.mesh, None).await?;
            framed.belongs_to(&peer);
            framed.flush(within).await?;
            self.read_hello(&mut framed, peer.id, addresses.mesh).await.map(|()| framed)
        });
        match opened.await.unwrap_or(Err(AskErrorKind::Silent)) {
            Ok(framed) => {
                peer.tcp.lock().set(TcpState::Working);
                peer.pool.insert(Idle::unused(framed, addresses.mesh));
            }
            Err(kind) => {
                tracing::debug!(node = %peer.id, %kind, "TCP does not reach a peer, so fetches take QUIC");
                peer.tcp.lock().fail(&kind);
                let fallback = peer.tcp.lock().fallback();
                if let Some(of) = fallback {
                    // This keeps the fallback warm instead.
                    drop(self.quic_stream(&peer, addresses.link_quic, of).await);
                }
            }
        }
        peer.warming.fetch_sub(1, Relaxed);
    }

    async fn ping_spare(self: Arc<Self>, peer: Arc<PeerEntry>, mut idle: Idle) {
        let (within, framed) = (self.settings.silence_timeout, &mut idle.framed);
        framed.belongs_to(&peer);
        framed.put(Kind::Call, &wire::Call::Ping).expect("it is short");
        let reply = timeout(within, async {
            framed.flush(within).await?;
            framed.next(Expect::Answer).await
        });
        match reply.await {
            Ok(Ok(Some(Frame::Reply(_)))) => peer.pool.insert(idle),
            _ => peer.doubt_tcp(),
        }
        peer.warming.fetch_sub(1, Relaxed);
    }
}

impl Target {
    /// The connections to open now. One is enough to find out whether TCP works.
    fn missing(&self) -> usize {
        let (state, warming) = (*self.peer.tcp.lock(), self.peer.warming.load(Relaxed));
        match state {
            TcpState::Working => self.spares.saturating_sub(self.peer.pool.len() + warming),
            TcpState::Failed { retry_at: until, .. } | TcpState::Stalled { until }
                if Instant::now() < until =>
            {
                0
            }
            _ => usize::from(warming == 0),
        }
    }
}

/// The spare connections for each of `all` peers, of which the first are `in_use`. Those stay targets even without a
/// spare, so that TCP is retried.
fn spares(in_use: usize, all: usize, each_max: usize) -> impl Iterator<Item = usize> {
    let mut left = SPARES_MAX;
    (0..all).map_while(move |nth| {
        let even = if nth < in_use { SPARES_MAX / in_use } else { (2 * SPARES / all).min(SPARES) };
        let spares = even.clamp(SPARES_MIN, SPARES_IN_USE).min(each_max).min(left);
        left -= spares;
        (spares > 0 || nth < in_use).then_some(spares)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spares_go_to_peers_in_use_first_and_are_bounded() {
        assert!(spares(0, 2, 100).eq([8, 8]));
        assert!(spares(2, 7, 100).eq([32, 32, 2, 2, 2, 2, 2]));
        assert!(spares(1, 5_000, 0).eq([0]));
        for in_use in [0, 10, 100, 1_000] {
            assert_eq!(spares(in_use, 1_000, 100).sum::<usize>(), SPARES_MAX);
        }
    }
}
