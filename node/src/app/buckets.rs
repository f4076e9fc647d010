//! Wires buckets to the services, the region's log and the metrics.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use prometheus_client::registry::Unit;
use starling_proto::{
    NodeId,
    purge::{Change, EntryId},
};
use tokio::{sync::watch, time::Instant};

use crate::{
    admin::ServiceViews,
    bucket::{BucketError, BucketSettings, Buckets, Host, Member, Progress},
    identity::NodeSettings,
    metrics::Metrics,
    purges::{Purges, Wait},
    records::CommitError,
};

/// A write waits this long for all live nodes.
const APPLY_TIMEOUT: Duration = Duration::from_secs(15);

/// The rest of the node, as buckets see it.
pub struct BucketHost {
    /// The services of now.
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

/// Has the buckets read at every scrape.
pub fn register(metrics: &mut Metrics, buckets: Buckets) {
    metrics.register(move |out| {
        let stats = buckets.stats();
        out.gauge(
            "bucket_disk",
            "Pushed content on this node's disk.",
            Some(Unit::Bytes),
            stats.disk_bytes as f64,
        );
        let short = stats.under_replicated as f64;
        out.gauge(
            "bucket_under_replicated_blocks",
            "Blocks of this node that have too few copies.",
            None,
            short,
        );
        out.counter(
            "bucket_repaired_blocks",
            "Blocks that repair has copied to other nodes.",
            None,
            stats.repaired,
        );
        out.counter(
            "bucket_damaged_blocks",
            "Blocks on disk that did not match their hash.",
            None,
            stats.damaged,
        );
    });
}
