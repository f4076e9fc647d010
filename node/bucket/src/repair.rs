//! Re-replication and garbage collection.
//!
//! Each node walks the index of each bucket, keeps a copy of the index blocks, and looks after the data blocks on its
//! own disk. It sends them to the nodes that should have them. It deletes those that no release names, and those of
//! which enough better-placed nodes have confirmed a copy. A confirmation restarts the grace period of that copy, so
//! two nodes never both delete a block because the other has it.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use futures_util::{StreamExt, TryStreamExt, stream};
use starling_api::{
    buckets::{Copies, file::Layout},
    shares::is_nearly_used,
};
use starling_base::{clock::next_tick, tasks::Tasks};
use tokio::time::Instant;

use super::{
    BlockId, Bucket, BucketError, Buckets,
    block::Kind,
    head::{Head, Space},
    placement::Topology,
    replicas::{COPYING_MAX, Located},
    rpc::IDS_MAX,
    share::{Charge, service_of},
};

const TICK: Duration = Duration::from_secs(1);
/// While the members stay the same, passes over a bucket are at least this far apart.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(150);
/// Blocks that are surveyed, or deleted, in one step.
const STEP: usize = 256;
/// With more durable nodes than this, only leaders look for lost blocks.
const AUDITORS_MAX: usize = 8;
/// Every node keeps a copy of the code and the keys of a service's functions while they are no larger than this.
const MIRRORED_BYTES_MAX: u64 = 64 << 20;
const STAGING_LIFETIME_MS: u64 = 7 * 86_400_000;

/// The last pass over a bucket.
struct Pass {
    generation: u64,
    ended: Instant,
    took: Duration,
    /// The number of blocks that still have too few copies; `None` if the pass failed.
    short: Option<u64>,
    has_lost: bool,
}

/// The blocks that a head names.
#[derive(Default)]
pub(super) struct Reachable {
    pub index: HashSet<BlockId>,
    pub data: HashSet<BlockId>,
    /// Why a part of the index could not be read.
    pub error: Option<BucketError>,
}

impl Buckets {
    /// Starts the tasks that repair, collect and merge.
    pub fn start(&self) {
        let parts = &self.0.parts;
        parts.tasks.keep_until("bucket repair", &parts.stop, self.clone().maintain());
        parts.tasks.keep_until("bucket heads", &parts.stop, self.clone().follow_heads());
    }

    async fn maintain(self) {
        let parts = &self.0.parts;
        for name in self.names() {
            if let Err(error) = async { self.open(&name)?.reconcile_if_alone().await }.await {
                tracing::error!(bucket = name, %error, "the head was not checked against its copy");
            }
        }
        let pause_max = PAUSE_MAX.min(parts.settings.gc_grace / 2);
        let (mut passes, mut members) = (HashMap::<String, Pass>::new(), Topology::default());
        loop {
            next_tick(TICK).await;
            let generations = Head::generations(&parts.catalog.borrow());
            if generations.is_empty() || self.0.demand_staying().is_err() {
                continue;
            }
            self.caught_up().await;
            self.evacuate_if_draining().await;
            let now = Topology { caches: Vec::new(), ..self.0.topology().without_suspicion() };
            if now != members {
                passes.clear();
                members = now;
            }
            for (name, generation) in generations {
                if passes.get(&name).is_some_and(|last| !last.is_due(generation, pause_max)) {
                    continue;
                }
                let began = Instant::now();
                let short = async { self.open_retained(&name)?.repair().await }.await;
                if let Err(error) = &short {
                    tracing::warn!(bucket = name, %error, "a repair pass failed");
                }
                let mut has_lost = false;
                self.0.note(&name, |health| {
                    health.unrepaired = short.clone().err();
                    has_lost = health.lost > 0;
                });
                let short = short.ok();
                passes.insert(
                    name,
                    Pass { generation, ended: Instant::now(), took: began.elapsed(), short, has_lost },
                );
            }
            self.0.counters.under_replicated.set(passes.values().filter_map(|pass| pass.short).sum());
        }
    }
}

impl Pass {
    fn is_due(&self, generation: u64, pause_max: Duration) -> bool {
        let has_work = generation != self.generation || self.short != Some(0) || self.has_lost;
        self.ended.elapsed()
            >= if has_work { (self.took * 10).max(PAUSE_MIN).min(pause_max) } else { pause_max }
    }
}

impl Bucket {
    /// Counts the copies of all blocks.
    #[starling_base::boxed]
    pub async fn copies(&self) -> Result<Copies, BucketError> {
        let reachable = self.reachable(&self.current_head().await?.unwrap_or_default(), |_| true).await;
        let ids: Vec<BlockId> = reachable.index.union(&reachable.data).copied().collect();
        let topology = self.shared.topology();
        let copies = topology.promised(self.settings.copies);
        let mut counted = Copies { copies, blocks: ids.len(), ..Copies::default() };
        for ids in ids.chunks(IDS_MAX) {
            for block in self.locate(&topology, ids, Kind::Data, copies).await {
                counted.lost += usize::from(block.holders.is_empty());
                counted.under_replicated += usize::from((1..copies).contains(&block.holders.len()));
            }
        }
        match reachable.error {
            Some(error) if counted.lost == 0 => Err(error),
            _ => Ok(counted),
        }
    }

    /// One pass. It returns the number of this node's blocks that still have too few copies.
    pub(super) async fn repair(&self) -> Result<u64, BucketError> {
        let (parts, disk) = (&self.shared.parts, &self.shared.disk);
        // The fence is checked first: it proves that the head which is read after it is recent.
        let (as_of, is_fenced) = (Instant::now(), parts.trust.is_fenced(parts.clock.up_ms()));
        let Some(head) = self.head()? else { return Ok(0) };
        let forks = self.reconcile_backup().await;
        let is_recent = is_fenced
            && parts.trust.is_caught_up()
            && (parts.mesh.is_none()
                || self.shared.topology().live.iter().any(|node| node.region == head.home)
                || self.shared.is_closed(&head.home));
        let listed = disk.list(&self.name).await.map_err(|error| self.shared.disk_error(&error))?;
        let local: HashSet<BlockId> = listed.iter().copied().collect();
        let is_leader = parts.host.leader() == Some(parts.me.id);
        let audits = is_leader || self.shared.topology().live.len() <= AUDITORS_MAX;
        let mirrors = self.holds_functions() && head.tree(Space::Live).bytes <= MIRRORED_BYTES_MAX;
        let Reachable { index, mut data, error } =
            self.reachable(&head, |id| audits || mirrors || local.contains(id)).await;
        let absent: Vec<BlockId> = data.extract_if(|id| !local.contains(id)).collect();
        let unconfirmed = absent.iter().chain(index.difference(&local)).copied().filter(|_| audits);
        let lost = self.lost(unconfirmed.collect()).await;
        self.shared.note(&self.name, |health| health.lost = lost.len() as u64);

        let mut copied = Ok(());
        for id in index.difference(&local) {
            copied = copied.and(self.charged(Charge::Exempt).fetch(*id, Kind::Index).await);
        }
        if mirrors {
            self.mirror(absent.into_iter().filter(|id| !lost.contains(id)).collect()).await;
        }
        let short = if parts.mesh.is_some() { self.replicate(&mut data, mirrors).await } else { 0 };
        if error.map_or(forks, Err)?.is_empty() && is_recent {
            for ids in listed.chunks(STEP) {
                let needed = ids.iter().map(|id| (*id, index.contains(id) || data.contains(id))).collect();
                disk.sweep(&self.name, needed, as_of)
                    .await
                    .map_err(|error| self.shared.disk_error(&error))?;
            }
        }
        if let Ok((held, share)) = disk.held_and_share(&self.name, self.disk_share()).await {
            // A node that holds only indexes has a share of almost nothing.
            let is_nearly_full = parts.settings.disk_bytes_max > 0 && held > 0 && is_nearly_used(held, share);
            self.shared.note(service_of(&self.name), |health| health.is_share_nearly_used = is_nearly_full);
        }
        if is_leader && head.home == parts.me.region {
            self.expire_staging(&head).await?;
        }
        copied.map(|()| short)
    }

    /// Those of the blocks that no live durable node has.
    async fn lost(&self, ids: Vec<BlockId>) -> HashSet<BlockId> {
        let mut lost = HashSet::new();
        for ids in ids.chunks(IDS_MAX) {
            let located = self.locate(&self.shared.topology(), ids, Kind::Data, 1).await;
            lost.extend(located.iter().filter(|block| block.holders.is_empty()).map(|block| block.id));
        }
        lost
    }

    async fn fetch(&self, id: BlockId, kind: Kind) -> Result<(), BucketError> {
        self.store_at(self.me().id, &self.load(id).await?, kind).await
    }

    /// Makes copies that nobody counts on, so that functions run while this node is cut off.
    async fn mirror(&self, ids: Vec<BlockId>) {
        let fetches = stream::iter(ids).map(|id| self.fetch(id, Kind::Data));
        if let Err(error) = fetches.buffer_unordered(COPYING_MAX).boxed().try_collect::<()>().await {
            tracing::debug!(bucket = &*self.name, %error, "this node has no copy of some keys");
        }
    }

    /// Brings blocks to their holders, and removes those from `blocks` that this node need not keep.
    async fn replicate(&self, blocks: &mut HashSet<BlockId>, keeps_all: bool) -> u64 {
        let mut short = 0;
        for ids in Vec::from_iter(blocks.iter().copied()).chunks(STEP) {
            // Suspicion is brief, and no reason to move anything.
            let topology = &self.shared.topology().without_suspicion();
            let count = topology.desired(self.settings.copies);
            let surveyed = self.survey(topology, ids, Kind::Data, count).await;
            let placed = stream::iter(surveyed).map(|block| self.place(topology, block));
            let mut placed = placed.buffer_unordered(COPYING_MAX).boxed();
            while let Some((id, holders)) = placed.next().await {
                let is_mine = holders.iter().any(|at| topology.live[*at].id == self.me().id);
                if holders.len() < count {
                    short += 1;
                } else if !is_mine && !keeps_all {
                    blocks.remove(&id);
                }
            }
        }
        short
    }

    async fn place(&self, topology: &Topology, block: Located) -> (BlockId, Vec<usize>) {
        let Located { id, mut holders, targets, .. } = block;
        if !targets.is_empty() {
            let count = holders.len() + targets.len();
            match async {
                self.spread(topology, &self.load(id).await?, Kind::Data, holders.clone(), count..=count).await
            }
            .await
            {
                Ok(all) => {
                    self.shared.counters.repaired.increment();
                    holders = all;
                }
                Err(error) => tracing::debug!(bucket = &*self.name, %id, %error, "a block was not copied"),
            }
        }
        (id, holders)
    }

    /// All index blocks of a head, and the data blocks that are wanted.
    pub(super) async fn reachable(&self, head: &Head, is_wanted: impl Fn(&BlockId) -> bool) -> Reachable {
        let mut found = Reachable::default();
        let trees: Vec<_> = head.releases.iter().map(|release| release.tree).chain([head.staging]).collect();
        for tree in trees {
            found.index.extend(tree.root);
            for child in found.or_empty(self.children(tree).await).iter() {
                if !found.index.insert(child.id) {
                    continue;
                }
                for (_, file) in &found.or_empty(self.leaf(child.id).await).entries {
                    if matches!(file.content.layout, Layout::List(id) if !found.index.insert(id)) {
                        continue;
                    }
                    let blocks = found.or_empty(self.blocks_of(file.content).await);
                    found.data.extend(blocks.into_iter().filter(&is_wanted));
                }
                tokio::task::yield_now().await;
            }
        }
        found
    }

    async fn expire_staging(&self, head: &Head) -> Result<(), BucketError> {
        let oldest_ms = self.shared.parts.clock.now_ms().saturating_sub(STAGING_LIFETIME_MS);
        for child in self.children(head.staging).await?.iter() {
            let leaf = self.leaf(child.id).await?;
            let expired: Vec<String> = leaf
                .entries
                .iter()
                .filter(|(_, file)| file.modified_ms < oldest_ms)
                .map(|(key, _)| key.clone())
                .collect();
            if !expired.is_empty() {
                self.staging().delete(&expired).await?;
            }
        }
        Ok(())
    }
}

impl Reachable {
    /// The walk goes on after an error, so that the rest of the bucket is repaired.
    fn or_empty<T: Default>(&mut self, read: Result<T, BucketError>) -> T {
        read.map_err(|error| self.error = Some(error)).unwrap_or_default()
    }
}
