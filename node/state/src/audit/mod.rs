//! The audit log: who purged or changed what.
//!
//! A node writes what was asked of it to files of its own, and sends copies to two other nodes. A query merges the files of all
//! nodes. The regions' logs are not used, since every purge would then cost two entries.

mod files;

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use http::StatusCode;
use parking_lot::Mutex;
pub use starling_api::audit::{AuditEntry, AuditFilter, AuditKind, Author, AuthorKind, USER_FIELD};
use starling_base::{
    access_log::timestamp,
    clock::unix_now,
    metrics::{Collector, Counter, Scrape, expose},
    tasks::spawn_blocking,
    tokens::Tokens,
};
use starling_edge::{PurgeObserver, describe_selector};
use starling_proto::purge::{Mode, Selector};
use tokio::sync::Notify;

use self::files::Files;

/// Entries that wait for the disk, and for the peers.
const QUEUE_MAX: usize = 8_192;
/// The pause after a write, in which a burst forms one batch.
const WRITE_PAUSE: Duration = Duration::from_millis(100);
/// The time for a write or a query, with the wait for its turn.
const DISK_TIMEOUT: Duration = Duration::from_secs(4);
const TEXT_CHARS_MAX: usize = 500;

/// A cheap handle to this node's audit log.
#[derive(Clone)]
pub struct Audit(Arc<Inner>);

#[derive(Default)]
struct Inner {
    node: String,
    /// It ends every id, and tells this process from those of other nodes.
    suffix: u32,
    queues: Mutex<Queues>,
    has_unwritten: Notify,
    has_unsent: Notify,
    files: Arc<tokio::sync::Mutex<Files>>,
    recorded: Counter,
    lost: Counter,
}

#[derive(Default)]
struct Queues {
    last_us: u128,
    unwritten: Vec<AuditEntry>,
    unsent: Vec<AuditEntry>,
}

/// An entry that is recorded when this is dropped, so also if its request is cancelled.
pub struct PendingEntry {
    audit: Audit,
    pub entry: AuditEntry,
    pub is_wanted: bool,
}

impl Audit {
    /// The directory is created at the first entry.
    pub fn new(node: String, dir: PathBuf) -> Self {
        Self(Arc::new(Inner {
            node,
            suffix: rand::random(),
            files: Arc::new(Files { dir }.into()),
            ..Inner::default()
        }))
    }

    /// Gives the entry its id, time and node, and queues it.
    pub fn record(&self, mut entry: AuditEntry) {
        for text in
            [Some(&mut entry.target), entry.service.as_mut(), entry.detail.as_mut()].into_iter().flatten()
        {
            *text = printable(text);
        }
        let mut queues = self.0.queues.lock();
        queues.last_us = unix_now().as_micros().max(queues.last_us + 1);
        entry.id = format!("{:014x}-{:08x}", queues.last_us, self.0.suffix);
        entry.time = timestamp((queues.last_us / 1_000) as u64);
        entry.node.clone_from(&self.0.node);
        if has_room(&queues.unsent, &entry) {
            queues.unsent.push(entry.clone());
        }
        drop(queues);
        self.0.recorded.increment();
        self.0.has_unsent.notify_one();
        self.keep(vec![entry]);
    }

    /// Records a change that came through no API.
    pub fn record_own(&self, action: &str, service: Option<&str>, detail: String) {
        self.record(AuditEntry {
            author: Author::node(&self.0.node),
            action: action.to_owned(),
            service: service.map(str::to_owned),
            detail: Some(detail),
            status: Some(StatusCode::OK.as_u16()),
            ..AuditEntry::default()
        });
    }

    pub fn begin(&self, entry: AuditEntry, is_wanted: bool) -> PendingEntry {
        PendingEntry { audit: self.clone(), entry, is_wanted }
    }

    /// Records the purges of the `PURGE` method.
    #[doc(hidden)]
    pub fn observe_purges(&self, tokens: Tokens) -> PurgeObserver {
        let audit = self.clone();
        Box::new(move |headers, address, purge| {
            let (kind, name) = match tokens.authorise_purge(headers, &purge.service) {
                Some(token) => (AuthorKind::Token, token.name.clone()),
                None => (AuthorKind::Address, address.to_string()),
            };
            let entry = AuditEntry {
                kind: AuditKind::Purge,
                author: Author::of_request(kind, Some(name), headers),
                action: "purgeMethod".to_owned(),
                service: Some(purge.service.clone()),
                detail: Some(describe_purge(&purge.selectors, purge.mode)),
                ..AuditEntry::default()
            };
            let pending = audit.begin(entry, true);
            Box::new(move |status| pending.end(status))
        })
    }

    /// Writes entries as they come, until it is dropped.
    pub async fn run(self) {
        loop {
            self.0.has_unwritten.notified().await;
            self.flush().await;
            tokio::time::sleep(WRITE_PAUSE).await;
        }
    }

    /// Writes what is queued. A failure is logged and counted.
    pub async fn flush(&self) {
        if self.with_files(|_| Ok(())).await.is_err() {
            self.0.has_unwritten.notify_one();
        }
    }

    /// Queues entries for the disk as they are.
    #[doc(hidden)]
    pub fn keep(&self, entries: Vec<AuditEntry>) {
        let unwritten = &mut self.0.queues.lock().unwritten;
        for entry in entries {
            if has_room(unwritten, &entry) { unwritten.push(entry) } else { self.0.lost.increment() }
        }
        self.0.has_unwritten.notify_one();
    }

    /// Waits for entries of which the peers have no copy.
    #[doc(hidden)]
    pub async fn take_unsent(&self) -> Vec<AuditEntry> {
        self.0.has_unsent.notified().await;
        std::mem::take(&mut self.0.queues.lock().unsent)
    }

    /// This node's entries and copies that match, the newest first.
    #[doc(hidden)]
    pub async fn read(&self, filter: AuditFilter) -> io::Result<Vec<AuditEntry>> {
        self.with_files(move |files| files.read(&filter)).await
    }

    /// Writes what is queued, and then runs `work`. A disk that hangs keeps the lock, and so occupies only one thread.
    async fn with_files<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Files) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let done = async {
            let files = Arc::clone(&self.0.files).lock_owned().await;
            let this = Arc::clone(&self.0);
            let task = spawn_blocking(move || {
                let entries = std::mem::take(&mut this.queues.lock().unwritten);
                if let Err(error) = files.append(&entries) {
                    this.lost.add(entries.len() as u64);
                    tracing::error!(%error, dir = %files.dir.display(), "the audit log cannot be written");
                }
                work(&files)
            });
            task.await?
        };
        tokio::time::timeout(DISK_TIMEOUT, done).await?
    }
}

impl Collector for Audit {
    fn collect(&self, out: &mut Scrape) {
        expose! { out;
            /// Entries that this node added to the audit log.
            counter starling_audit_entries_total = &self.0.recorded;
            /// Entries and copies that this node could not write to its audit log.
            counter starling_audit_lost_total = &self.0.lost;
        }
    }
}

impl PendingEntry {
    pub fn end(mut self, status: StatusCode) {
        self.entry.status = Some(status.as_u16());
    }
}

impl Drop for PendingEntry {
    fn drop(&mut self) {
        if self.is_wanted {
            self.audit.record(std::mem::take(&mut self.entry));
        }
    }
}

/// Whether a queue takes an entry. Half of its room is reserved for changes.
fn has_room(queue: &[AuditEntry], entry: &AuditEntry) -> bool {
    queue.len() < if entry.kind == AuditKind::Change { QUEUE_MAX } else { QUEUE_MAX / 2 }
}

/// Lists the first selectors of a purge, without the values of long query parameters.
pub fn describe_purge(selectors: &[Selector], mode: Mode) -> String {
    const LISTED: usize = 5;
    let describe = |selector: &Selector| match selector {
        Selector::Service => "all".to_owned(),
        other => describe_selector(other),
    };
    let soft = if mode == Mode::Soft { "soft: " } else { "" };
    let count =
        if selectors.len() > LISTED { format!("{} selectors: ", selectors.len()) } else { String::new() };
    format!("{soft}{count}{}", Vec::from_iter(selectors.iter().take(LISTED).map(describe)).join(", "))
}

/// Shortens a client's text, and keeps it from steering a terminal.
fn printable(text: &str) -> String {
    let text = starling_base::text::printable(text);
    let mut chars = text.chars();
    let kept: String = chars.by_ref().take(TEXT_CHARS_MAX).collect();
    if chars.next().is_some() { kept + "..." } else { kept }
}
