//! The recent requests of this node, in memory, and searches in them.
//!
//! | file | what it holds |
//! | --- | --- |
//! | `block` | the packed form of requests |
//! | `store` | the blocks of all threads, and which one is dropped |
//! | `search` | which requests are wanted |
//! | `found` | the results, and how those of several nodes merge |

mod block;
mod found;
mod search;
mod store;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
pub use starling_api::requests::UrlFigures;
use starling_base::{
    access_log::{AccessLog, Record},
    clock::unix_now,
    memory::budget,
    metrics::{By, Scrape, expose},
    tasks::spawn_blocking,
};
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout_at},
};

use self::{found::Tally, search::Matcher, store::Store};
pub use self::{
    found::{Found, LIMIT_MAX, Ranking},
    search::Search,
};
use crate::NodeLabels;

const SEARCHES_MAX: usize = 2;
/// It includes the wait for a turn.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
const TOO_SLOW: &str = "its search took too long";

pub struct Recent {
    log: AccessLog,
    labels: Arc<NodeLabels>,
    store: Mutex<Option<Arc<Store>>>,
    turns: Arc<Semaphore>,
}

impl Recent {
    pub(crate) fn new(log: AccessLog, labels: Arc<NodeLabels>) -> Self {
        Self { log, labels, store: Mutex::default(), turns: Arc::new(Semaphore::new(SEARCHES_MAX)) }
    }

    /// With `None`, as before the first call, it keeps nothing.
    pub fn configure(&self, bytes_max: Option<u64>) {
        let mut store = self.store.lock();
        match (&*store, bytes_max.map(|bytes| bytes.min(budget().limit_bytes() / 256) as usize)) {
            (Some(kept), Some(bytes_max)) => kept.resize(bytes_max),
            (Some(kept), None) => {
                self.log.replace_subscriber(Some(&**kept), None);
                *store = None;
            }
            (None, Some(bytes_max)) => {
                let new = Arc::new(Store::new(bytes_max));
                *store = Some(Arc::clone(&new));
                self.log.replace_subscriber(None, Some(new));
            }
            (None, None) => {}
        }
    }

    /// The error is a message for the operator.
    pub async fn search(&self, search: Search) -> Result<Found, String> {
        let store =
            self.store.lock().clone().ok_or("it keeps no requests, because `requests.keep` is false")?;
        let (deadline, labels) = (Instant::now() + SEARCH_TIMEOUT, Arc::clone(&self.labels));
        let turn =
            timeout_at(deadline, Arc::clone(&self.turns).acquire_owned()).await.map_err(|_| TOO_SLOW)?;
        let scanning = spawn_blocking(move || {
            let _turn = turn;
            scan(&store, &search, &labels, deadline)
        });
        scanning.await.map_err(|error| error.to_string())?
    }

    pub(crate) fn expose(&self, out: &mut Scrape) {
        let (kinds, now) =
            (self.store.lock().as_ref().map(|store| store.usage()).unwrap_or_default(), unix_now());
        let by_kind = || store::KINDS.into_iter().zip(&kinds);
        let age = |oldest: Option<Duration>| now.saturating_sub(oldest.unwrap_or(now)).as_secs();
        expose! { out;
            /// Requests that the node keeps for searches.
            gauge starling_recent_requests = By("kind", by_kind().map(|(kind, usage)| (kind, usage.requests)));
            /// Age of the oldest request that the node keeps for searches.
            gauge starling_recent_requests_age_seconds = By("kind", by_kind().map(|(kind, usage)| (kind, age(usage.oldest))));
            /// Memory of the requests that the node keeps for searches.
            gauge starling_recent_requests_bytes = kinds.iter().map(|usage| usage.bytes).sum::<usize>();
        }
    }
}

fn scan(store: &Store, search: &Search, labels: &NodeLabels, deadline: Instant) -> Result<Found, String> {
    let (matcher, mut tally, mut record) = (Matcher::new(search)?, Tally::new(search), Record::default());
    for block in store.blocks() {
        if Instant::now() > deadline {
            return Err(TOO_SLOW.to_owned());
        }
        block.read(&mut record, |record| {
            if matcher.matches(record, labels) {
                tally.add(record, labels);
            }
        });
    }
    Ok(tally.finish())
}
