//! One bucket, and the operations on its files.

use std::{sync::Arc, time::Duration};

use starling_api::buckets::{Receipt, file::Layout, inventory::Tree};
use tokio::time::Instant;

use super::{
    BlockId, BucketError, BucketSettings, Condition, File, Shared,
    block::Kind,
    check_key,
    commit::{Committed, Operation},
    head::{Head, Space},
    replicas::Durability,
    share::Charge,
};

/// The keys of one deletion must fit into a request between nodes.
const DELETE_BYTES_MAX: usize = 128 << 10;

/// The bucket of one service; a cheap handle. Keys have no leading slash and are not percent-encoded.
#[derive(Clone)]
pub struct Bucket {
    pub(super) shared: Arc<Shared>,
    pub(super) name: Arc<str>,
    pub(super) settings: BucketSettings,
    pub(super) space: Space,
    pub(super) charge: Charge,
}

/// How far a log entry has spread; see the same fields of [`Receipt`].
#[derive(Default)]
pub struct Progress {
    /// Whether all live nodes have applied the entry.
    pub complete: bool,
    /// The nodes that have.
    pub applied: Vec<String>,
    /// The live nodes that have not.
    pub missing: Vec<String>,
}

impl Bucket {
    /// A second key space, for the parts of unfinished uploads. It is never served, and its files expire.
    pub fn staging(&self) -> Self {
        Self { space: Space::Staging, ..self.clone() }
    }

    #[starling_base::boxed]
    pub async fn get(&self, key: &str) -> Result<Option<File>, BucketError> {
        self.find(self.tree().await?, key).await
    }

    /// The file of a key in a kept release.
    #[starling_base::boxed]
    pub async fn get_in(&self, release: u64, key: &str) -> Result<Option<File>, BucketError> {
        let head = self.current_head().await?.unwrap_or_default();
        self.find(head.rollback_target(Some(release))?.tree, key).await
    }

    /// Up to `limit` files whose keys start with `prefix` and are greater than `after`, in byte order.
    #[starling_base::boxed]
    pub async fn list(
        &self,
        prefix: &str,
        after: &str,
        limit: usize,
    ) -> Result<Vec<(String, File)>, BucketError> {
        self.scan(self.tree().await?, prefix, after, limit).await
    }

    /// Sets the file of a key, and purges its cached responses.
    #[starling_base::boxed]
    pub async fn put(&self, key: &str, mut file: File, condition: Condition) -> Result<Receipt, BucketError> {
        check_key(key)?;
        file.check()?;
        file.modified_ms = self.shared.parts.clock.now_ms();
        let data = self.blocks_of(file.content).await?;
        if self.space == Space::Live {
            self.check_rules(key, &data).await?;
        }
        let index = if let Layout::List(id) = file.content.layout { vec![id] } else { Vec::new() };
        self.write(Operation::Put(self.space, key.to_owned(), Box::new(file), condition), data, &index).await
    }

    /// Deletes the files of these keys, if there are any. A long list takes several log entries, so an error may leave
    /// its first keys deleted.
    #[starling_base::boxed]
    pub async fn delete(&self, keys: &[String]) -> Result<Receipt, BucketError> {
        keys.iter().try_for_each(|key| check_key(key))?;
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for key in keys {
            if bytes >= DELETE_BYTES_MAX {
                self.commit(Operation::Delete(self.space, std::mem::take(&mut batch)), Instant::now())
                    .await?;
                bytes = 0;
            }
            bytes += key.len() + size_of::<u32>();
            batch.push(key.clone());
        }
        self.write(Operation::Delete(self.space, batch), Vec::new(), &[]).await
    }

    /// Deletes those of a few files, given by key and entity tag, that nobody has replaced. Releases without functions
    /// refuse this.
    #[starling_base::boxed]
    pub async fn delete_unchanged(&self, files: Vec<(String, String)>) -> Result<Receipt, BucketError> {
        self.write(Operation::DeleteUnchanged(files), Vec::new(), &[]).await
    }

    /// Blocks that no file names yet stay for as long as [`missing`](Self::missing) is asked about them this often.
    pub fn renew_every(&self) -> Duration {
        self.shared.parts.settings.gc_grace / 4
    }

    /// Confirms the copies of the blocks that an operation names, commits it, and waits for all live nodes.
    pub(super) async fn write(
        &self,
        operation: Operation,
        mut data: Vec<BlockId>,
        index: &[BlockId],
    ) -> Result<Receipt, BucketError> {
        data.sort_unstable();
        data.dedup();
        let (confirmed, mut found) = (Instant::now(), Durability::default());
        self.secure(&data, Kind::Data, &mut found).await?;
        self.secure(index, Kind::Index, &mut found).await?;
        if let Some(first) = found.missing.first() {
            let count = found.missing.len();
            return Err(BucketError::Missing(format!(
                "no live node has {count} of the blocks, such as {first}: upload them"
            )));
        }
        let Committed { id, release } = self.commit(operation, confirmed).await?;
        let Progress { complete, applied, missing } = self.shared.parts.host.progress(id.clone()).await;
        let (copies, pops) = found.least.unwrap_or_default();
        let stored_on = found.holders.into_values().collect();
        Ok(Receipt { id: id.to_string(), release, copies, pops, stored_on, complete, applied, missing })
    }

    /// Gives the bucket a head before its first block is stored: garbage is collected only where there is one.
    pub(super) async fn create(&self) -> Result<(), BucketError> {
        if self.current_head().await?.is_none() {
            self.commit(Operation::Create, Instant::now()).await?;
        }
        Ok(())
    }

    /// The head as this node has it now.
    pub(super) fn head(&self) -> Result<Option<Head>, BucketError> {
        let catalog = Arc::clone(&self.shared.parts.catalog.borrow());
        Head::of(&catalog, &self.name)
    }

    /// The head that this node last knew. A node that has just started first waits a while for its peers.
    pub(super) async fn current_head(&self) -> Result<Option<Head>, BucketError> {
        let is_known = self.shared.caught_up().await || !self.shared.parts.stamps.borrow().is_empty();
        if is_known { self.head() } else { Err(self.behind()) }
    }

    /// Whether it has the code and the keys of a service's functions.
    pub(super) fn holds_functions(&self) -> bool {
        self.name.ends_with(super::FUNCTIONS_SUFFIX)
    }

    pub(super) async fn tree(&self) -> Result<Tree, BucketError> {
        Ok(self.current_head().await?.unwrap_or_default().tree(self.space))
    }

    pub(super) fn behind(&self) -> BucketError {
        BucketError::Unavailable(format!("{} has not caught up with the mesh", self.me().name))
    }
}
