//! A whole bucket in a backup: its head, and the blocks that the head names.

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{BlockId, Bucket, BucketError, Receipt, commit::Operation, head::Head, tree::Tree};

/// All that the kept releases of a bucket consist of.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Inventory {
    /// An opaque text that names the releases.
    pub head: String,
    pub blocks: Vec<BlockId>,
}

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

    /// Gives a bucket without releases those of an [`Inventory`], whose blocks have been uploaded.
    #[starling_base::boxed]
    pub async fn restore(&self, head: String) -> Result<Receipt, BucketError> {
        let reachable = self.reachable(&Head::parse(&head)?, |_| true).await;
        reachable.error.map_or(Ok(()), Err)?;
        self.write(Operation::Restore(head), Vec::from_iter(reachable.data), &Vec::from_iter(reachable.index))
            .await
    }
}
