//! The downloads in progress, so that their blocks come from their first response.
//!
//! On a slow path, a node leaves a peer's response and fetches the rest in blocks, side by side. The origin must not notice,
//! since the URL may be a link that expires or works once:
//!
//! 1. The blocks take the route of the first response, whatever their shard.
//! 2. Each node on that route knows them by the id of the visitor's request, and serves them from the object of that response.
//! 3. The last node lets the origin's response bring them, and keeps it open between two blocks.

use std::{
    collections::HashMap,
    ops::Range,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use starling_proto::{
    Key,
    ring::{Candidate, Hop},
};
use starling_store::Object;
use tokio::time::Instant;

use crate::ask::Requester;

/// Nothing tells a node that a download in blocks is over, so it forgets one that has had no block for this long.
const IDLE_MAX: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct DownloadId {
    key: Key,
    request_id: u64,
    /// A request may pass one node twice, as the client's node and as the shield.
    hop: Hop,
}

#[derive(Default)]
pub struct Downloads(Mutex<HashMap<DownloadId, Arc<Download>>>);

pub struct Download {
    id: DownloadId,
    pub object: Weak<Object>,
    /// The bytes of the first response.
    part: Range<u64>,
    /// `None` at the node that asks the origin.
    pub route: Option<Route>,
    last_block: Mutex<Option<Instant>>,
    has_response: AtomicBool,
}

/// The hop of a fetch, and its candidates from the peer that has responded on.
#[derive(PartialEq)]
pub struct Route {
    pub hop: Hop,
    pub candidates: Vec<Candidate>,
}

impl DownloadId {
    pub fn of(key: Key, requester: &Requester) -> Self {
        Self { key, request_id: requester.request_id, hop: requester.hop }
    }
}

impl Downloads {
    /// Notes a first response. The caller passes the result to [`Self::end_response`].
    pub fn begin(
        &self,
        id: DownloadId,
        object: &Arc<Object>,
        part: Range<u64>,
        route: Option<Route>,
    ) -> Arc<Download> {
        let download = Arc::new(Download {
            id,
            object: Arc::downgrade(object),
            part,
            route,
            last_block: Mutex::default(),
            has_response: AtomicBool::new(true),
        });
        self.0.lock().entry(id).or_insert_with(|| Arc::clone(&download));
        download
    }

    /// Finds a download whose first response has the byte at `at`.
    pub fn find(&self, id: DownloadId, at: u64) -> Option<Arc<Download>> {
        self.0.lock().get(&id).filter(|download| download.part.contains(&at)).cloned()
    }

    /// A download ends with its first response, unless blocks have taken over.
    pub fn end_response(&self, download: &Arc<Download>) {
        download.has_response.store(false, Relaxed);
        if download.is_in_blocks() {
            self.0.lock().retain(|_, other| other.has_response.load(Relaxed) || other.is_in_blocks());
        } else {
            self.forget(download);
        }
    }

    pub fn forget(&self, download: &Arc<Download>) {
        let mut downloads = self.0.lock();
        if downloads.get(&download.id).is_some_and(|known| Arc::ptr_eq(known, download)) {
            downloads.remove(&download.id);
        }
    }
}

impl Download {
    /// Notes that this node asks a peer for a block of it, or is asked for one.
    pub fn note_block(&self) {
        *self.last_block.lock() = Some(Instant::now());
    }

    /// Whether this node has the origin's response, from which a peer may fetch another block.
    pub fn awaits_blocks(&self) -> bool {
        self.route.is_none() && self.is_in_blocks()
    }

    fn is_in_blocks(&self) -> bool {
        self.last_block.lock().is_some_and(|last| last.elapsed() < IDLE_MAX)
    }
}
