#![doc = include_str!("../README.md")]
//!
//! ## Structure
//!
//! ```text
//!   record in the catalog (head) ─▶ root ─▶ leaves: key → file ─▶ block list ─▶ data blocks
//!                                   └──────────── index blocks ─────────────┘
//! ```
//!
//! Everything below the head is an immutable block that is named by its hash. A write stores new blocks first. Then
//! one log entry replaces the head and purges what changed.
//!
//! | file | what it holds |
//! | --- | --- |
//! | `handle`, `releases` | [`Bucket`]: the operations on files and on releases |
//! | `block`, `file`, `head` | what is stored; `starling_api::buckets` has the encoding of the index |
//! | `content` | files as sequences of blocks: uploads and reads |
//! | `tree` | the copy-on-write index |
//! | `package` | a tree of files within one file |
//! | `commit` | batches of changes, and the compare-and-swap of the head |
//! | `placement`, `replicas` | which nodes hold a block, and how it gets there |
//! | `rpc` | requests between nodes |
//! | `disk` | the blocks of this node |
//! | `share` | how much one service may store |
//! | `home` | the region and the node that commit |
//! | `backup`, `lineage`, `merge` | copies of heads; which writes a head contains; joining two heads |
//! | `problems` | lost blocks and conflicts, for the status |
//! | `repair` | re-replication and garbage collection |
//! | `handover`, `export` | the blocks of a node that is taken away; a whole bucket in a backup |
//! | `site` | a bucket as a web site |

#![warn(clippy::print_stdout, clippy::print_stderr)]

mod backup;
mod block;
mod commit;
mod content;
mod disk;
mod export;
mod file;
mod handle;
mod handover;
mod head;
mod home;
mod lineage;
mod merge;
mod metrics;
mod package;
mod placement;
mod problems;
mod releases;
mod repair;
mod replicas;
mod rpc;
mod settings;
mod share;
mod site;
#[cfg(test)]
mod tests;
mod tree;

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use starling_api::buckets::codec;
pub use starling_api::buckets::{
    Changes, Copies, FUNCTIONS_SUFFIX, Holder, MESSAGE_BYTES_MAX, Manifest, ManifestFile, PACKAGE_FILES_MAX,
    RELEASE_FILES_MAX, Receipt, ReleaseInfo, Released, Summary,
    block::{BLOCK_BYTES, BlockId},
    error::BucketError,
    file::{Content, File, check_file_length, check_key},
    inventory::Inventory,
};
use starling_base::{clock::Clock, tasks::Tasks, trust::Trust};
pub use starling_inputs::site::pushed::{RULE_FILES, check_rules};
use starling_link::Link;
use starling_proto::{
    NodeId,
    members::View,
    purge::{Catalog, Change, EntryId, Region, Stamp},
    roster::{Lagging, Roster},
};
use tokio::{sync::watch, time::Instant};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use self::{
    content::ByteStream,
    file::{Condition, content_type, is_asset},
    handle::{Bucket, Progress},
    handover::HAND_OVER_TIMEOUT,
    package::Package,
    placement::Member,
    settings::{BucketSettings, Settings},
    share::{service_of, stored_bytes},
    site::{Lookup, SiteRequest, SiteResponse},
};
use self::{disk::Disk, placement::Topology};

/// Requests wait this long for a node that has started, or returned, to catch up with the logs.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// On a full disk the cache gives way in steps of this size.
const SHRINK_BYTES: u64 = 64 << 20;

/// The buckets of all services, as this node reaches them; a cheap handle.
#[derive(Clone)]
pub struct Buckets(Arc<Shared>);

pub struct Parts {
    pub settings: Settings,
    pub me: Member,
    pub clock: Clock,
    /// Whether the catalog is up to date.
    pub trust: Trust,
    /// The catalog, which has the head of each bucket.
    pub catalog: watch::Receiver<Arc<Catalog>>,
    /// How far the logs are applied.
    pub stamps: watch::Receiver<Stamp>,
    /// The other nodes, if there is a mesh.
    pub mesh: Option<(Link, watch::Receiver<Arc<View>>)>,
    /// The services and the region's log.
    pub host: Arc<dyn Host>,
    pub tasks: TaskTracker,
    pub stop: CancellationToken,
}

/// The buckets' interface to the rest of the node.
pub trait Host: Send + Sync {
    /// The names of the services that have a bucket.
    fn names(&self) -> Vec<String>;
    /// The bucket settings of a service.
    fn settings(&self, service: &str) -> Option<BucketSettings>;
    /// The leader of this node's region. A node without a mesh leads itself.
    fn leader(&self) -> Option<NodeId>;
    /// Commits a change in this node's region, and in no other. It is applied here when this returns.
    fn commit(&self, change: Change, deadline: Instant) -> BoxFuture<'_, Result<EntryId, BucketError>>;
    /// Waits, for a bounded time, until all live nodes have applied an entry.
    fn progress(&self, id: EntryId) -> BoxFuture<'_, Progress>;

    /// Whether a service must leave room for others.
    #[doc(hidden)]
    fn has_several_services(&self) -> bool {
        false
    }

    /// The bytes that the cache holds on the disk of the buckets.
    fn cache_bytes(&self) -> u64 {
        0
    }

    /// Has the cache delete about so many bytes.
    fn shrink_cache(&self, _bytes: u64) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

struct Shared {
    parts: Parts,
    disk: Disk,
    pages: tree::PageCache,
    rules: site::RuleCache,
    buffers: block::Budget,
    /// For small uploads, which must not wait behind slow films.
    small_buffers: block::Budget,
    /// Held while the copy of a head is compared and written.
    backups: tokio::sync::Mutex<()>,
    transfers: rpc::Transfers,
    queues: commit::Queues,
    counters: metrics::Counters,
    /// When a request first found this node behind the logs.
    behind_since: Mutex<Option<Instant>>,
    health: Mutex<BTreeMap<String, problems::Health>>,
    /// Names this process in the lineage of heads.
    writer: u64,
    /// It is set from the start of the hand-over. The node's copies then no longer count.
    is_leaving: AtomicBool,
}

impl Buckets {
    /// Nothing is read from the disk until it is needed.
    pub fn new(parts: Parts) -> Self {
        Self(Arc::new(Shared {
            disk: Disk::new(&parts.settings),
            pages: tree::PageCache::default(),
            rules: site::RuleCache::default(),
            // A large upload takes 16 MiB of these 128 MiB.
            buffers: block::Budget::of_blocks(32),
            small_buffers: block::Budget::of_blocks(4),
            backups: tokio::sync::Mutex::default(),
            transfers: rpc::Transfers::default(),
            queues: commit::Queues::default(),
            counters: metrics::Counters::default(),
            behind_since: Mutex::default(),
            health: Mutex::default(),
            writer: rand::random::<u32>().into(),
            is_leaving: AtomicBool::new(false),
            parts,
        }))
    }

    /// The services that have a bucket.
    pub fn names(&self) -> Vec<String> {
        self.0.parts.host.names()
    }

    pub fn open(&self, service: &str) -> Result<Bucket, BucketError> {
        let settings = self.0.parts.host.settings(service);
        Ok(self.with(service, settings.ok_or_else(|| BucketError::NoBucket(service.to_owned()))?))
    }

    /// Also opens the content retained from a service that was deleted or no longer has a `bucket`.
    pub fn open_retained(&self, service: &str) -> Result<Bucket, BucketError> {
        self.open(service).or_else(|error| {
            let head = self.with(service, BucketSettings::default()).head()?.ok_or(error)?;
            Ok(self.with(service, BucketSettings { copies: head.copies, ..BucketSettings::default() }))
        })
    }

    /// The bucket of a service whose settings the caller has.
    pub fn with(&self, service: &str, settings: BucketSettings) -> Bucket {
        Bucket {
            shared: Arc::clone(&self.0),
            name: service.into(),
            settings,
            space: head::Space::Live,
            charge: share::Charge::ToShare,
        }
    }

    /// Whether this node hears from all durable nodes, so that none is making changes apart from it.
    pub fn is_mesh_whole(&self) -> bool {
        let (parts, topology) = (&self.0.parts, self.0.topology());
        parts.trust.is_fenced(parts.clock.up_ms()) && topology.down.is_empty() && topology.suspects.is_empty()
    }

    /// Whether this node has caught up with the logs. It waits if the node has only just fallen behind.
    pub async fn caught_up(&self) -> bool {
        self.0.caught_up().await
    }
}

impl Shared {
    async fn caught_up(&self) -> bool {
        while !self.parts.trust.is_caught_up() {
            let behind_for = self.behind_since.lock().get_or_insert_with(Instant::now).elapsed();
            if behind_for > CATCH_UP_TIMEOUT || self.parts.trust.has_left() {
                return false;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        *self.behind_since.lock() = None;
        true
    }

    fn topology(&self) -> Topology {
        let Some((_, view)) = &self.parts.mesh else { return Topology::alone(self.parts.me.clone()) };
        let catalog = Arc::clone(&self.parts.catalog.borrow());
        Topology::of(&view.borrow(), &catalog)
    }

    fn lagging(&self) -> Lagging {
        Lagging::of(&self.parts.catalog.borrow())
    }

    /// Whether a bucket's home will never commit again, as that of a lone node that has joined a mesh.
    fn is_closed(&self, home: &str) -> bool {
        let Some((_, view)) = &self.parts.mesh else { return false };
        view.borrow().members.values().all(|member| member.profile.ticket.claim.region != home)
            && Roster::of(&self.parts.catalog.borrow()).is_closed(&Region::new(home))
    }

    /// Runs a write, and repeats it while the cache can make room. The cache can be fetched again, and a bucket cannot.
    async fn with_room<T, F: Future<Output = io::Result<T>>>(
        &self,
        write: impl Fn() -> F,
    ) -> Result<T, BucketError> {
        let host = &self.parts.host;
        for _ in 0..host.cache_bytes().div_ceil(SHRINK_BYTES) {
            match write().await {
                Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                    host.shrink_cache(SHRINK_BYTES).await
                }
                written => return written.map_err(|error| self.disk_error(&error)),
            }
        }
        write().await.map_err(|error| self.disk_error(&error))
    }

    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.parts.tasks.start_until(&self.parts.stop, work);
    }

    /// An error of this node's disk, with the node's name.
    fn disk_error(&self, error: &io::Error) -> BucketError {
        let node = &self.parts.me.name;
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                BucketError::Full(format!("the disk of {node} is full: {error}"))
            }
            io::ErrorKind::NotFound => BucketError::Missing(format!("{node} has no copy")),
            _ => BucketError::Unavailable(format!("the disk of {node} failed: {error}")),
        }
    }
}
