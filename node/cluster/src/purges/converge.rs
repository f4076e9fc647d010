//! Step 4, for the catalog: two nodes with the same logs compare digests, and merge their catalogs if those differ.
//!
//! Services and records thus outlive the log that carried them (P9). A comparison also shows the peer's clock.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::AtomicU32},
};

use parking_lot::Mutex;
use starling_base::simulation::{RareBranch, reach};
use starling_link::{Peer, rpc};
use starling_proto::{
    NodeId, UnixMs,
    members::Status,
    pace::Timer,
    purge::{Batch, Input, ServiceChange, Versions},
    wire::{Call, Comparison, Refusal, Reply},
};

use super::replicate::Replicator;

/// Digests also differ while a change is on its way, so they count at once only at equal positions. Under a stream of purges those
/// may never be equal. So many mismatches in a row, while this node's catalog stays the same, are taken for a real difference.
const STEADY_MISMATCHES_MAX: u32 = 3;
/// Under a stream of changes to the catalog itself, so many are.
const MISMATCHES_MAX: u32 = 20;
/// The number of nodes that are asked whether they have all that this one has.
const WITNESSES_MAX: usize = 3;

/// The state between comparisons.
#[derive(Default)]
pub(super) struct Convergence {
    mismatches: Mutex<Mismatches>,
    /// The pulls from peers far ahead that have had no reply since the last one that had.
    pub failed_pulls: AtomicU32,
    /// Held during a merge. It holds both digests after the last one, which need not be repeated.
    merged: tokio::sync::Mutex<Option<(u64, u64)>>,
    /// Buckets whose head a merge has replaced, without the purge that belongs to it.
    unpurged: Mutex<BTreeSet<String>>,
    /// The time of each peer's machine when this node started.
    clocks: Mutex<BTreeMap<NodeId, UnixMs>>,
}

/// The comparisons in a row that have found different digests at different positions.
#[derive(Default)]
struct Mismatches {
    all: u32,
    /// Those since this node's catalog has had `digest`.
    steady: u32,
    digest: u64,
}

impl Mismatches {
    /// Counts one more, and returns whether the difference has lasted too long for a change that is on its way.
    fn count(&mut self, own_digest: u64) -> bool {
        let steady = if own_digest == self.digest { self.steady + 1 } else { 1 };
        *self = Self { all: self.all + 1, steady, digest: own_digest };
        self.steady >= STEADY_MISMATCHES_MAX || self.all >= MISMATCHES_MAX
    }
}

impl Replicator {
    /// Fetches the entries of one live peer, which has all whose receipts are complete. Returns whether one has answered.
    pub async fn catch_up_once(&self) -> bool {
        let view = Arc::clone(&self.0.parts.view.borrow());
        let mut peers = Vec::from_iter(view.reachable().filter(|(_, member)| member.status == Status::Alive));
        peers.sort_by_key(|(_, member)| member.rtt_us.unwrap_or(u32::MAX));
        for (peer, _) in peers.into_iter().take(WITNESSES_MAX) {
            if self.anti_entropy(*peer).await.is_some() {
                return true;
            }
        }
        false
    }

    /// Fetches the entries and the catalog of a peer. Returns whether this node has caught up through it.
    pub(super) async fn converge(&self, with: NodeId) -> bool {
        let Some(comparison) = self.anti_entropy(with).await else { return false };
        let (parts, mismatches) = (&self.0.parts, &self.0.convergence.mismatches);
        if comparison.is_empty {
            // An empty node proves nothing, unless the whole mesh is new.
            let is_new = parts.view.borrow().members.values().all(|member| member.versions.is_empty());
            return is_new && parts.store.stamp().is_empty();
        }
        if comparison.digest != self.digest() {
            let is_level =
                comparison.versions.map_or(comparison.has_all, |there| there == *parts.store.stamp());
            let is_real = is_level || mismatches.lock().count(self.digest());
            if !is_real && self.is_caught_up() {
                return true;
            }
            if self.merge(with, comparison.digest).await.is_none() {
                return false;
            }
        }
        *mismatches.lock() = Mismatches::default();
        true
    }

    async fn merge(&self, with: NodeId, digest: u64) -> Option<()> {
        let (parts, convergence) = (&self.0.parts, &self.0.convergence);
        let mut merged = convergence.merged.lock().await;
        if digest == self.digest() || *merged == Some((digest, self.digest())) {
            return Some(());
        }
        let (versions, encoded) = self.catalog_of(with).await?;
        // A record must not arrive before the purge in its entry.
        if !has_passed(&parts.store.stamp(), &versions) {
            self.anti_entropy(with).await;
            has_passed(&parts.store.stamp(), &versions).then_some(())?;
        }
        let before = self.digest();
        let buckets = parts.store.merge_catalog(encoded).await;
        let buckets =
            buckets.inspect_err(|error| tracing::error!(%error, "a peer's catalog was not merged")).ok()?;
        // A node that has only just joined has cached nothing from them.
        if self.is_caught_up() || parts.store.has_objects_on_disk() {
            convergence.unpurged.lock().extend(buckets);
        }
        if self.digest() != before {
            reach(RareBranch::MergedCatalog);
            parts.counters.catalogs_merged.increment();
        }
        *merged = Some((digest, self.digest()));
        Some(())
    }

    /// A peer's whole catalog, with its positions. It sends only the ranges that differ, unless it runs an earlier release.
    async fn catalog_of(&self, node: NodeId) -> Option<(Versions, Vec<ServiceChange>)> {
        let parts = &self.0.parts;
        let (peer, own) = (Peer::of(&parts.view.borrow(), node)?, parts.store.catalog().borrow().clone());
        let call = Call::CatalogPart(own.range_digests());
        let reply = rpc::call_or_earlier(
            &*parts.link,
            peer,
            call,
            || Call::Catalog,
            self.timeout(Timer::Catalog, node),
        )
        .await;
        match reply.ok()? {
            Reply::CatalogPart(versions, part) => Some((versions, own.completing(part))),
            Reply::Catalog(versions, encoded) => Some((versions, encoded)),
            _ => None,
        }
    }

    /// Completes the answer to [`Call::Compare`].
    pub(super) fn comparison(
        &self,
        from: NodeId,
        there: &Versions,
        digest: u64,
        batches: Vec<Batch>,
    ) -> Comparison {
        let (stamp, own_digest) = (self.0.parts.store.stamp(), self.digest());
        let has_all = has_passed(&stamp, there);
        if has_all && batches.is_empty() && digest != own_digest {
            self.report(Input::Differs(from));
        }
        let now_ms = self.0.parts.clock.wall_ms();
        let (is_empty, versions) = (stamp.is_empty(), Some(Versions::clone(&stamp)));
        Comparison { batches, digest: own_digest, has_all, is_empty, now_ms, versions }
    }

    /// Answers [`Call::Catalog`], or with the asker's digests [`Call::CatalogPart`].
    pub(super) async fn catalog(&self, digests: Option<&[u64]>) -> Reply {
        match (self.0.parts.store.snapshot().await, digests) {
            (Ok((stamp, catalog)), None) => {
                Reply::Catalog(Versions::clone(&stamp), catalog.encoded().collect())
            }
            (Ok((stamp, catalog)), Some(theirs)) => {
                Reply::CatalogPart(Versions::clone(&stamp), catalog.part_unlike(theirs))
            }
            (Err(error), _) => Reply::Refused(Refusal::Failed(error.to_string())),
        }
    }

    /// Whether another durable node has all of this node's entries and records.
    pub(crate) async fn is_held_elsewhere(&self) -> bool {
        let nodes = self.0.parts.view.borrow().nearest(|claim| claim.may_shield);
        for node in nodes.into_iter().take(WITNESSES_MAX) {
            if self
                .anti_entropy(node)
                .await
                .is_some_and(|there| there.has_all && there.digest == self.digest())
            {
                return true;
            }
        }
        false
    }

    /// The buckets that need a purge. The caller removes each before it purges, and puts it back after a failure.
    pub(crate) fn unpurged(&self) -> &Mutex<BTreeSet<String>> {
        &self.0.convergence.unpurged
    }

    pub(super) fn note_clock(&self, node: NodeId, its_ms: UnixMs, asked_ms: u64) {
        let read_ms = asked_ms.midpoint(self.0.parts.clock.up_ms());
        self.0.convergence.clocks.lock().insert(node, its_ms.saturating_sub(read_ms));
    }

    /// How far the clock of each live peer was ahead of this machine's at their last comparison.
    pub(crate) fn skews_ms(&self) -> Vec<(NodeId, i64)> {
        let (clock, view) = (&self.0.parts.clock, self.0.parts.view.borrow());
        let started_ms = clock.wall_ms().saturating_sub(clock.up_ms());
        let mut clocks = self.0.convergence.clocks.lock();
        clocks.retain(|node, _| view.members.get(node).is_some_and(|member| member.status.is_in_ring()));
        clocks.iter().map(|(node, its_ms)| (*node, its_ms.wrapping_sub(started_ms).cast_signed())).collect()
    }

    fn digest(&self) -> u64 {
        self.0.parts.store.catalog().borrow().digest()
    }
}

/// Whether each log has reached that position or a later epoch.
pub(super) fn has_passed(here: &Versions, there: &Versions) -> bool {
    there.iter().all(|(region, at)| here.get(region) >= Some(at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_counts_sooner_while_the_own_catalog_stays_the_same() {
        let comparisons_until_real = |digest_at: fn(u64) -> u64| {
            let mut mismatches = Mismatches::default();
            (1..100).find(|number| mismatches.count(digest_at(*number)))
        };
        assert_eq!(comparisons_until_real(|_| 7), Some(3));
        assert_eq!(comparisons_until_real(|number| number), Some(20));
    }
}
