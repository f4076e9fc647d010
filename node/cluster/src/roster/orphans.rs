//! Commits the purges again that this node holds and a later epoch of their log never saw: see [`Orphans`].

use std::{sync::Arc, time::Duration};

use starling_base::{
    clock::next_tick,
    records::CommitError,
    simulation::{InjectedBug, RareBranch, has_bug, reach},
};
use starling_proto::purge::{Catalog, Change, EntryId, Orphans, Purge, kinds::CARRIED};
use tokio::time::sleep;

use super::{Parts, RosterManager, TICK};

/// A node waits for some of this time, in which the founder of the epoch or another holder usually does the work.
const PATIENCE_MS: std::ops::Range<u64> = 1_000..3_000;

impl RosterManager {
    pub(super) async fn carry_orphans(&self) {
        let Parts { replication, records, .. } = &self.0.parts;
        // The epochs and the catalog with which there were no orphans.
        let mut settled = (Vec::new(), Arc::<Catalog>::default());
        while !has_bug(InjectedBug::OrphansAreDropped) {
            next_tick(TICK).await;
            let (epochs, catalog) = (
                Vec::from_iter(replication.logs().stamp().iter().map(|(_, at)| at.epoch)),
                records.catalog(),
            );
            let is_settled = epochs == settled.0
                && (Arc::ptr_eq(&catalog, &settled.1)
                    || catalog.changed_records(&settled.1, CARRIED.name).is_empty());
            if is_settled || self.carry_some().await.unwrap_or(false) {
                settled = (epochs, catalog);
            }
        }
    }

    /// Returns whether there were none.
    async fn carry_some(&self) -> Result<bool, CommitError> {
        let Parts { replication, records, purges, settings, .. } = &self.0.parts;
        let (logs, region) = (replication.logs(), &settings.region);
        if let Some(version) = replication.group.entry_before_epoch()
            && !Orphans::is_carried(&records.catalog(), region, version)
        {
            self.record_carried(&EntryId { region: region.clone(), version }, None).await?;
        }
        if matches!(logs.orphans().await, Ok(None)) {
            return Ok(true);
        }
        sleep(Duration::from_millis(rand::random_range(PATIENCE_MS))).await;
        let Ok(Some(orphans)) = logs.orphans().await else { return Ok(false) };

        let mut parts = Vec::from_iter(orphans.purges.into_iter().flat_map(in_entries));
        let last_part = parts.pop();
        for part in parts {
            purges.purge_without_receipt(part).await?;
        }
        self.record_carried(&orphans.last, last_part).await?;
        reach(RareBranch::RepeatedOrphans);
        tracing::warn!(last = %orphans.last, "purges that a later epoch of their log never saw were committed again");
        Ok(false)
    }

    async fn record_carried(&self, last: &EntryId, purge: Option<Purge>) -> Result<EntryId, CommitError> {
        let key = Orphans::key(&last.region, last.version.epoch);
        self.0.parts.records.set(CARRIED.name, &key, Some(last.version.index.to_string()), purge).await
    }
}

/// Splits a purge into parts that fit into an entry.
fn in_entries(Purge { service, selectors, mode }: Purge) -> Vec<Purge> {
    let (mut parts, mut bytes) = (Vec::<Purge>::new(), 0);
    for selector in selectors {
        bytes += selector.text_bytes();
        match parts.last_mut() {
            Some(part)
                if part.selectors.len() < Purge::SELECTORS_MAX && bytes < Change::TEXT_BYTES_MAX / 2 =>
            {
                part.selectors.push(selector)
            }
            _ => {
                bytes = selector.text_bytes();
                parts.push(Purge { service: service.clone(), selectors: vec![selector], mode });
            }
        }
    }
    parts
}
