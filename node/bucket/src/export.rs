//! A whole bucket in a backup: its head, and the blocks that the head names.

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use starling_api::buckets::inventory::{Inventory, Tree};

use super::{
    BlockId, Bucket, BucketError, Condition, Receipt,
    commit::Operation,
    head::{Head, Space},
};

/// Files that are restored at a time. The leader commits them together.
const RESTORING_MAX: usize = 32;

impl Bucket {
    /// Unfinished uploads are left out.
    #[starling_base::boxed]
    pub async fn inventory(&self) -> Result<Inventory, BucketError> {
        let none = || BucketError::NotFound("the bucket has no releases".to_owned());
        let mut head = self.current_head().await?.filter(|head| head.current != 0).ok_or_else(none)?;
        head.staging = Tree::default();
        let reachable = self.reachable(&head, |_| true).await;
        reachable.error.map_or(Ok(()), Err)?;
        Ok(Inventory {
            head: head.to_json(),
            blocks: reachable.index.union(&reachable.data).copied().collect(),
        })
    }

    pub async fn block(&self, id: BlockId) -> Result<Bytes, BucketError> {
        Ok(self.load(id).await?.bytes)
    }

    /// Gives a bucket without releases those of an [`Inventory`], whose blocks have been uploaded. A bucket of functions
    /// gets the code and the keys that it has never had.
    #[starling_base::boxed]
    pub async fn restore(&self, head: String) -> Result<Receipt, BucketError> {
        self.write_saved(&Head::parse(&head)?, Operation::Restore(head)).await
    }

    /// Whether the bucket has releases, and has had all writes of an [`Inventory`].
    pub fn has_seen(&self, head: &str) -> Result<bool, BucketError> {
        let saved = Head::parse(head)?;
        Ok(self.head()?.is_some_and(|now| now.current != 0 && now.contains(&saved)))
    }

    /// Makes a new release of the one that an [`Inventory`] served.
    #[starling_base::boxed]
    pub async fn restore_release(&self, head: &str) -> Result<Receipt, BucketError> {
        let (saved, kept) = (Head::parse(head)?, self.settings.releases_kept);
        let (tree, message) = (saved.tree(Space::Live), "restored from a backup".to_owned());
        self.write_saved(&saved, Operation::Release { tree, message, kept }).await
    }

    /// Overwrites these keys with their files in an [`Inventory`], and returns the last receipt. An error may leave some
    /// of them written.
    #[starling_base::boxed]
    pub async fn restore_files(&self, head: &str, keys: Vec<String>) -> Result<Receipt, BucketError> {
        let tree = Head::parse(head)?.tree(Space::Live);
        let writes = stream::iter(keys).map(|key| async move {
            let absent = || BucketError::Invalid(format!("the backup has no file {key:?}"));
            self.put(&key, self.find(tree, &key).await?.ok_or_else(absent)?, Condition::Always).await
        });
        let (mut writes, mut last) = (writes.buffer_unordered(RESTORING_MAX).boxed(), None);
        while let Some(receipt) = writes.try_next().await? {
            last = Some(receipt);
        }
        last.ok_or_else(|| BucketError::Invalid("no file is named".to_owned()))
    }

    async fn write_saved(&self, saved: &Head, operation: Operation) -> Result<Receipt, BucketError> {
        let reachable = self.reachable(saved, |_| true).await;
        reachable.error.map_or(Ok(()), Err)?;
        self.write(operation, Vec::from_iter(reachable.data), &Vec::from_iter(reachable.index)).await
    }
}
