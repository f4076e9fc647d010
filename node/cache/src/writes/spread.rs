//! Notes the writes of this node and of others, and spreads its own in batches.

use std::{
    borrow::Cow,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use starling_base::{clock::Clock, trust::Trust};
use starling_cluster::purges::Purges;
use starling_proto::{
    UnixMs,
    purge::{Purged, Subject, Versions},
    wire::{Answer, Fetch, Refusal},
};
use starling_service::{RoutedRequest, service::Service};
use starling_store::Store;
use tokio::{
    sync::{Semaphore, oneshot, watch},
    time::{Instant, sleep_until, timeout},
};

use super::{
    log::{WRITER_WAIT_MAX, WriteLog},
    marks::{Marks, WrittenUrl},
    notice::{self, Notice, Notifier},
};
use crate::{background::Background, mesh::Mesh, metrics::WriteCounters};

/// The longest that a writer waits for a process that is starting.
const SUCCESSOR_WAIT_MAX: Duration = Duration::from_secs(5);
/// A batch with this much text leaves at once.
const BATCH_BYTES: usize = 32 << 10;
/// The pause between two batches grows with the mesh, since every node receives those of all others.
const PAUSE_PER_NODE: Duration = Duration::from_micros(500);
/// It also grows with the batches in flight, since each takes a connection to a peer that is slow already.
const PAUSE_PER_BATCH: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(250);
// P17 promises that a write is seen within a second. No other timer holds its notice back.
const _: () = assert!(PAUSE_MAX.as_millis() <= 500, "half of the second is for the notice's way");
/// A further batch sends no notices, and so goes to the log alone.
const BATCHES_IN_FLIGHT_MAX: usize = 256;
/// For this long after a write, a peer may not have received its notice. Later the peer judges its own objects, whose
/// times it knows exactly.
const SPREAD_MS: u64 = 2_000;

/// What a write invalidates, in the form that goes to the process which has taken over.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PassedWrite {
    Urls(Vec<WrittenUrl>),
    Groups { service: String, names: Vec<String> },
}

/// Sends a write to another process. It arrives also if the future is dropped.
pub type PassOn = Box<dyn Fn(PassedWrite) -> BoxFuture<'static, ()> + Send + Sync>;

pub struct Writes {
    store: Store,
    clock: Clock,
    background: Background,
    marks: Marks,
    outbox: Mutex<Outbox>,
    batches_in_flight: Semaphore,
    /// `None` on a standalone node.
    notifier: Option<Notifier>,
    log: Arc<WriteLog>,
    /// It is set when a hand-over begins.
    pub successor: OnceLock<PassOn>,
    pub counters: Arc<WriteCounters>,
}

/// What is known of the age of a peer's response, on this node's clock.
#[derive(Clone, Copy)]
pub struct PeerTimes {
    /// When the origin was asked for it, at the earliest.
    pub asked_ms: UnixMs,
    /// When this node asked the peer. The peer may have answered at once, however late the answer arrives.
    pub sent_ms: UnixMs,
}

/// What one unsafe request has changed.
pub struct Write {
    pub urls: Vec<WrittenUrl>,
    /// The request was made for another URL. No stored object shows that it answers requests for that one.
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

impl Writes {
    pub(crate) fn new(
        store: Store,
        clock: Clock,
        trust: Trust,
        purges: Purges,
        mesh: Option<Arc<Mesh>>,
        background: Background,
    ) -> Self {
        let counters = Arc::<WriteCounters>::default();
        let log = WriteLog::new(purges, clock, mesh.clone(), background.clone(), Arc::clone(&counters));
        Self {
            store,
            clock,
            background,
            marks: Marks::default(),
            outbox: Mutex::default(),
            batches_in_flight: Semaphore::new(BATCHES_IN_FLIGHT_MAX),
            notifier: mesh.map(|mesh| Notifier { mesh, trust, counters: Arc::clone(&counters) }),
            log: Arc::new(log),
            successor: OnceLock::new(),
            counters,
        }
    }

    /// What writes to a URL mean for a stored object that was requested from the origin at `asked_ms`.
    #[inline]
    pub fn written(&self, service: &str, url: &str, asked_ms: UnixMs) -> Purged {
        self.marks.judge(&self.store, service, url, asked_ms)
    }

    /// What writes to the parts of a stored object mean for it.
    pub fn parts_written(&self, subject: Subject<'_>, asked_ms: UnixMs) -> Purged {
        let of_parts = subject.part_urls().map(|url| self.written(subject.service, &url, asked_ms));
        of_parts.max().unwrap_or(Purged::No)
    }

    /// Lets later writes to the other URLs for which a request is made count as writes to stored URLs.
    pub fn note_other_names(&self, service: &Service, request: &RoutedRequest) {
        for url in &request.notes.urls {
            self.marks.note_other_name(&service.name, url);
        }
    }

    /// Whether a peer's stored response may precede a write that the peer did not know of when it answered.
    pub fn is_written_after_peers(&self, service: &str, url: &str, times: PeerTimes) -> bool {
        let written_ms = self.marks.recent_since(service, url, times.asked_ms);
        written_ms.is_some_and(|written_ms| times.sent_ms <= written_ms + SPREAD_MS)
            || self.written(service, url, times.asked_ms) == Purged::Hard
    }

    /// Whether a write may have followed a request that this node sent at `asked_ms`.
    pub fn is_written_since(&self, subject: Subject<'_>, asked_ms: UnixMs) -> bool {
        let marks = &self.marks;
        let mut urls = subject.part_urls().chain([Cow::Borrowed(subject.url)]);
        urls.any(|url| marks.recent_since(subject.service, &url, asked_ms).is_some())
    }

    /// Whether the recent writes no longer reach back to this time.
    pub fn has_forgotten_writes_since(&self, asked_ms: UnixMs) -> bool {
        self.marks.has_forgotten_since(asked_ms)
    }

    /// Commits the writes that wait for their service's budget.
    pub async fn flush(&self) {
        self.log.flush().await;
    }

    /// Answers a peer's notice. A node that drains does so too, since it still serves clients.
    pub async fn answer(self: &Arc<Self>, fetch: &Fetch) -> Result<Answer, Refusal> {
        let notice = Notice::of(fetch).ok_or(Refusal::NotServed)?;
        let (sender, reply) = oneshot::channel();
        let writes = Arc::clone(self);
        // The notice holds even if its sender gives up.
        self.background.spawn(async move {
            let pass_on = async { writes.notifier.as_ref()?.pass_on(&notice).await };
            let (mut stored, in_pop) = tokio::join!(writes.note_writes(&notice.urls, &notice.stamp), pass_on);
            notice::merge(&mut stored, in_pop);
            // A fetch in the millisecond of a write counts as preceding it, so the writer's next request must come later.
            tokio::time::sleep(Duration::from_millis(1)).await;
            let _ = sender.send(stored);
        });
        reply.await.map(notice::reply).map_err(|_| Refusal::Draining)
    }

    /// Passes a write on once a hand-over has begun. Returns whether this process has nothing left to invalidate.
    pub async fn leave_to_successor(&self, write: impl FnOnce() -> PassedWrite) -> bool {
        let Some(pass_on) = self.successor.get() else { return false };
        let passed = pass_on(write());
        let is_handed_over = self.store.is_handed_over();
        if is_handed_over {
            let _ = timeout(SUCCESSOR_WAIT_MAX, passed).await;
        }
        is_handed_over
    }

    /// Invalidates the URLs of a write at this node, and begins to do so at all others.
    ///
    /// It waits for the nodes of this region if the writer may look at the result. A beacon or an API call does not.
    pub async fn invalidate(self: &Arc<Self>, write: Write) {
        if self.leave_to_successor(|| PassedWrite::Urls(write.urls.clone())).await {
            return;
        }
        let (sender, noted) = oneshot::channel();
        let writes = Arc::clone(self);
        // The origin has acted, so a client that leaves must not cancel this.
        self.background.spawn(async move {
            let is_stored = writes.note_writes(&write.urls, &Versions::default()).await;
            let waits = write.is_read_next || is_stored.contains(&true);
            let pending = writes.add_to_batch(write, is_stored);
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
        let marks = &self.marks;
        let now = self.clock.now_ms();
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
                self.counters.overflows.add(dropped);
            }
            is_stored
        };
        urls.iter().map(mark_if_stored).collect()
    }

    /// Returns a channel that closes when the writer need wait no longer.
    fn add_to_batch(self: &Arc<Self>, write: Write, is_stored_here: Vec<bool>) -> watch::Receiver<()> {
        let mut outbox = self.outbox.lock();
        let batch = &mut outbox.batch;
        for (written, is_stored) in write.urls.into_iter().zip(is_stored_here) {
            batch.bytes += written.service.len() + written.url.len();
            batch.urls.push(written);
            batch.is_stored.push(is_stored || write.has_hidden_names);
        }
        let pending = batch.pending.subscribe();

        if batch.bytes >= BATCH_BYTES {
            self.background.spawn(Arc::clone(self).spread(std::mem::take(batch)));
        } else if !outbox.has_task {
            outbox.has_task = true;
            self.background.spawn(Arc::clone(self).send_batch_at(outbox.due));
        }
        pending
    }

    async fn send_batch_at(self: Arc<Self>, due: Option<Instant>) {
        if let Some(due) = due.filter(|due| *due > Instant::now()) {
            sleep_until(due).await;
        }
        let pause = match &self.notifier {
            Some(Notifier { mesh, .. }) => {
                let in_flight = BATCHES_IN_FLIGHT_MAX - self.batches_in_flight.available_permits();
                let for_size = PAUSE_PER_NODE * mesh.view().members.len() as u32;
                for_size.max(PAUSE_PER_BATCH * (in_flight as u32 + 1)).min(PAUSE_MAX)
            }
            None => Duration::ZERO,
        };
        let batch = {
            let mut outbox = self.outbox.lock();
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

        if let Some(notifier) = &self.notifier {
            let stored_elsewhere = match self.batches_in_flight.try_acquire() {
                Ok(_permit) => notifier.notify_mesh(&notice, || pending = None).await,
                Err(_) => None,
            };
            notice::merge(&mut is_stored, stored_elsewhere);
        }

        let counters = &self.counters;
        let stored: Vec<WrittenUrl> =
            notice.urls.into_iter().zip(&is_stored).filter(|(_, is)| **is).map(|(url, _)| url).collect();
        counters.stored.add(stored.len() as u64);
        counters.unstored.add((is_stored.len() - stored.len()) as u64);
        // A writer that waits for the purge reads a version which that purge does not remove again.
        self.log.add(stored).await;
        drop(pending);
    }
}
