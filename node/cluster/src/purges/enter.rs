//! A starting node enters the receipts before it trusts its cache and its tokens (guarantee P19).
//!
//! Gossip takes seconds to tell the mesh that a node is back, and until then receipts omit it. So the node asks the voters of every
//! region, among whom is each leader and its successor. A voter replies once it takes the node for alive, and names the entries that
//! it has applied. Its receipts for later entries wait for the node, and the node waits until it has the earlier ones.
//!
//! A voter that does not reply holds the node back only while it seems alive, and its region's leader has not replied either.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use starling_base::channels::seen;
use starling_link::{
    Peer,
    rpc::{self, CallError},
};
use starling_proto::{
    NodeId,
    members::View,
    pace::Timer,
    purge::Versions,
    roster::{Lagging, Roster},
    wire::{Entered, Refusal, Reply},
};
use tokio::time::{sleep, timeout};

use super::{Replication, converge::has_passed, replicate::Replicator};

/// A voter waits this long for gossip to show it the node, which then asks again.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause before a voter that has failed is asked again.
const AGAIN_AFTER: Duration = Duration::from_millis(250);

/// What the voters have replied to a starting node.
#[derive(Default)]
pub(super) struct Entering(BTreeMap<NodeId, Voter>);

#[derive(Debug)]
enum Voter {
    Asked,
    Failed,
    AskedAgain,
    Replied(Entered),
}

/// A request that is due.
#[derive(Debug, PartialEq)]
pub(super) struct Request {
    pub voter: NodeId,
    pause: Duration,
}

impl Entering {
    /// The requests to send now. Each must end in [`Self::record`].
    pub fn due(&mut self, roster: &Roster, view: &View) -> Vec<Request> {
        let mut due = Vec::new();
        for voter in voters_by_region(roster, view).flatten() {
            let (state, pause) = match self.0.get(&voter) {
                None if view.members.contains_key(&voter) => (Voter::Asked, Duration::ZERO),
                Some(Voter::Failed) if seems_alive(view, &voter) => (Voter::AskedAgain, AGAIN_AFTER),
                _ => continue,
            };
            self.0.insert(voter, state);
            due.push(Request { voter, pause });
        }
        due
    }

    pub fn record(&mut self, voter: NodeId, reply: Option<Entered>) {
        self.0.insert(voter, reply.map_or(Voter::Failed, Voter::Replied));
    }

    /// Whether every region waits for this node, which has `applied` all that receipts may have omitted it for.
    pub fn is_complete(&self, roster: &Roster, view: &View, applied: &Versions) -> bool {
        voters_by_region(roster, view).all(|voters| {
            let leads = |voter| matches!(self.0.get(voter), Some(Voter::Replied(reply)) if reply.is_leader);
            let has_leader = voters.iter().any(leads);
            voters.iter().all(|voter| match self.0.get(voter) {
                Some(Voter::Replied(reply)) => has_passed(applied, &reply.versions),
                // The view of a starting node may still lack a live voter.
                None | Some(Voter::Asked) => has_leader && !seems_alive(view, voter),
                Some(Voter::Failed | Voter::AskedAgain) => has_leader || !seems_alive(view, voter),
            })
        })
    }
}

/// The other voters of each region that can still commit, without those that have stopped or were removed.
fn voters_by_region<'a>(roster: &'a Roster, view: &'a View) -> impl Iterator<Item = Vec<NodeId>> {
    let may_run = |voter: &NodeId| {
        let is_expected = roster.nodes.get(voter).is_some_and(|node| !node.has_left);
        *voter != view.me && (is_expected || seems_alive(view, voter))
    };
    let open = roster.voters.iter().filter(|(region, _)| !roster.retired.contains(region));
    open.map(move |(_, voters)| voters.iter().copied().filter(may_run).collect())
}

fn seems_alive(view: &View, node: &NodeId) -> bool {
    view.members.get(node).is_some_and(|member| member.status.is_in_ring())
}

impl Replicator {
    /// Asks a voter to wait for this node. It is `None` if the voter does not reply.
    pub(super) async fn enter_at(&self, Request { voter, pause }: Request) -> Option<Entered> {
        let parts = &self.0.parts;
        if !pause.is_zero() {
            sleep(pause).await;
        }
        loop {
            let view = Arc::clone(&parts.view.borrow());
            let peer = Peer::of(&view, voter)?;
            let incarnation = view.members.get(&view.me)?.profile.incarnation;
            match rpc::call(&*parts.link, peer, rpc::Enter { incarnation }, self.timeout(Timer::Call, voter))
                .await
            {
                Ok(Some(entered)) => {
                    for (region, at) in entered.versions.iter() {
                        self.report_position(voter, region, Some(at));
                    }
                    return Some(entered);
                }
                // A voter that is reached, but does not count the node, makes receipts without it.
                Ok(None) if !self.has_entered() => {}
                Ok(None) => return None,
                // Such a voter learns of the node from a greeting, and cannot confirm that.
                Err(CallError::EarlierRelease) => {
                    parts.link.greet(view.members[&voter].profile.addresses.mesh, Some(voter)).await.ok()?;
                    self.anti_entropy(voter).await?;
                    return Some(Entered { versions: Versions::default(), is_leader: false });
                }
                Err(error) => {
                    tracing::debug!(%error, node = %voter, "a voter has not confirmed that it waits for this node");
                    return None;
                }
            }
        }
    }
}

impl Replication {
    /// Answers [`rpc::Enter`].
    pub(crate) async fn answer_enter(&self, from: NodeId, incarnation: u64) -> Reply {
        // The view of a node that has left no longer changes.
        if self.trust.has_left() {
            return Reply::Refused(Refusal::Draining);
        }
        // With a higher incarnation in the view, the sender's next messages would be ignored until it has overtaken that.
        let counts_it = |view: &Arc<View>| {
            let member = view.members.get(&from);
            member
                .is_some_and(|member| member.status.is_in_ring() && member.profile.incarnation == incarnation)
        };
        let Ok(Ok(view)) = timeout(NOTICE_TIMEOUT, seen(&mut self.view.clone(), counts_it)).await else {
            return Reply::Entered(None);
        };
        // Receipts omit a node whose former run was recorded as lagging, until the leader sees it level and takes that back.
        let is_recorded = Lagging::of(&self.logs().catalog().borrow()).behind.contains_key(&from);
        if is_recorded || self.acks.is_lagging(&from) {
            sleep(AGAIN_AFTER).await;
            return Reply::Entered(None);
        }
        let is_leader = self.group.status().borrow().leader == Some(view.me);
        Reply::Entered(Some(Entered { versions: Versions::clone(&self.logs().stamp()), is_leader }))
    }
}

#[cfg(test)]
mod tests {
    use starling_proto::{
        members::Status,
        purge::{Region, Version},
    };

    use super::*;
    use crate::purges::tests::{node, view};

    fn at(index: u64) -> Versions {
        let mut versions = Versions::default();
        versions.raise(&Region::new("us"), Version { epoch: 1, index });
        versions
    }

    #[test]
    fn a_node_enters_once_the_leader_and_the_live_voters_have_had_their_say() {
        let view = view(&[(1, Status::Alive), (2, Status::Alive), (3, Status::Suspect), (4, Status::Dead)]);
        let voters = [(Region::new("us"), vec![node(2), node(3), node(4)])].into();
        let roster = Roster { voters, ..Roster::default() };
        let mut entering = Entering::default();
        let asked = |entering: &mut Entering| {
            Vec::from_iter(entering.due(&roster, &view).into_iter().map(|request| request.voter))
        };
        assert_eq!(asked(&mut entering), [node(2), node(3)]);
        assert_eq!(asked(&mut entering), []);

        entering.record(node(2), None);
        entering.record(node(3), None);
        assert!(!entering.is_complete(&roster, &view, &at(7)), "one of them may lead");
        assert_eq!(asked(&mut entering), [node(2), node(3)]);

        entering.record(node(2), Some(Entered { versions: at(7), is_leader: true }));
        assert!(
            !entering.is_complete(&roster, &view, &at(6)),
            "its receipt for 7 may have omitted this node"
        );
        assert!(entering.is_complete(&roster, &view, &at(7)));
    }
}
