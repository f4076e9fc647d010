//! Wires buckets to the services and the region's log.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use starling_proto::{
    NodeId,
    purge::{Change, EntryId},
};
use tokio::{sync::watch, time::Instant};

use crate::{
    bucket::{BucketError, BucketSettings, Host, Member, Progress},
    identity::NodeSettings,
    purges::{Purges, Wait},
    records::CommitError,
    services::ServiceViews,
};

/// A write waits this long for all live nodes.
const APPLY_TIMEOUT: Duration = Duration::from_secs(15);

/// The rest of the node, as buckets see it.
pub struct BucketHost {
    pub services: watch::Receiver<Arc<ServiceViews>>,
    /// Writes to the region's log.
    pub purges: Purges,
}

impl Host for BucketHost {
    fn names(&self) -> Vec<String> {
        let services = self.services.borrow();
        services
            .iter()
            .filter(|service| service.bucket.is_some())
            .map(|service| service.name.clone())
            .collect()
    }

    fn settings(&self, name: &str) -> Option<BucketSettings> {
        self.services.borrow().get(name)?.bucket.clone()
    }

    fn leader(&self) -> Option<NodeId> {
        self.purges.leader()
    }

    fn commit(&self, change: Change, deadline: Instant) -> BoxFuture<'_, Result<EntryId, BucketError>> {
        async move {
            self.purges.change_in_own_region(change, deadline).await.map_err(|error| match error {
                // A leader whose disk failed may have sent the entry to its followers.
                CommitError::Unknown(why) | CommitError::NotDurable(why) => BucketError::Unknown(why),
                CommitError::Refused(why) => BucketError::Invalid(why),
                other => BucketError::Unavailable(other.to_string()),
            })
        }
        .boxed()
    }

    fn progress(&self, id: EntryId) -> BoxFuture<'_, Progress> {
        async move {
            let receipt = self.purges.receipt(id, Wait::Applied, APPLY_TIMEOUT).await;
            receipt.ok().flatten().map_or_else(Progress::default, |receipt| Progress {
                complete: receipt.complete,
                applied: receipt.applied.into_iter().map(|applied| applied.node).collect(),
                missing: receipt.missing,
            })
        }
        .boxed()
    }
}

/// This node as a holder of blocks.
pub fn member(id: NodeId, node: &NodeSettings) -> Member {
    Member { id, name: node.name.clone(), region: node.region.clone(), pop: node.pop.clone() }
}
