//! Keeps spare TCP connections to other PoPs open, so that a miss waits for no handshake.
//!
//! | peer | spare connections |
//! | --- | --- |
//! | one that this node has fetched from lately | as many as those fetches needed at once |
//! | a shield of this node's region | enough for a first download; in a large mesh only while this node fetches from other PoPs |
//! | any other | none |
//!
//! A ping keeps a spare connection open at the peer and at firewalls on the way. After a failure, spares are opened one at a time,
//! and each success allows one more at once. A peer that is short of CPU thus gets fewer handshakes, not more. A node that
//! is short of CPU itself opens them within its [budget](super::budget).

use std::{
    cmp::Reverse,
    collections::BTreeMap,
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
/// The most spare connections to a peer in use: enough for the files of a cold page.
pub(super) const SPARES_IN_USE: usize = 32;
/// Spare connections to each of one or two shields: enough for the blocks of one download. More shields share twice as many.
pub(super) const SPARES: usize = 8;
/// One is ready while the other is pinged.
const SPARES_MIN: usize = 2;
/// Spare connections to all peers.
const SPARES_MAX: usize = 256;
/// A peer is in use for this long after a fetch.
const IN_USE_FOR: Duration = Duration::from_secs(600);

/// The recent fetches from a peer in another PoP.
#[derive(Clone, Copy, Debug)]
pub(super) struct Demand {
    latest: Instant,
    /// The most fetches that were under way at once, and when.
    peak: usize,
    peak_at: Instant,
}

impl Demand {
    /// The demand after a fetch has begun, with which so many are under way.
    pub(super) fn after_fetch(before: Option<Self>, under_way: usize, now: Instant) -> Self {
        match before {
            Some(before) if under_way < before.peak && now < before.peak_at + IN_USE_FOR => {
                Self { latest: now, ..before }
            }
            _ => Self { latest: now, peak: under_way, peak_at: now },
        }
    }
}

/// Why a peer gets spare connections.
#[derive(Clone, Copy)]
struct Reason {
    demand: Option<Demand>,
    is_shield: bool,
}

pub(super) struct Target {
    peer: Arc<PeerEntry>,
    addresses: Addresses,
    pub(super) spares: usize,
}

impl Inner {
    pub(super) async fn keep_warm(self: &Arc<Self>) {
        let (mut ticks, mut targets, mut tasks) = (clock::ticks(PLAN_EVERY), Vec::new(), JoinSet::new());
        loop {
            tokio::select! {
                Some(ended) = tasks.join_next() => log_panic(ended),
                () = self.spare_taken.notified() => {}
                _ = ticks.tick() => {
                    let Some(view) = self.policy.current_view() else { continue };
                    targets = self.targets(&view);
                    for Target { peer, spares, .. } in &targets {
                        if let Some(idle) = peer.pool.take_quiet(*spares, self.settings.idle_timeout / 3) {
                            peer.warming.fetch_add(1, Relaxed);
                            tasks.start(self.clone().ping_spare(peer.clone(), idle));
                        }
                    }
                }
            }
            for target in targets.iter().filter(|_| self.policy.budget.has_spare()) {
                for _ in 0..target.missing() {
                    target.peer.warming.fetch_add(1, Relaxed);
                    tasks.start(self.clone().open_spare(target.peer.clone(), target.addresses));
                }
            }
        }
    }

    pub(super) fn targets(&self, view: &View) -> Vec<Target> {
        let here = &self.auth.identity.ticket.claim;
        let shields = self.shields.lock().clone();
        let mut peers = BTreeMap::from_iter(shields.iter().map(|id| (*id, None)));
        peers.extend(self.peers.all().into_iter().map(|peer| (peer.id, Some(peer))));

        let mut wanted = Vec::new();
        for (id, peer) in peers {
            let Some(member) = view.members.get(&id) else { continue };
            if member.status != Status::Alive {
                if let Some(peer) = peer {
                    // Its failures say nothing about TCP.
                    *peer.tcp.lock() = TcpState::Unknown;
                }
                continue;
            }
            let demand = peer.and_then(|peer| *peer.demand.lock());
            let demand = demand.filter(|demand| demand.latest.elapsed() < IN_USE_FOR);
            let is_shield = shields.contains(&id);
            if !here.shares_pop(&member.profile.ticket.claim) && (demand.is_some() || is_shield) {
                wanted.push((Reason { demand, is_shield }, self.peers.of(id), member.profile.addresses));
            }
        }
        wanted.sort_by_key(|(reason, ..)| Reverse(reason.demand.map(|demand| demand.latest)));

        if view.is_large() && wanted.iter().all(|(reason, ..)| reason.demand.is_none()) {
            return Vec::new();
        }

        let reasons = Vec::from_iter(wanted.iter().map(|(reason, ..)| *reason));
        let spares = spares(&reasons, self.fair_share().min(self.settings.requests_max));
        wanted
            .into_iter()
            .zip(spares)
            .map(|((_, peer, addresses), spares)| Target { peer, addresses, spares })
            .collect()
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
                peer.spares_opened.fetch_add(1, Relaxed);
            }
            Err(kind) => {
                tracing::debug!(node = %peer.id, %kind, "TCP does not reach a peer, so fetches take QUIC");
                peer.tcp.lock().fail(&kind);
                peer.spares_opened.store(0, Relaxed);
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
            TcpState::Working => {
                let at_once_max = 1 + self.peer.spares_opened.load(Relaxed);
                self.spares.saturating_sub(self.peer.pool.len()).min(at_once_max).saturating_sub(warming)
            }
            TcpState::Failed { retry_at: until, .. } | TcpState::Stalled { until }
                if Instant::now() < until =>
            {
                0
            }
            _ => usize::from(warming == 0),
        }
    }
}

/// The spare connections for each peer, within all limits. A peer stays a target even without a spare, so that TCP is retried.
fn spares(reasons: &[Reason], each_max: usize) -> Vec<usize> {
    let in_use = reasons.iter().filter(|reason| reason.demand.is_some()).count();
    let shields = reasons.iter().filter(|reason| reason.is_shield).count();
    let mut left = SPARES_MAX;
    let of_peer = |reason: &Reason| {
        let for_demand = reason.demand.map_or(0, |demand| demand.peak.min(SPARES_MAX / in_use));
        let for_shield = if reason.is_shield { (2 * SPARES / shields).min(SPARES) } else { 0 };
        let spares = for_demand.max(for_shield).clamp(SPARES_MIN, SPARES_IN_USE).min(each_max).min(left);
        left -= spares;
        spares
    };
    reasons.iter().map(of_peer).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHIELD: Reason = Reason { demand: None, is_shield: true };

    fn in_use(peak: usize) -> Reason {
        Reason { demand: Some(Demand::after_fetch(None, peak, Instant::now())), is_shield: false }
    }

    #[test]
    fn spares_follow_the_fetches_at_once_and_are_bounded() {
        assert_eq!(spares(&[SHIELD; 2], 100), [8, 8]);
        assert_eq!(spares(&[SHIELD; 5], 100), [3; 5]);
        assert_eq!(spares(&[in_use(1), in_use(12), in_use(500), SHIELD], 100), [2, 12, 32, 8]);
        assert_eq!(spares(&[in_use(12)], 0), [0]);
        for peers in [8, 128, 1_000] {
            assert_eq!(spares(&vec![in_use(500); peers], 100).iter().sum::<usize>(), SPARES_MAX);
        }
    }

    #[test]
    fn a_burst_is_remembered_for_ten_minutes() {
        let began = Instant::now();
        let burst = Demand::after_fetch(None, 20, began);
        let soon = Demand::after_fetch(Some(burst), 1, began + IN_USE_FOR / 2);
        let later = Demand::after_fetch(Some(soon), 3, began + IN_USE_FOR);
        assert_eq!((soon.peak, later.peak), (20, 3));
    }
}
