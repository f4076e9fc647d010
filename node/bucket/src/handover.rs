//! Makes sure that no block depends on a node that is about to be taken away.

use std::collections::HashSet;

use futures_util::{StreamExt, stream};

use super::{
    BlockId, Bucket, BucketError, Buckets,
    block::Kind,
    head::Head,
    placement::Topology,
    replicas::{COPYING_MAX, Located},
    rpc::IDS_MAX,
};

impl Buckets {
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
        for bucket in self.shared_buckets().into_iter().filter(Bucket::is_draining) {
            if let Err(error) = bucket.evacuate().await {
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

impl Bucket {
    fn is_draining(&self) -> bool {
        let view = self.shared.parts.mesh.as_ref().map(|(_, view)| view.borrow().clone());
        view.is_some_and(|view| view.members.get(&view.me).is_some_and(|me| me.health.draining))
    }

    fn copies_elsewhere(&self, others: &Topology) -> usize {
        let copies = self.settings.copies - usize::from(!self.is_draining());
        copies.min(others.live.len()).max(1)
    }

    /// The other nodes, and the blocks on this node of which they have too few copies.
    async fn dependent_blocks(&self) -> Result<(Topology, Vec<Located>), BucketError> {
        let head = self.current_head().await?.unwrap_or_default();
        let listed =
            self.shared.disk.list(&self.name).await.map_err(|error| self.shared.disk_error(&error))?;
        let local: HashSet<BlockId> = listed.into_iter().collect();
        let reachable = self.reachable(&head, |id| local.contains(id)).await;
        reachable.error.map_or(Ok(()), Err)?;
        let ids: Vec<BlockId> =
            reachable.index.intersection(&local).chain(&reachable.data).copied().collect();
        let mut others = self.shared.topology().without_suspicion();
        others.live.retain(|node| node.id != self.me().id);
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
        let copies = stream::iter(blocks).map(|Located { id, holders, .. }| async move {
            self.spread(others, &self.load(id).await?, Kind::Data, holders, count).await.map(drop)
        });
        copies.buffer_unordered(COPYING_MAX).boxed().fold(Ok(()), async |all, one| all.and(one)).await
    }
}
