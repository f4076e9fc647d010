//! Finds the node that commits for a bucket, and moves the bucket's home if that region cannot commit.

use std::{collections::BTreeSet, time::Duration};

use starling_proto::{NodeId, purge::Region, roster::Roster};
use tokio::time::{Instant, sleep, timeout};

use super::{Bucket, BucketError, commit::Operation, placement::Topology};

/// A home that has had no leader for this long is not just holding an election.
pub(super) const MOVE_AFTER: Duration = Duration::from_secs(4);
const ASK_TIMEOUT: Duration = Duration::from_secs(3);
/// The nodes of a region that are asked for its leader.
const ASKED_MAX: usize = 3;
/// Releases below this level of the roster do not merge what a former home wrote.
const MERGING_LEVEL: u8 = 2;

impl Bucket {
    /// The node to propose to, and the home from which it must take over first. A write that `is_late` has waited for as
    /// long as an election takes.
    pub(super) async fn committer(
        &self,
        operation: &Operation,
        is_late: bool,
    ) -> Result<(NodeId, Option<String>), BucketError> {
        let head = self.current_head().await?.filter(|head| !self.shared.is_closed(&head.home));
        let (topology, me) = (self.shared.topology(), self.me());
        if self.shared.parts.mesh.is_none() {
            return Ok((me.id, None));
        }
        let is_chosen = matches!(operation, Operation::MoveHome);
        let home = match &head {
            _ if is_chosen => &me.region,
            Some(head) => &head.home,
            None => topology.first_region(),
        };
        let may_move = || !is_chosen && topology.may_move_home() && (head.is_none() || self.all_merge());
        // A home whose voters lag gives way only to a sound region.
        let sound = self.shared.lagging().nodes().fold(topology.clone(), Topology::without);
        let has_sound_region = sound.regions().iter().any(|region| self.may_have_quorum(&sound, region));
        let usable = if has_sound_region { &sound } else { &topology };
        let is_away = !self.may_have_quorum(usable, home) && may_move();
        if !is_away && let Some(node) = self.committer_in(&topology, home, is_late).await {
            return Ok((node, None));
        }
        if is_away || (is_late && may_move()) {
            for region in topology.regions() {
                if region != home
                    && self.may_have_quorum(usable, region)
                    && let Some(node) = self.committer_in(&topology, region, false).await
                {
                    return Ok((node, head.is_some().then(|| home.to_owned())));
                }
            }
        }
        Err(BucketError::Unavailable(format!(
            "the bucket's home region {home} has no leader that can be reached, and no other region can take over"
        )))
    }

    /// Returns when this node's region cannot commit and another might, so that a commit does not wait for its deadline.
    pub(super) async fn home_fails(&self) -> BucketError {
        let (region, mut hoped) = (&self.me().region, Instant::now());
        while hoped.elapsed() < MOVE_AFTER {
            sleep(MOVE_AFTER / 8).await;
            let topology = self.shared.topology();
            let is_led = self.shared.parts.host.leader().is_some() && self.may_have_quorum(&topology, region);
            if is_led || topology.regions().len() < 2 {
                hoped = Instant::now();
            }
        }
        BucketError::Unknown(format!("region {region} lost its leader while it was committing"))
    }

    /// The leader batches all writes. Any node that knows it can commit too, which helps if the path to the leader is bad.
    async fn committer_in(&self, topology: &Topology, region: &str, is_late: bool) -> Option<NodeId> {
        let mut nodes: Vec<_> =
            topology.live.iter().enumerate().filter(|(_, node)| node.region == region).collect();
        nodes.sort_by_key(|(at, node)| (node.id != self.me().id, topology.suspects.contains(at)));
        for (_, node) in nodes.into_iter().take(ASKED_MAX) {
            if let Ok(Ok(Some(leader))) = timeout(ASK_TIMEOUT, self.leader_at(node.id)).await {
                return Some(if is_late { node.id } else { leader });
            }
        }
        None
    }

    fn may_have_quorum(&self, topology: &Topology, region: &str) -> bool {
        let live: BTreeSet<NodeId> =
            topology.live.iter().filter(|node| node.region == region).map(|node| node.id).collect();
        let (catalog, region) = (self.shared.parts.catalog.borrow(), Region::new(region));
        let voters = catalog.shields().find(|(of, ..)| **of == region);
        voters.map_or(!live.is_empty(), |(.., voters)| {
            2 * voters.0.iter().filter(|voter| live.contains(&voter.node)).count() > voters.0.len()
        })
    }

    fn all_merge(&self) -> bool {
        let roster = Roster::of(&self.shared.parts.catalog.borrow());
        roster.nodes.values().all(|node| node.rules_level >= MERGING_LEVEL)
    }
}
