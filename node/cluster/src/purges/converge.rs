//! Step 4, for the catalog: two nodes with the same logs compare digests, and merge their catalogs if those differ.
//!
//! Services and records thus outlive the log that carried them (P9). A comparison also shows the peer's clock.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;
use starling_base::simulation::{RareBranch, reach};
use starling_link::{AskError, AskErrorKind, Peer};
use starling_proto::{
    NodeId, UnixMs,
    purge::{Batch, Input, ServiceChange, Versions},
    wire::{Call, Comparison, Refusal, Reply},
};

use super::replicate::Replicator;

/// A catalog has some megabytes at most.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(30);
/// Digests also differ while a change is on its way, so they count only at equal positions. Under a stream of entries those
/// may never be equal, and so many mismatches in a row are taken for a real difference.
const MISMATCHES_MAX: u32 = 20;
/// The number of nodes that are asked whether they have all that this one has.
const WITNESSES_MAX: usize = 3;

/// The state between comparisons.
#[derive(Default)]
pub(super) struct Convergence {
    mismatches: AtomicU32,
    /// Held during a merge. It holds both digests after the last one, which need not be repeated.
    merged: tokio::sync::Mutex<Option<(u64, u64)>>,
    /// Buckets whose head a merge has replaced, without the purge that belongs to it.
    unpurged: Mutex<BTreeSet<String>>,
    /// The time of each peer's machine when this node started.
    clocks: Mutex<BTreeMap<NodeId, UnixMs>>,
}

impl Replicator {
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
            let is_real = is_level || mismatches.fetch_add(1, Relaxed) + 1 >= MISMATCHES_MAX;
            if !is_real && self.is_caught_up() {
                return true;
            }
            if self.merge(with, comparison.digest).await.is_none() {
                return false;
            }
        }
        mismatches.store(0, Relaxed);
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
        let reply = match parts.link.call(peer, Call::CatalogPart(own.range_digests()), CATALOG_TIMEOUT).await
        {
            Err(AskError { kind: AskErrorKind::Refused(Refusal::NotServed), .. }) => {
                parts.link.call(peer, Call::Catalog, CATALOG_TIMEOUT).await
            }
            reply => reply,
        };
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
