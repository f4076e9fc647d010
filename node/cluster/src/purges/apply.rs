//! Step 1, on each member of the Raft group: applies committed entries to the store.

use std::{sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, FutureExt};
use starling_proto::{
    UnixMs,
    members::View,
    purge::{Batch, Catalog, Region, Version},
};
use starling_store::Logs;
use tokio::{sync::watch, time::timeout};

use super::Replicator;
use crate::region::Log;

/// The timeout for fetching entries from peers.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// The limit of peers to try.
const ASKED_MAX: usize = 5;

/// The local region's log.
pub struct StoreLog {
    pub store: Logs,
    pub replicator: Replicator,
    pub view: watch::Receiver<Arc<View>>,
    pub region: Region,
}

impl Log for StoreLog {
    fn apply(&self, batch: Batch) -> BoxFuture<'static, Result<(), String>> {
        let store = self.store.clone();
        async move { store.apply_at_length(batch).await.map(drop).map_err(|error| error.to_string()) }.boxed()
    }

    fn applied(&self) -> Option<Version> {
        self.store.stamp().get(&self.region)
    }

    fn find(&self, key: u128) -> Option<(Version, UnixMs)> {
        self.store.find(&self.region, key)
    }

    fn catalog(&self) -> Arc<Catalog> {
        self.store.catalog().borrow().clone()
    }

    fn is_stalled(&self) -> bool {
        self.store.is_stalled()
    }

    fn catch_up(&self, to: Version) -> BoxFuture<'static, ()> {
        let (replicator, region) = (self.replicator.clone(), self.region.clone());
        let mut nodes = self.view.borrow().nearest(|_| true);
        // Try nodes known to have the entry first. Other nodes of the region may have it unreported.
        let is_ahead = |node: &_| replicator.reached(node, &region).is_some_and(|at| at >= to);
        nodes.sort_by_cached_key(|node| !is_ahead(node));
        async move {
            let fetch = async {
                for node in nodes.into_iter().take(ASKED_MAX) {
                    if replicator.applied(&region).is_some_and(|at| at >= to) {
                        return;
                    }
                    replicator.anti_entropy(node).await;
                }
            };
            if timeout(CATCH_UP_TIMEOUT, fetch).await.is_err() {
                tracing::debug!("entries for the group were not fetched in time");
            }
        }
        .boxed()
    }
}
