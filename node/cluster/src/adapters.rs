//! Translates between link and gossip: gossip sends its probes over the link, and learns from the link's traffic.

use std::{sync::Arc, time::Duration};

use starling_base::tasks::Tasks;
use starling_link::{AskErrorKind, Caller, Greeting, Peer, Report};
use starling_proto::{
    Backoff, NodeId,
    members::{Addresses, View},
    wire::{Call, Refusal, Reply},
};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::Instant,
};

use crate::gossip::{LinkUpdate, Probe, VerifiedHello};

/// The limit of concurrent probes. Further ones wait in their channel.
const PROBES_MAX: usize = 128;
/// The pauses before a ping is retried that met the local limit of calls.
const PING_AGAIN: Backoff = Backoff::from_millis(20, 1_000);

/// Pings other nodes over the link.
#[derive(Clone)]
pub struct Prober {
    link: Arc<dyn Caller>,
    view: watch::Receiver<Arc<View>>,
    ping_timeout: Duration,
}

impl Prober {
    #[doc(hidden)]
    pub fn new(link: Arc<dyn Caller>, view: watch::Receiver<Arc<View>>, ping_timeout: Duration) -> Self {
        Self { link, view, ping_timeout }
    }

    /// Answers [`Call::PingFor`], an indirect probe.
    pub async fn answer(&self, node: NodeId) -> Reply {
        let view = Arc::clone(&self.view.borrow());
        let Some(member) = view.members.get(&node).filter(|_| node != view.me) else {
            return Reply::PongOf(node, node == view.me);
        };
        match self.ping(node, member.profile.addresses).await {
            Ok(took) => Reply::PongOf(node, took.is_some()),
            Err(NotSent) => Reply::Refused(Refusal::Busy),
        }
    }

    #[doc(hidden)]
    #[starling_base::boxed]
    pub async fn run(self, mut probes: mpsc::Receiver<Probe>) {
        let mut under_way = JoinSet::<()>::new();
        loop {
            tokio::select! {
                Some(_) = under_way.join_next() => {}
                probe = probes.recv(), if under_way.len() < PROBES_MAX => match probe {
                    Some(probe) => under_way.start(self.clone().send(probe)),
                    // Gossip has stopped, so pending probes no longer matter.
                    None => return,
                },
            }
        }
    }

    /// The result is discarded if gossip has stopped waiting for it.
    async fn send(self, probe: Probe) {
        // An unsent probe proves nothing about its target, so it is dropped without a reply.
        match probe {
            Probe::Greet { address, expected, reply } => {
                let heard = match self.link.greet(address, expected).await {
                    Ok(Greeting { from, hello, .. }) => Ok(VerifiedHello { from, hello }),
                    Err(error) if error.kind == AskErrorKind::Full => return,
                    Err(error) => Err(error.to_string()),
                };
                let _ = reply.send(heard);
            }
            Probe::Ping { target, via: None, addresses, reply } => {
                if let Ok(took) = self.ping(target, addresses).await {
                    let _ = reply.send(took);
                }
            }
            Probe::Ping { target, via: Some((through, at)), reply, .. } => {
                if let Ok(took) = self.ping_through(target, through, at).await {
                    let _ = reply.send(took);
                }
            }
        }
    }

    /// Returns the round-trip time, or `None` if the node did not respond.
    async fn ping(&self, node: NodeId, at: Addresses) -> Result<Option<Duration>, NotSent> {
        let (reply, took) = self.ask(self.peer(node, at), Call::Ping, self.ping_timeout).await?;
        Ok((reply == Some(Reply::Pong)).then_some(took))
    }

    /// Like [`Self::ping`], but through another node. The timeout allows for that node's ping.
    async fn ping_through(
        &self,
        node: NodeId,
        through: NodeId,
        at: Addresses,
    ) -> Result<Option<Duration>, NotSent> {
        let call = Call::PingFor(node);
        let (reply, took) = self.ask(self.peer(through, at), call, 2 * self.ping_timeout).await?;
        Ok((reply == Some(Reply::PongOf(node, true))).then_some(took))
    }

    /// Returns the reply and its latency. Retries while a local limit is reached.
    async fn ask(
        &self,
        peer: Peer,
        call: Call,
        timeout: Duration,
    ) -> Result<(Option<Reply>, Duration), NotSent> {
        let timeout = self.link.pace(Some(peer.id)).stretched(timeout);
        let give_up = Instant::now() + timeout;
        let mut pause = PING_AGAIN;
        loop {
            let asked = Instant::now();
            match self.link.call(peer, call.clone(), timeout).await {
                Ok(reply) => return Ok((Some(reply), asked.elapsed())),
                Err(error) if error.kind != AskErrorKind::Full => return Ok((None, asked.elapsed())),
                Err(_) if Instant::now() >= give_up => return Err(NotSent),
                Err(_) => tokio::time::sleep_until(give_up.min(Instant::now() + pause.advance())).await,
            }
        }
    }

    fn peer(&self, id: NodeId, at: Addresses) -> Peer {
        Peer::at(&self.view.borrow(), id, at)
    }
}

/// A local limit was reached.
struct NotSent;

pub async fn pass_greetings(mut greetings: mpsc::Receiver<Greeting>, heard: mpsc::Sender<VerifiedHello>) {
    while let Some(Greeting { from, hello, .. }) = greetings.recv().await {
        // Gossip stops before the link, so late greetings are dropped.
        let _ = heard.send(VerifiedHello { from, hello }).await;
    }
}

pub async fn pass_reports(mut reports: mpsc::Receiver<Report>, news: mpsc::Sender<LinkUpdate>) {
    while let Some(report) = reports.recv().await {
        if let Some(sample) = translate(&report) {
            // A full channel may drop this, because the next report repeats it.
            let _ = news.try_send(sample);
        }
    }
}

/// Returns `None` if the request hit a local limit, which proves nothing about the peer.
fn translate(report: &Report) -> Option<LinkUpdate> {
    let took = match &report.outcome {
        Ok(took) => Some(*took),
        // A refusal also proves that the peer is alive.
        Err(AskErrorKind::Refused(_)) => Some(Duration::ZERO),
        Err(AskErrorKind::Full) => return None,
        Err(_) => None,
    };
    Some(LinkUpdate { peer: report.peer, took })
}
