#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod codec;
mod collector;
mod cookies;
mod counts;
mod database;
mod peers;
mod places;
mod purges;
mod query;
mod reasons;
pub mod released;
mod replication;
mod report;
mod table;
#[cfg(test)]
mod tests;
mod timings;
mod top;
pub mod usage;

use std::{path::PathBuf, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
pub use starling_api::{
    analytics::{
        ContentFigures, Coverage, Figures, Group, MissReason, SET_COOKIE_DAYS, Timing, TimingGroup,
        TimingsReport, TopCookie, TopLists, TopPlace, TopReport, TopUrl, TrafficReport,
    },
    mesh::Missing,
};
use starling_base::{clock::Clock, tasks::spawn_blocking};
use starling_edge::Edge;
pub use starling_link::rpc::EARLIER_RELEASE;
use starling_link::rpc::{self, CallError};
use starling_proto::NodeId;
use starling_store::Store;
use tokio::{
    sync::{Mutex, Notify, Semaphore},
    time::timeout,
};

use self::{
    collector::Collector,
    database::{Batch, Database},
    query::Scan,
    replication::Replicas,
    usage::{Accounts, Meter, Month},
};
pub use self::{cookies::OriginCookies, peers::Peers, purges::RecentPurge, query::Filter, table::Window};

/// Time for one use of the database, with the wait for its turn.
const DATABASE_TIMEOUT: Duration = Duration::from_secs(4);
/// A peer answers within [`DATABASE_TIMEOUT`], so a slow disk does not make it a suspect.
const CALL_TIMEOUT: Duration = Duration::from_secs(6);
/// Time for each of the steps at the end: the last write, the last copies, closing.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Threads that queries may occupy; replication may occupy as many.
const THREADS_MAX: usize = 2;

pub struct Parts {
    /// The directory of the database.
    pub dir: PathBuf,
    /// The edge, which counts.
    pub edge: Edge,
    /// The store, which has the regions' logs.
    pub store: Store,
    pub peers: Peers,
    pub clock: Clock,
}

/// The analytics of a node; a cheap handle.
#[derive(Clone)]
pub struct Analytics(Arc<Inner>, HiddenService);

/// The service that the queries of a handle count only if their filter names it.
type HiddenService = Option<String>;

struct Inner {
    edge: Edge,
    store: Store,
    peers: Peers,
    clock: Clock,
    database: Database,
    collector: Arc<Mutex<Collector>>,
    replicas: Mutex<Replicas>,
    accounts: parking_lot::Mutex<Accounts>,
    /// The last speeds that this node gathered, and when.
    speeds: Mutex<Option<(u64, starling_rum::Measured)>>,
    /// Wakes the replication after a write.
    written: Notify,
    query_threads: Arc<Semaphore>,
    copy_threads: Arc<Semaphore>,
}

/// Why a node's analytics are unavailable.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("its analytics database failed: {0}")]
    Database(#[from] rocksdb::Error),
    /// Bytes on disk or from a peer have another format.
    #[error("its analytics cannot be read: {0}")]
    Format(String),
    /// The disk is slow, or the query is too large.
    #[error("its analytics database did not answer in time")]
    Timeout,
    /// The database is closed, or the node cannot be asked.
    #[error("{0}")]
    Unavailable(String),
}

/// Requests between nodes. New variants go at the end.
#[derive(Serialize, Deserialize)]
enum Request {
    Replicate(Batch),
    Traffic(Scan),
    Top(Scan),
    Places(Scan),
    Reasons(Scan),
    Timings(Scan),
    Probes(Scan),
    Speeds,
    Cookies(Scan),
    Ledger(Month, Filter),
}

impl Analytics {
    /// The database is opened at its first use.
    pub fn new(Parts { dir, edge, store, peers, clock }: Parts) -> Self {
        let inner = Inner {
            edge: edge.clone(),
            store,
            peers,
            clock,
            database: Database::new(dir),
            collector: Arc::new(Mutex::new(Collector::new(edge))),
            replicas: Mutex::default(),
            accounts: parking_lot::Mutex::default(),
            speeds: Mutex::default(),
            written: Notify::new(),
            query_threads: Arc::new(Semaphore::new(THREADS_MAX)),
            copy_threads: Arc::new(Semaphore::new(THREADS_MAX)),
        };
        Self(Arc::new(inner), None)
    }

    /// A handle whose queries count this service only if their filter names it.
    #[doc(hidden)]
    pub fn hiding(&self, service: Option<&str>) -> Self {
        Self(Arc::clone(&self.0), service.map(str::to_owned))
    }

    fn hidden_service(&self) -> Option<&str> {
        self.1.as_deref()
    }

    /// Collects, replicates and enforces monthly limits until it is dropped.
    #[starling_base::boxed]
    pub async fn run(self) {
        tokio::join!(self.keep_collecting(), self.keep_replicating(), Meter::of(&self).run());
    }

    /// Writes and replicates the last counts. The link must still be open.
    #[starling_base::boxed]
    pub async fn close(self) {
        let _ = timeout(CLOSE_TIMEOUT, self.flush()).await;
        let _ = timeout(CLOSE_TIMEOUT, Meter::of(&self).save()).await;
        let _ = timeout(CLOSE_TIMEOUT, self.replicate()).await;
        let _ = timeout(CLOSE_TIMEOUT, spawn_blocking(move || self.0.database.close())).await;
    }

    /// Answers the [`rpc::Analytics`] of a peer.
    #[starling_base::boxed]
    pub async fn answer(&self, from: NodeId, request: &[u8]) -> Result<Vec<u8>, Error> {
        let this = self.clone();
        match codec::decode(request)? {
            Request::Replicate(batch) => {
                let accept = move || codec::encode(&this.0.database.accept(from, batch)?);
                blocking(&self.0.copy_threads, accept).await
            }
            Request::Traffic(scan) => self.scan::<query::Traffic>(scan).await,
            Request::Top(scan) => self.scan::<top::Top>(scan).await,
            Request::Places(scan) => self.scan::<places::Places>(scan).await,
            Request::Reasons(scan) => self.scan::<reasons::Reasons>(scan).await,
            Request::Timings(scan) => self.scan::<starling_rum::Timings>(scan).await,
            Request::Probes(scan) => self.scan::<timings::Probes>(scan).await,
            Request::Cookies(scan) => self.scan::<cookies::Cookies>(scan).await,
            Request::Ledger(month, filter) => codec::encode(&Meter::of(self).ledger(month, &filter).await?),
            Request::Speeds => codec::encode(&self.speeds_and_limits().await),
        }
    }

    /// Asks a node, which may be this one.
    async fn ask<T: DeserializeOwned>(&self, node: NodeId, request: &Request) -> Result<T, Error> {
        let request = codec::encode(request)?;
        if node == self.0.peers.me {
            return codec::decode(&self.answer(node, &request).await?);
        }
        read(self.0.peers.nodes.call(node, rpc::Analytics { request: request.into() }, CALL_TIMEOUT).await)
    }

    /// Asks these nodes, through the delegates of large PoPs.
    async fn ask_all<T: DeserializeOwned>(
        &self,
        mut nodes: Vec<NodeId>,
        request: &Request,
    ) -> Vec<(NodeId, Result<T, Error>)> {
        let me = self.0.peers.me;
        let is_asked_too = nodes.extract_if(.., |node| *node == me).count() > 0;
        let here = async { if is_asked_too { Some((me, self.ask(me, request).await)) } else { None } };
        let elsewhere = async {
            let Ok(encoded) = codec::encode(request) else {
                return Vec::from_iter(
                    nodes.iter().map(|node| (*node, Err(Error::Format("the query is too long".to_owned())))),
                );
            };
            let replies = self
                .0
                .peers
                .nodes
                .ask_all(nodes, rpc::Analytics { request: encoded.into() }, CALL_TIMEOUT)
                .await;
            replies.into_iter().map(|(node, reply)| (node, read(reply))).collect()
        };
        let (here, mut all) = tokio::join!(here, elsewhere);
        all.extend(here);
        all
    }
}

fn read<T: DeserializeOwned>(reply: Result<impl AsRef<[u8]>, CallError>) -> Result<T, Error> {
    match reply {
        Ok(answer) => codec::decode(answer.as_ref()),
        Err(CallError::OtherReply) => Err(Error::Format("the reply is of another kind".to_owned())),
        Err(error) => Err(Error::Unavailable(error.to_string())),
    }
}

/// Runs `work` on one of `threads`. Work that hangs keeps its permit, so a stalled disk occupies no more than these.
async fn blocking<T: Send + 'static>(
    threads: &Arc<Semaphore>,
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let done = async {
        let permit = Arc::clone(threads).acquire_owned().await;
        let task = spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        task.await.map_err(|error| Error::Unavailable(error.to_string()))?
    };
    timeout(DATABASE_TIMEOUT, done).await.unwrap_or(Err(Error::Timeout))
}
