//! Forms a new group at an operator's command, and checks whether the group can spare this node.

use std::time::Duration;

use futures_util::future::join_all;
use starling_base::channels::seen;
use starling_proto::group::Note;
use tokio::time::timeout;

use super::{
    GroupStatus,
    member::Member,
    wire::{Request, Response},
};

const ASK_TIMEOUT: Duration = Duration::from_secs(2);

impl Member {
    pub(super) fn abandon(&self, group_id: u64) {
        tracing::warn!(region = %self.settings.region, group_id, "an operator gives up the region's group");
        self.note(Note::Abandoned(group_id));
        self.observe_group(group_id + 1);
    }

    pub(super) async fn recover(&self, limit: Duration) -> Result<(), String> {
        if self.head(ASK_TIMEOUT, true).await.is_some() {
            return Err("its group has a quorum, so there is nothing to recover".to_owned());
        }
        let others = Vec::from_iter(self.peers().live().into_iter().filter(|id| *id != self.settings.me));
        let states: Option<Vec<_>> =
            join_all(others.iter().map(|id| self.state(*id))).await.into_iter().collect();
        let states = states.ok_or("one of its live nodes does not answer")?;
        let own = self.running().and_then(|running| running.group_id());
        let group_id = states.iter().filter_map(|state| state.group_id).chain(own).max().unwrap_or_default();
        let request = &Request::Abandon(group_id);
        for (id, response) in
            others.iter().zip(join_all(others.iter().map(|id| self.ask(*id, request))).await)
        {
            if !matches!(response, Some(Response::Yes)) {
                let name = self.view.borrow().name_of(id);
                return Err(format!("{name} does not answer, or runs an earlier release"));
            }
        }
        let before = self.status.borrow().epoch;
        self.abandon(group_id);
        let mut status = self.status.subscribe();
        let is_formed = |status: &GroupStatus| status.epoch > before && status.leader.is_some();
        let formed = timeout(limit, seen(&mut status, is_formed)).await;
        formed
            .map(drop)
            .map_err(|_| "its new group has not formed yet; `starling status` shows why".to_owned())
    }

    /// The group needs this node until all other voters have the whole log.
    pub(super) async fn need(&self) -> Option<String> {
        let (me, region) = (self.settings.me, &self.settings.region);
        if !self.peers().is_durable() && !self.voters().contains(&me) {
            return None;
        }
        let Some(head) = self.head(ASK_TIMEOUT, true).await else {
            return Some(format!("region {region} has no leader with a quorum"));
        };
        // Until the last entry of a change is committed, the new voters cannot elect a leader without the former ones.
        let is_changing = self.running().is_some_and(|running| {
            let metrics = running.metrics();
            let config = &metrics.membership_config;
            config.membership().get_joint_config().len() > 1 || *config.log_id() > metrics.last_applied
        });
        let voters = self.voters();
        // Two voters are a step in the drain of one, and neither is a majority.
        if is_changing || voters.len() == 2 {
            return Some(format!("the voters of region {region} are changing"));
        }
        if voters == [me] && self.peers().durable().len() > 1 {
            return Some(format!(
                "it is the only voter of region {region}; a drain makes a live node take over"
            ));
        }
        let others = voters.iter().filter(|voter| **voter != me);
        let states = join_all(others.map(|voter| async move { (voter, self.state(*voter).await) })).await;
        let (voter, state) =
            states.iter().find(|(_, state)| state.as_ref().is_none_or(|state| state.last < Some(head)))?;
        let name = self.status.borrow().names.get(voter).cloned();
        let name = name.unwrap_or_else(|| self.view.borrow().name_of(voter));
        Some(match state {
            Some(_) => format!("the voter {name} has not caught up"),
            None => format!("the voter {name} is absent, and no other node has taken its place yet"),
        })
    }
}
