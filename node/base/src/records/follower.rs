//! How far a part of the node has followed the catalog.

use std::{sync::Arc, time::Duration};

use starling_proto::purge::{Catalog, kinds::Reader};
use tokio::sync::watch;

use crate::channels::seen;

/// The longest wait for a committed change to take effect at this node.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(2);

/// The catalog that is in effect in one [`Reader`]. Clones share it.
#[derive(Clone)]
pub struct Follower {
    pub(super) reader: Reader,
    settled: watch::Sender<Arc<Catalog>>,
}

impl Follower {
    pub fn new(reader: Reader) -> Self {
        Self { reader, settled: watch::Sender::default() }
    }

    pub fn settled(&self) -> Arc<Catalog> {
        Arc::clone(&self.settled.borrow())
    }

    /// Notes that requests now see this catalog.
    pub fn settle(&self, catalog: Arc<Catalog>) {
        self.settled.send_replace(catalog);
    }

    pub fn is_at(&self, catalog: &Catalog) -> bool {
        !self.reader.differs(catalog, &self.settled())
    }

    /// Waits until the catalog has something new for the reader. It never returns once the store is closed.
    pub async fn outdated(&self, catalog: &mut watch::Receiver<Arc<Catalog>>) {
        while catalog.changed().await.is_ok() {
            let now = Arc::clone(&catalog.borrow_and_update());
            if !self.is_at(&now) {
                return;
            }
        }
        std::future::pending().await
    }

    /// Waits briefly until requests see this catalog's version of a record, or a later one. Returns whether they do.
    pub async fn reach(&self, catalog: &Catalog, kind: &str, key: &str) -> bool {
        let has = |settled: &Arc<Catalog>| settled.version(kind, key) >= catalog.version(kind, key);
        tokio::time::timeout(SETTLE_TIMEOUT, seen(&mut self.settled.subscribe(), has)).await.is_ok()
    }
}
