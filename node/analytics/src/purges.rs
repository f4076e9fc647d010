//! The last purges of the whole mesh. Every node has all regions' logs, so no other node is asked.

use schemars::JsonSchema;
use serde::Serialize;
use starling_base::access_log::timestamp;
use starling_edge::describe_selector;
use starling_proto::purge::{EntryId, Mode, Version};

use super::{Analytics, DATABASE_TIMEOUT, Error};

/// The entries that are read from the end of each log, and the purges that are returned.
const ENTRIES_MAX: usize = 50;
/// The entries of each log that are searched for one service, whose purges may lie behind many of others.
const SEARCHED_MAX: usize = 1_000;
const SELECTORS_SHOWN: usize = 5;

/// A purge in a region's log.
#[derive(Debug, Serialize, JsonSchema)]
pub struct RecentPurge {
    id: String,
    committed_at: String,
    service: String,
    soft: bool,
    /// The first ones, such as `tag news`.
    selectors: Vec<String>,
    selector_count: usize,
}

impl Analytics {
    /// The last purges, the latest first.
    #[starling_base::boxed]
    pub async fn recent_purges(&self) -> Result<Vec<RecentPurge>, Error> {
        self.recent_purges_of(None).await
    }

    /// The last purges of one service, or of all.
    #[doc(hidden)]
    #[starling_base::boxed]
    pub async fn recent_purges_of(&self, service: Option<String>) -> Result<Vec<RecentPurge>, Error> {
        let reading = tokio::time::timeout(DATABASE_TIMEOUT, self.read_purges(service.as_deref()));
        let mut purges =
            reading.await.map_err(|_| Error::Unavailable("its disk does not answer".to_owned()))??;
        purges.sort_by(|one, other| other.committed_at.cmp(&one.committed_at));
        purges.truncate(ENTRIES_MAX);
        Ok(purges)
    }

    async fn read_purges(&self, service: Option<&str>) -> Result<Vec<RecentPurge>, Error> {
        let stamp = self.0.store.stamp();
        let heads: Vec<_> =
            stamp.iter().map(|(region, head)| (region.clone(), head.epoch, head.index)).collect();
        let mut purges = Vec::new();
        for (region, epoch, last) in heads {
            let enough = purges.len() + ENTRIES_MAX;
            for index in (1..=last).rev().take(if service.is_some() { SEARCHED_MAX } else { ENTRIES_MAX }) {
                if purges.len() == enough {
                    break;
                }
                let id = EntryId { region: region.clone(), version: Version { epoch, index } };
                let entry =
                    self.0.store.entry(&id).await.map_err(|error| Error::Unavailable(error.to_string()))?;
                let Some(entry) = entry else { break };
                let Some(purge) = entry.purge() else { continue };
                if service.is_some_and(|name| name != purge.service) {
                    continue;
                }
                purges.push(RecentPurge {
                    id: id.to_string(),
                    committed_at: timestamp(entry.at_ms),
                    service: purge.service.clone(),
                    soft: purge.mode == Mode::Soft,
                    selectors: purge.selectors.iter().take(SELECTORS_SHOWN).map(describe_selector).collect(),
                    selector_count: purge.selectors.len(),
                });
            }
        }
        Ok(purges)
    }
}
