//! Removes a member that will not return.
//!
//! A silent voter keeps its place, because a smaller group survives fewer failures. The operator can declare its
//! machine permanently lost.

use std::{sync::Arc, time::Duration};

use starling_base::channels::seen;
use starling_proto::{NodeId, group::Note, members::Status};
use tokio::time::{Instant, timeout};

use super::{
    GroupStatus,
    member::{Member, Running},
    wire::{Request, Response, ask},
};

/// The request is repeated at this interval, because the leader may change.
const AGAIN: Duration = Duration::from_secs(2);

impl Member {
    /// Asks the leader to remove a member, and waits for the removal.
    pub async fn release(self: &Arc<Self>, node: NodeId, limit: Duration) -> Result<(), String> {
        let deadline = Instant::now() + limit;
        let is_out = |status: &GroupStatus| {
            !status.voters.contains(&node) && !status.learners.contains(&node) && !status.voters.is_empty()
        };
        let mut status = self.status.subscribe();
        let mut why = "the group did not change in time".to_owned();
        loop {
            if is_out(&status.borrow_and_update()) {
                return Ok(());
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(why);
            }
            if let Err(refusal) = self.request_release(node, left.min(AGAIN)).await {
                why = refusal;
            }
            let _ = timeout(left.min(AGAIN), seen(&mut status, is_out)).await;
        }
    }

    async fn request_release(&self, node: NodeId, limit: Duration) -> Result<(), String> {
        let running = self.running().ok_or("the region's log is not open at this node")?;
        if running.leads() {
            return self.mark_released(&running, node);
        }
        let leader = running.metrics().current_leader.filter(|leader| *leader != self.settings.me);
        let leader = leader.ok_or("the region has no leader")?;
        let group_id = running.group_id().ok_or("the region has no group")?;
        match ask(&*self.wire, leader, &Request::Release(group_id, node), limit).await {
            Ok(Response::Yes) => Ok(()),
            Ok(Response::No(why)) => Err(format!("the leader refuses: {why}")),
            Ok(_) => Err("the leader does not support the removal of members".to_owned()),
            Err(lost) => Err(format!("the leader does not answer: {lost}")),
        }
    }

    /// On the leader, marks an absent member for removal.
    pub(super) fn mark_released(&self, running: &Running, node: NodeId) -> Result<(), String> {
        let status = self.view.borrow().members.get(&node).map(|member| member.status);
        match status {
            _ if !running.leads() => Err("this node does not lead the group".to_owned()),
            Some(Status::Alive | Status::Suspect) => Err("the node is there".to_owned()),
            _ => {
                self.note(Note::Released(node));
                Ok(())
            }
        }
    }
}
