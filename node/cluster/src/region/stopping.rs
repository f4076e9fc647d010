//! A node that stops asks its leader to relieve it of its vote, and waits for that.

use std::time::Duration;

use starling_proto::{NodeId, group::Note};
use tokio::time::{sleep, timeout};

use super::{
    RESIGN_TIMEOUT,
    member::Member,
    wire::{Request, Response, ask},
};

const ASK_EVERY: Duration = Duration::from_millis(50);

impl Member {
    pub async fn resign(&self) {
        self.fitness.lock().is_stopping = true;
        let relieved = async {
            while !self.may_go().await {
                sleep(ASK_EVERY).await;
            }
        };
        if timeout(RESIGN_TIMEOUT, relieved).await.is_err() {
            tracing::warn!(region = %self.settings.region, "no other node has taken the vote of this one in time");
        }
    }

    /// Whether the group can do without this node, or waiting cannot help.
    async fn may_go(&self) -> bool {
        let Some(running) = self.running().filter(|running| running.group_id().is_some()) else {
            return true;
        };
        let (me, facts) = (self.settings.me, self.facts(&running));
        let has_quorum =
            running.is_led(self.settings.election) || facts.most_voters(|voter| facts.peers.is_alive(voter));
        if !has_quorum || facts.fitness.is_stalled || facts.peers.live().iter().all(|id| *id == me) {
            return true;
        }
        if facts.raft.leads {
            return self.note_stopping(me);
        }
        let Some(leader) = self.heard_leader() else {
            return !facts.voters().contains(&me) || facts.yields_leadership();
        };
        match ask(&*self.wire, leader, &Request::Stop, self.settings.election).await {
            Ok(Response::Yes) => true,
            // A leader of an earlier release only makes the number of voters odd again.
            Ok(Response::No(_)) => facts.voters().len() % 2 == 1,
            _ => false,
        }
    }

    /// As the leader, returns whether the node may go.
    pub fn note_stopping(&self, node: NodeId) -> bool {
        let incarnation = self.peers().incarnation(&node);
        self.note(Note::Stops { node, incarnation });
        self.decided.borrow().may_go(&node, incarnation)
    }
}
