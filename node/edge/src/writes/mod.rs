//! A successful unsafe request invalidates its URLs in the whole mesh (guarantee P17).
//!
//! | step | file | what happens |
//! | --- | --- | --- |
//! | 1 | `mod` | The writer's node notes the URLs, and adds them to a batch. |
//! | 2 | `notice` | It sends the batch to every node. Each notes the URLs, and replies which of them it may have stored. |
//! | 3 | `marks`, `checks` | What a node has noted outdates its objects, its fetches in flight and its peers' responses. |
//! | 4 | `log` | The URLs that some node may have stored become a purge, within the service's budget. |
//!
//! Notices make a write visible at once, but live in memory. The purge covers the nodes that restart, were absent, or run a
//! release without notices.
//!
//! Invariants:
//! - A node notes a URL before it looks whether it has stored it, and a fill commits before it looks for notes. So a
//!   former version is either reported or removed.
//! - A node that does not reply may have stored every URL.
//! - No bound drops a write. A full table revalidates more, and so does an exhausted budget.

mod checks;
mod log;
mod marks;
pub mod notice;

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use starling_proto::purge::Versions;
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, sleep_until, timeout},
};

pub(crate) use self::checks::PeerTimes;
use self::{log::Backlogs, marks::Marks, notice::Notice};
use crate::{Shared, metrics::WriteCounters};

/// A batch with this much text leaves at once.
const BATCH_BYTES: usize = 32 << 10;
/// The pause between two batches grows with the mesh, since every node receives those of all others.
const PAUSE_PER_NODE: Duration = Duration::from_micros(500);
/// It also grows with the batches in flight, since each takes a connection to a peer that is slow already.
const PAUSE_PER_BATCH: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// A further batch sends no notices, and so goes to the log alone.
const BATCHES_IN_FLIGHT_MAX: usize = 256;
/// Visitors take only so many of the node's places for commits, so that an operator's purge need not queue.
const COMMITS_MAX: usize = 8;
/// The longest that a writer's response waits for other nodes and the log.
const WRITER_WAIT_MAX: Duration = Duration::from_millis(500);

pub struct Writes {
    marks: Marks,
    outbox: Mutex<Outbox>,
    batches_in_flight: Semaphore,
    backlogs: Backlogs,
    commits: Semaphore,
    pub counters: WriteCounters,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WrittenUrl {
    pub service: String,
    /// As purges name it.
    pub url: String,
}

/// What one unsafe request has changed.
pub struct Write {
    pub urls: Vec<WrittenUrl>,
    /// A function has made the request for another URL. No stored object shows that it answers requests for that one.
    pub has_hidden_names: bool,
    /// The client is likely to read one of the URLs next.
    pub is_read_next: bool,
}

#[derive(Default)]
struct Outbox {
    batch: Batch,
    /// When the next batch may leave.
    due: Option<Instant>,
    has_task: bool,
}

#[derive(Default)]
struct Batch {
    urls: Vec<WrittenUrl>,
    /// For each URL, whether some node may have stored it.
    is_stored: Vec<bool>,
    bytes: usize,
    /// Dropping it releases the writers that wait.
    pending: watch::Sender<()>,
}

impl Default for Writes {
    fn default() -> Self {
        Self {
            marks: Marks::default(),
            outbox: Mutex::default(),
            batches_in_flight: Semaphore::new(BATCHES_IN_FLIGHT_MAX),
            backlogs: Backlogs::default(),
            commits: Semaphore::new(COMMITS_MAX),
            counters: WriteCounters::default(),
        }
    }
}

impl Shared {
    /// Invalidates the URLs of a write at this node, and begins to do so at all others.
    ///
    /// It waits for the nodes of this region if the writer may look at the result. A beacon or an API call does not.
    pub(crate) async fn invalidate_written(self: &Arc<Self>, write: Write) {
        let (sender, noted) = tokio::sync::oneshot::channel();
        let shared = Arc::clone(self);
        // The origin has acted, so a client that leaves must not cancel this.
        self.spawn(async move {
            let is_stored = shared.note_writes(&write.urls, &Versions::default()).await;
            let waits = write.is_read_next || is_stored.contains(&true);
            let pending = shared.add_to_batch(write, is_stored);
            if waits {
                let _ = sender.send(pending);
            }
        });

        let Ok(mut pending) = noted.await else { return };
        // The channel carries no values, and closes with its batch. That goes on after the timeout.
        let _ = timeout(WRITER_WAIT_MAX, pending.changed()).await;
    }

    /// Outdates what this node has or is fetching of these URLs, and returns for each whether it may be stored here.
    /// `writers_stamp` has the purges that the writer's node had applied.
    async fn note_writes(&self, urls: &[WrittenUrl], writers_stamp: &Versions) -> Vec<bool> {
        let (marks, now) = (&self.writes.marks, self.clock.now_ms());
        let mut stamp = Versions::clone(&self.store.stamp());
        for (region, version) in writers_stamp.iter() {
            stamp.raise(region, version);
        }
        let stamp = Arc::new(stamp);
        marks.note_recent(urls, now);

        self.store.prepare_stored_urls().await;
        let mark_if_stored = |written: &WrittenUrl| {
            let WrittenUrl { service, url } = written;
            let is_stored = self.store.may_have_url(service, url) || marks.is_other_name(service, url);
            if is_stored {
                let dropped = marks.mark(&self.store, written, now, &stamp);
                self.writes.counters.overflows.add(dropped);
            }
            is_stored
        };
        urls.iter().map(mark_if_stored).collect()
    }

    /// Returns a channel that closes when the writer need wait no longer.
    fn add_to_batch(self: &Arc<Self>, write: Write, is_stored_here: Vec<bool>) -> watch::Receiver<()> {
        let mut outbox = self.writes.outbox.lock();
        let batch = &mut outbox.batch;
        for (written, is_stored) in write.urls.into_iter().zip(is_stored_here) {
            batch.bytes += written.service.len() + written.url.len();
            batch.urls.push(written);
            batch.is_stored.push(is_stored || write.has_hidden_names);
        }
        let pending = batch.pending.subscribe();

        if batch.bytes >= BATCH_BYTES {
            self.spawn(Arc::clone(self).spread(std::mem::take(batch)));
        } else if !outbox.has_task {
            outbox.has_task = true;
            self.spawn(Arc::clone(self).send_batch_at(outbox.due));
        }
        pending
    }

    async fn send_batch_at(self: Arc<Self>, due: Option<Instant>) {
        if let Some(due) = due.filter(|due| *due > Instant::now()) {
            sleep_until(due).await;
        }
        let pause = match &self.mesh {
            Some(mesh) => {
                let in_flight = BATCHES_IN_FLIGHT_MAX - self.writes.batches_in_flight.available_permits();
                let for_size = PAUSE_PER_NODE * mesh.view().members.len() as u32;
                for_size.max(PAUSE_PER_BATCH * (in_flight as u32 + 1)).min(PAUSE_MAX)
            }
            None => Duration::ZERO,
        };
        let batch = {
            let mut outbox = self.writes.outbox.lock();
            outbox.has_task = false;
            outbox.due = Some(Instant::now() + pause);
            std::mem::take(&mut outbox.batch)
        };
        if !batch.urls.is_empty() {
            self.spread(batch).await;
        }
    }

    /// Notifies the other nodes, and then logs what any node may have stored.
    async fn spread(self: Arc<Self>, batch: Batch) {
        let Batch { urls, mut is_stored, pending, .. } = batch;
        let notice = Notice { stamp: Versions::clone(&self.store.stamp()), is_for_pop: false, urls };
        let mut pending = Some(pending);

        if let Some(mesh) = &self.mesh {
            let stored_elsewhere = match self.writes.batches_in_flight.try_acquire() {
                Ok(_permit) => self.notify_mesh(mesh, &notice, || pending = None).await,
                Err(_) => None,
            };
            notice::merge(&mut is_stored, stored_elsewhere);
        }

        let counters = &self.writes.counters;
        let stored: Vec<WrittenUrl> =
            notice.urls.into_iter().zip(&is_stored).filter(|(_, is)| **is).map(|(url, _)| url).collect();
        counters.stored.add(stored.len() as u64);
        counters.unstored.add((is_stored.len() - stored.len()) as u64);
        // A writer that waits for the purge reads a version which that purge does not remove again.
        self.log_writes(stored).await;
        drop(pending);
    }
}
