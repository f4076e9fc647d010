//! Shows and changes which region orders changes. A region's leader takes that role from it while its commits are slow.

use std::time::Duration;

use futures_util::FutureExt;
use starling_api::regions::Order;
use starling_base::{
    clock::next_tick,
    simulation::{InjectedBug, RareBranch, has_bug, reach},
};
use starling_proto::{
    pace::Timer,
    purge::{Change, EntryId, Region, kinds::ORDER},
    wire::Proposal,
};
use tokio::time::{Instant, sleep};

use super::{CommandError, Parts, RegionState, RosterManager, TICK};
use crate::purges::order::{CHOSEN, SLOW};

/// A commit that takes longer at its own leader is slow.
const COMMIT_MAX: Duration = Duration::from_secs(1);
/// So many trial commits in a row must agree before anything changes.
const TRIALS: usize = 2;
/// Releases from this level on read the records of the order.
const LEVEL_MIN: u8 = 3;

impl RosterManager {
    #[doc(hidden)]
    pub fn order(&self) -> Order {
        let replication = &self.0.parts.replication;
        let region = replication.ordering_region().map(|region| region.to_string());
        Order { region, chosen: replication.chosen_region(), slow: self.slow_regions() }
    }

    /// Lets this region order changes, or with `None` the first by name.
    #[doc(hidden)]
    #[starling_base::boxed]
    pub async fn choose_order(&self, region: Option<String>) -> Result<EntryId, CommandError> {
        if let Some(region) = &region {
            let open = self.regions().into_iter().filter(|known| known.state != RegionState::Retired);
            let open = Vec::from_iter(open.map(|known| known.region));
            if !open.contains(region) {
                return Err(CommandError::Unknown(format!(
                    "no region {region:?} keeps a log: these do: {}",
                    open.join(", ")
                )));
            }
        }
        Ok(self.0.parts.records.set(ORDER.name, CHOSEN, region, None).await?)
    }

    pub(super) fn slow_regions(&self) -> Vec<String> {
        let (catalog, roster) = (self.0.parts.records.catalog(), self.roster());
        let set = catalog.records(ORDER.name).filter(|record| record.value.is_some());
        let slow = set.filter_map(|record| record.key.strip_prefix(SLOW)).map(Region::new);
        let mut slow =
            Vec::from_iter(slow.filter(|region| !roster.is_closed(region)).map(|region| region.to_string()));
        slow.sort();
        slow
    }

    /// As the leader, keeps the record current that says whether this region is slow.
    pub(super) async fn watch_speed(&self) {
        let Parts { replication, records, settings, .. } = &self.0.parts;
        let (group, region) = (&replication.group, settings.region.as_str());
        while !has_bug(InjectedBug::SlowRegionsKeepOrdering) {
            let was_slow = replication.is_slow(region);
            let timer = if was_slow { Timer::SpeedRetry } else { Timer::SpeedCheck };
            // The pause shrinks again as soon as this node is punctual.
            let began = Instant::now();
            next_tick(TICK).await;
            while began.elapsed() + TICK / 2 < replication.link.pace(None).of(timer) {
                next_tick(TICK).await;
            }
            let may_have_turned = match was_slow {
                true => !group.is_stalled(),
                false => {
                    (group.is_stalled() || group.take_latest_commit() > COMMIT_MAX) && self.can_give_way()
                }
            };
            if may_have_turned && self.leads() && self.trials_show(!was_slow).await && self.leads() {
                reach(RareBranch::SlowRegion);
                tracing::warn!(region, is_slow = !was_slow, "the speed of the region's commits has changed");
                // After a failure, the next round tries again.
                let _ = records
                    .set(ORDER.name, &format!("{SLOW}{region}"), (!was_slow).then(String::new), None)
                    .await;
            }
        }
    }

    /// Whether there is another region, and all nodes would turn to it. Earlier releases go by names alone.
    fn can_give_way(&self) -> bool {
        self.0.parts.replication.leases.held().len() > 1
            && self.roster().nodes.values().all(|node| node.rules_level >= LEVEL_MIN)
    }

    async fn trials_show(&self, is_slow: bool) -> bool {
        let group = &self.0.parts.replication.group;
        for _ in 0..TRIALS {
            let trial = Proposal {
                key: rand::random::<u128>().max(1),
                at_ms: 0,
                change: Change::Nothing,
                deadline_ms: COMMIT_MAX.as_millis() as u32,
            };
            // Entries would only pile up before a disk that does not answer.
            let has_failed = match group.is_stalled() {
                true => sleep(COMMIT_MAX).map(|()| group.is_stalled()).await,
                false => group.propose(trial).await.is_err(),
            };
            if has_failed != is_slow {
                return false;
            }
        }
        true
    }
}
