//! Makes sure that no block depends on a node that is about to be taken away.

use std::{collections::HashSet, sync::atomic::Ordering::SeqCst, time::Duration};

use futures_util::{StreamExt, stream};
use tokio::time::timeout;

use super::{
    BlockId, Bucket, BucketError, Buckets, Shared,
    block::Kind,
    head::Head,
    placement::Topology,
    replicas::{COPYING_MAX, Located},
    rpc::IDS_MAX,
    share::Charge,
};

/// The longest time that [`Buckets::hand_over`] takes.
pub const HAND_OVER_TIMEOUT: Duration = COPY_TIMEOUT.saturating_add(COMMIT_TIMEOUT);
const COPY_TIMEOUT: Duration = Duration::from_secs(20);
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);

impl Buckets {
    /// Gives the last copies on a stopping node to nodes that stay, and waits until they have its last commit.
    ///
    /// From now on the node neither takes nor confirms a block, so nodes that stop together do not count on each other.
    #[starling_base::boxed]
    pub async fn hand_over(&self) {
        if self.0.topology().live.iter().all(|node| node.id == self.0.parts.me.id) {
            return;
        }
        self.0.is_leaving.store(true, SeqCst);
        if timeout(COPY_TIMEOUT, self.evacuate(self.shared_buckets())).await.is_err() {
            tracing::warn!(
                "blocks were not handed over in time: `starling drain --wait` waits for all of them"
            );
        }
        let commits = async { Some(self.0.parts.host.progress(self.0.queues.close().await?).await) };
        // What the others lack is merged when this node returns.
        let _ = timeout(COMMIT_TIMEOUT, commits).await;
    }

    /// Explains which buckets cannot do without this node now. A draining node waits for all promised copies on other
    /// nodes. Any other may hold one of several.
    #[starling_base::boxed]
    pub async fn needs(&self) -> Vec<String> {
        let mut needs = Vec::new();
        for bucket in self.shared_buckets() {
            let name = &bucket.name;
            match bucket.dependent_blocks().await {
                Ok((_, blocks)) if blocks.is_empty() => {}
                Ok((_, blocks)) => needs.push(format!(
                    "{} blocks of the bucket {name} have too few copies on other nodes; a drain copies them",
                    blocks.len()
                )),
                Err(error) => needs.push(format!("the bucket {name} cannot be checked: {error}")),
            }
        }
        needs
    }

    pub(super) async fn evacuate_if_draining(&self) {
        self.evacuate(self.shared_buckets().into_iter().filter(Bucket::is_draining).collect()).await;
    }

    async fn evacuate(&self, buckets: Vec<Bucket>) {
        for bucket in buckets {
            if let Err(error) = bucket.charged(Charge::Exempt).evacuate().await {
                tracing::warn!(bucket = &*bucket.name, %error, "blocks were not copied to other nodes");
            }
        }
    }

    /// All buckets, if there is another node that could hold them.
    fn shared_buckets(&self) -> Vec<Bucket> {
        let is_shared = self.0.parts.mesh.as_ref().is_some_and(|(_, view)| view.borrow().members.len() > 1);
        let names = Head::generations(&self.0.parts.catalog.borrow());
        names.iter().filter(|_| is_shared).filter_map(|(name, _)| self.open_retained(name).ok()).collect()
    }
}

impl Shared {
    pub(super) fn demand_staying(&self) -> Result<(), BucketError> {
        if self.is_leaving.load(SeqCst) { Err(self.stopping()) } else { Ok(()) }
    }

    pub(super) fn stopping(&self) -> BucketError {
        BucketError::Unavailable(format!("{} is stopping", self.parts.me.name))
    }
}

impl Bucket {
    fn is_draining(&self) -> bool {
        let view = self.shared.parts.mesh.as_ref().map(|(_, view)| view.borrow().clone());
        view.is_some_and(|view| view.members.get(&view.me).is_some_and(|me| me.health.draining))
    }

    fn copies_elsewhere(&self, others: &Topology) -> usize {
        if self.shared.is_leaving.load(SeqCst) {
            // Repair makes the others.
            return 1;
        }
        let copies = self.settings.copies - usize::from(!self.is_draining());
        copies.min(others.live.len()).max(1)
    }

    /// The other nodes, and the blocks on this node of which they have too few copies.
    async fn dependent_blocks(&self) -> Result<(Topology, Vec<Located>), BucketError> {
        let head = self.head()?.unwrap_or_default();
        let listed =
            self.shared.disk.list(&self.name).await.map_err(|error| self.shared.disk_error(&error))?;
        let local: HashSet<BlockId> = listed.into_iter().collect();
        let reachable = self.reachable(&head, |id| local.contains(id)).await;
        // A node that stops anyway saves what it can.
        let is_leaving = self.shared.is_leaving.load(SeqCst);
        reachable.error.filter(|_| !is_leaving).map_or(Ok(()), Err)?;
        let mut ids: Vec<BlockId> =
            reachable.index.intersection(&local).chain(&reachable.data).copied().collect();
        if is_leaving {
            // A write that has counted a copy here may commit for half of the grace period, and so may a merge.
            let unnamed = local
                .difference(&reachable.index)
                .filter(|id| !reachable.data.contains(id))
                .copied()
                .collect();
            let recent =
                self.shared.disk.recent(&self.name, unnamed, self.shared.parts.settings.gc_grace / 2);
            ids.extend(recent.await.map_err(|error| self.shared.disk_error(&error))?);
        }
        let others = self.shared.topology().without(self.me().id);
        let others = if is_leaving { others } else { others.without_suspicion() };
        let (count, mut dependent) = (self.copies_elsewhere(&others), Vec::new());
        for ids in ids.chunks(IDS_MAX) {
            let located = self.locate(&others, ids, Kind::Data, count).await;
            dependent.extend(located.into_iter().filter(|block| block.holders.len() < count));
        }
        Ok((others, dependent))
    }

    async fn evacuate(&self) -> Result<(), BucketError> {
        let (others, blocks) = self.dependent_blocks().await?;
        let (others, count) = (&others, self.copies_elsewhere(&others));
        let copies = stream::iter(blocks).map(|Located { id, holders, targets, .. }| async move {
            if targets.is_empty() {
                return Err(BucketError::Unavailable("no other node stays and has room".to_owned()));
            }
            self.spread(others, &self.load(id).await?, Kind::Data, holders, count..=count).await.map(drop)
        });
        copies.buffer_unordered(COPYING_MAX).boxed().fold(Ok(()), async |all, one| all.and(one)).await
    }
}
