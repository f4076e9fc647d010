//! Who may campaign and lead. These checks only hold openraft's elections back, so they cannot affect its safety.
//!
//! Raft itself needs only the leader's outgoing connections, but proposals and leases need incoming ones. So a node that
//! its peers cannot call leaves the leadership to them.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::{FutureExt, future::join_all};
use openraft::Instant as _;
use starling_proto::{
    NodeId,
    members::Status,
    wire::{Call, Reply},
};
use tokio::time::{Instant, sleep};

use super::{
    member::{Member, Running},
    types::{LeaderId, Metrics},
    wire::{Request, Response, Standing, ask},
};

/// The pause between two checks whether peers can call this node.
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// It includes the peer's ping.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// The peers that one check asks.
const ASKED_MAX: usize = 3;

impl Running {
    pub fn note_leader(&self, leader: LeaderId) {
        self.latest_leader.send_if_modified(|latest| {
            let is_later = Some(leader) > *latest;
            *latest = Some(leader).max(*latest);
            is_later
        });
    }

    /// The leader of a later term than these metrics show. Raft renews them only after it has worked off its queue, so on a slow
    /// disk a deposed leader would go on taking proposals, and let them time out.
    pub fn later_leader(&self, metrics: &Metrics) -> Option<LeaderId> {
        self.latest_leader.borrow().filter(|leader| leader.term > metrics.current_term)
    }

    /// Whether this node has heard a leader within this time, or a majority as the leader.
    pub fn is_led(&self, within: Duration) -> bool {
        let leads = self.leads();
        self.with_metrics(|metrics| {
            let heard = if leads { metrics.last_quorum_acked } else { metrics.last_leader_contact };
            heard.is_some_and(|heard| heard.elapsed() < within)
                || (leads && metrics.membership_config.membership().voter_ids().eq([metrics.id]))
        })
    }
}

impl Member {
    /// The other node that leads. Raft would name the last one for as long as no other reaches this node.
    pub fn heard_leader(&self) -> Option<NodeId> {
        let running = self.running()?;
        let metrics = running.metrics();
        let leader = match running.later_leader(&metrics) {
            Some(later) => Some(later.node_id),
            None if running.is_led(self.settings.election) => metrics.current_leader,
            None => None,
        };
        leader.filter(|leader| *leader != self.settings.me && self.status_of(leader) != Status::Left)
    }

    pub fn may_campaign(&self, running: &Running) -> bool {
        !running.is_newcomer.load(Relaxed)
            && !self.yields_leadership()
            && !self.is_stalled()
            && !self.is_leaving()
    }

    /// Whether this is the only voter, and no peer has said yet how far its log had come. Its disk may be an old copy, and new
    /// entries would take the positions of the lost ones, and hide the loss.
    pub fn is_unchecked_only_voter(&self) -> bool {
        let me = self.settings.me;
        let has_peers = self.settings.has_peers || self.roster.borrow().nodes.keys().any(|node| *node != me);
        has_peers && self.voters() == [me] && self.view.borrow().reachable().next().is_none()
    }

    /// Whether it would help the leader to pass its leadership to this node.
    pub fn may_succeed(&self, running: &Running) -> bool {
        self.may_campaign(running) && !self.is_stopping.load(Relaxed)
    }

    /// `None` if the node does not answer. An earlier release has no objections.
    pub async fn standing(&self, node: NodeId) -> Option<Standing> {
        match ask(&*self.wire, node, &Request::Standing, self.settings.election / 2).await.ok()? {
            Response::Standing(standing) => Some(standing),
            _ => Some(Standing::default()),
        }
    }

    pub fn standing_here(&self, running: &Running) -> Standing {
        // This time is shorter than the requester's, since a dead leader's last messages arrive at different times.
        Standing {
            is_led: running.is_led(self.settings.election / 3),
            is_stopping: self.is_stopping.load(Relaxed),
        }
    }

    /// Whether peers cannot call this node, and enough voters are alive to elect another.
    pub fn yields_leadership(&self) -> bool {
        let is_unreached = !self.unreached_by.lock().is_empty();
        is_unreached
            && self.most_voters(|voter| *voter != self.settings.me && self.status_of(voter) == Status::Alive)
    }

    pub fn most_voters(&self, holds: impl Fn(&NodeId) -> bool) -> bool {
        let voters = self.voters();
        2 * voters.iter().filter(|voter| holds(voter)).count() > voters.len()
    }

    /// Keeps `unreached_by` current. One failed check proves nothing, since a peer may not know this node yet.
    pub async fn check_reach(self: Arc<Self>) {
        let mut has_failed = false;
        let mut pause = CHECK_EVERY;
        loop {
            sleep(pause).await;
            let began = Instant::now();
            let peers = self.peers_that_cannot_call().await;
            // A starved node answers pings late. In a large mesh, the handshakes of a successor would starve that one too.
            if !peers.is_empty() && self.wire.is_starved_in_large_mesh() {
                (has_failed, pause) = (false, CHECK_EVERY);
                continue;
            }
            let is_repeated = std::mem::replace(&mut has_failed, !peers.is_empty());
            // A check that fails waits for timeouts, and until the second one has ended no proposal reaches this leader.
            pause = if has_failed { CHECK_EVERY.saturating_sub(began.elapsed()) } else { CHECK_EVERY };
            *self.unreached_by.lock() = if is_repeated { peers } else { Vec::new() };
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
            self.wire
                .call(peer, Call::PingFor(self.settings.me), CHECK_TIMEOUT)
                .map(move |reply| (peer, reply))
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
