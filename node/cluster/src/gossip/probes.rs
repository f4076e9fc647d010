//! Non-blocking requests from gossip to the link, which limits their time.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use starling_link::{Caller, Peer, rpc};
use starling_proto::{
    NodeId,
    members::{Addresses, NewsRequest, PopNews},
    pace::Timer,
};
use tokio::sync::{mpsc, oneshot};

use super::{Probe, VerifiedHello, seeds};

/// Concurrent probes. Further ones are refused, and the caller retries later.
const UNDER_WAY_MAX: usize = 128;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Why an address is greeted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DialReason {
    /// A configured seed, by index.
    Seed(usize),
    /// A node that is wanted as a neighbour.
    Peer(NodeId),
    /// The last known address of an absent node.
    Absent,
}

pub(super) enum ProbeResult {
    Resolved {
        seed: usize,
        found: Result<Vec<SocketAddr>, String>,
    },
    Greeted {
        reason: DialReason,
        address: SocketAddr,
        peer_hello: Result<Box<VerifiedHello>, String>,
    },
    /// The link is short of CPU, or has closed.
    NotGreeted(DialReason),
    Probed {
        target: NodeId,
        via: Option<NodeId>,
        took: Option<Duration>,
    },
    News(Option<Vec<PopNews>>),
    /// No ping was sent, so nothing is known about the target.
    Unsent,
}

/// The probes in flight.
pub(super) struct Probes {
    to_link: mpsc::Sender<Probe>,
    under_way: FuturesUnordered<BoxFuture<'static, ProbeResult>>,
}

impl Probes {
    pub fn new(to_link: mpsc::Sender<Probe>) -> Self {
        Self { to_link, under_way: FuturesUnordered::new() }
    }

    /// How many more can be begun now.
    pub fn room(&self) -> usize {
        UNDER_WAY_MAX.saturating_sub(self.under_way.len()).min(self.to_link.capacity())
    }

    /// Looks up the addresses of a seed.
    pub fn resolve(&mut self, seed: usize, name: String) {
        let found = async move {
            let found = tokio::time::timeout(LOOKUP_TIMEOUT, seeds::resolve(&name)).await;
            let found = found.unwrap_or_else(|_| Err("the name lookup timed out".to_owned()));
            ProbeResult::Resolved { seed, found }
        };
        self.under_way.push(found.boxed());
    }

    /// Starts a greeting. Returns whether it started.
    pub fn greet(&mut self, reason: DialReason, address: SocketAddr) -> bool {
        let expected = match reason {
            DialReason::Peer(node) => Some(node),
            DialReason::Seed(_) | DialReason::Absent => None,
        };
        let (reply, replied) = oneshot::channel::<Result<VerifiedHello, String>>();
        let done = async move {
            let Ok(peer_hello) = replied.await else { return ProbeResult::NotGreeted(reason) };
            ProbeResult::Greeted { reason, address, peer_hello: peer_hello.map(Box::new) }
        };
        self.begin(Probe::Greet { address, expected, reply }, done.boxed())
    }

    /// Starts a ping. Returns whether it started.
    pub fn probe(&mut self, target: NodeId, addresses: Addresses, via: Option<(NodeId, Addresses)>) -> bool {
        let (reply, replied) = oneshot::channel();
        let through = via.map(|(node, _)| node);
        let done = replied.map(move |took| {
            took.map_or(ProbeResult::Unsent, |took| ProbeResult::Probed { target, via: through, took })
        });
        self.begin(Probe::Ping { target, via, addresses, reply }, done.boxed())
    }

    /// Starts a request for news. A node has one in flight at most.
    pub fn ask_for_news(&mut self, link: Arc<dyn Caller>, peer: Peer, request: NewsRequest) {
        let done = async move {
            let timeout = link.pace(Some(peer.id)).of(Timer::Call);
            ProbeResult::News(rpc::call(&*link, peer, rpc::News { request }, timeout).await.ok())
        };
        self.under_way.push(done.boxed());
    }

    fn begin(&mut self, probe: Probe, done: BoxFuture<'static, ProbeResult>) -> bool {
        let begun = self.room() > 0 && self.to_link.try_send(probe).is_ok();
        if begun {
            self.under_way.push(done);
        }
        begun
    }

    /// Waits for the next result, forever if no probe is in flight.
    pub async fn next(&mut self) -> ProbeResult {
        match self.under_way.next().await {
            Some(done) => done,
            None => std::future::pending().await,
        }
    }
}
