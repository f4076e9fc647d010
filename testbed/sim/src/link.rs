//! Calls and greetings over the simulated network. They are encoded, so their sizes and limits are the real ones.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use starling_base::simulation::hosted_by;
use starling_cluster::{
    adapters::translate,
    calls,
    gossip::{LinkUpdate, VerifiedHello},
};
use starling_link::{AskError, AskErrorKind, Caller, Carrier, Greeting, ITSELF, Peer, Report, third_nodes};
use starling_proto::{
    NodeId,
    members::Status,
    wire::{self, Call, Hello, Refusal, Reply},
};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, timeout, timeout_at},
};

use crate::{
    network::CONNECT_TIMEOUT,
    node::Node,
    process::Process,
    replay::{self, ONE_WAY},
    world::number_at,
};

pub const ACK_TIMEOUT: Duration = Duration::from_secs(1);

pub struct Link {
    pub process: &'static Process,
    pub hello: watch::Receiver<Arc<Hello>>,
    pub greetings: mpsc::Sender<VerifiedHello>,
    pub news: mpsc::Sender<LinkUpdate>,
    pub state: Mutex<State>,
}

#[derive(Default)]
pub struct State {
    revoked: BTreeSet<NodeId>,
    /// The incarnation with which each node last opened a connection to it.
    incarnations: BTreeMap<NodeId, u64>,
    /// By machine.
    connections: BTreeMap<usize, &'static Node>,
    failed_detours: BTreeMap<NodeId, usize>,
    /// The calls in progress, by class.
    answering: BTreeMap<&'static str, usize>,
}

impl Link {
    fn node(&self) -> &'static Node {
        self.process.node.get().expect("a node calls only after its start")
    }

    pub async fn connect(
        &self,
        address: SocketAddr,
        expected: Option<NodeId>,
        carrier: Carrier,
    ) -> Result<&'static Node, AskErrorKind> {
        let (world, from, to) = (self.process.world, self.process.number, number_at(address));
        let open = self.state.lock().connections.get(&to).copied();
        let open = open.filter(|peer| {
            world.node(to).is_some_and(|now| std::ptr::eq(now, *peer))
                && !world.network.has_firewall(from, to)
        });
        let peer = match open {
            Some(peer) => peer,
            None => Box::pin(handshake(self.process, to, carrier)).await.ok_or(AskErrorKind::Connect)?,
        };
        let refuses = |node: &Node, other: &Node| node.link.state.lock().revoked.contains(&other.id);
        let me = self.node();
        if peer.id == me.id {
            return Err(AskErrorKind::NotAdmitted(ITSELF.to_owned()));
        }
        if expected.is_some_and(|id| id != peer.id) || refuses(me, peer) || refuses(peer, me) {
            return Err(AskErrorKind::NotAdmitted(
                "the key is revoked, or is not the expected one".to_owned(),
            ));
        }
        if open.is_none() {
            self.state.lock().connections.insert(to, peer);
            let hello = Hello { state: self.hello.borrow().state.clone(), roster: Vec::new() };
            let incarnation = hello.state.profile.incarnation;
            if peer.link.state.lock().incarnations.insert(me.id, incarnation) != Some(incarnation) {
                let _ = peer.link.greetings.try_send(VerifiedHello { from: me.id, hello });
            }
        }
        Ok(peer)
    }

    /// Lets the peer do `work`, with the ways there and back. The peer goes on if the caller gives up.
    pub async fn exchange<T: Send + 'static>(
        &self,
        peer: &'static Node,
        deadline: Instant,
        work: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let (network, from, to) = (&self.process.world.network, self.process.number, peer.process.number);
        let work = hosted_by(peer.process, work);
        let there_and_back = tokio::spawn(async move {
            network.travel(from, to, deadline).await?;
            let done = work.await;
            network.travel(to, from, deadline).await.map(|()| done)
        });
        match there_and_back.await {
            Ok(Some(done)) => done,
            _ => pending().await,
        }
    }

    async fn call_directly(&self, to: Peer, call: &Call, within: Duration) -> Result<Reply, AskErrorKind> {
        let (me, network, deadline) = (self.node(), &self.process.world.network, Instant::now() + within);
        let request = wire::encode(call).map_err(violation)?;
        let exchange = async {
            if let Some(pop) = self.process.world.replayed_at(number_at(to.address)) {
                network.count_at(me.process.number, 1, &request);
                if pop.is_lost.load(Relaxed) {
                    pending::<()>().await;
                }
                sleep(2 * ONE_WAY).await;
                let reply = replay::answer(self.process.world, to.id, call, me.clock.wall_ms());
                network.count_at(me.process.number, 0, &wire::encode(&reply).map_err(violation)?);
                return Ok((reply, 2 * ONE_WAY));
            }
            let peer = self.connect(to.address, Some(to.id), to.carrier).await?;
            let sent = Instant::now();
            network.count(me.process.number, peer.process.number, 1, &request);
            network.queue(me.process.number, peer.process.number, request.len()).await;
            let work = async move { wire::encode(&answer(peer, me.id, wire::decode(&request)?).await) };
            let reply = self.exchange(peer, deadline, work).await.map_err(violation)?;
            network.count(peer.process.number, me.process.number, 0, &reply);
            network.queue(peer.process.number, me.process.number, reply.len()).await;
            Ok((wire::decode(&reply).map_err(violation)?, sent.elapsed()))
        };
        match timeout_at(deadline, exchange).await.unwrap_or(Err(AskErrorKind::Silent)) {
            Ok((reply, took)) => {
                if !matches!(
                    call,
                    Call::Catalog
                        | Call::CatalogPart(_)
                        | Call::Detour { .. }
                        | Call::Notice(_)
                        | Call::NoticeToPop { .. }
                        | Call::NoticesAfter(_)
                ) {
                    self.report(to.id, Ok(took));
                }
                Ok(reply)
            }
            Err(kind) => {
                self.state.lock().connections.remove(&number_at(to.address));
                if kind != AskErrorKind::Silent || within >= ACK_TIMEOUT / 8 {
                    self.report(to.id, Err(kind.clone()));
                }
                Err(kind)
            }
        }
    }

    async fn call_by_any_path(
        &self,
        to: Peer,
        call: Call,
        mut within: Duration,
    ) -> Result<Reply, AskErrorKind> {
        let view = self.node().view();
        if let Some(nodes) = third_nodes(&view, to.id, &call).filter(|nodes| !nodes.is_empty()) {
            let (began, turn) =
                (Instant::now(), self.state.lock().failed_detours.get(&to.id).copied().unwrap_or(0));
            let (call, timeout_ms) =
                (wire::encode(&call).map_err(violation)?.into(), (within.as_millis() * 7 / 8) as u32);
            let detour = Call::Detour { from: view.me, to: to.id, timeout_ms, call };
            let reply = self.send_detour(nodes[turn % nodes.len()], &detour, within).await;
            if !matches!(reply, Reply::Lost | Reply::Refused(Refusal::NotServed)) {
                return Ok(reply);
            }
            self.state.lock().failed_detours.insert(to.id, turn + 1);
            if reply == Reply::Lost {
                return Err(AskErrorKind::Silent);
            }
            within = within.saturating_sub(began.elapsed());
        }
        self.call_directly(to, &call, within).await
    }

    #[starling_base::boxed]
    async fn send_detour(&self, next: NodeId, detour: &Call, within: Duration) -> Reply {
        let view = self.node().view();
        let Some(next) = Peer::of(&view, next).filter(|_| view.members[&next].status == Status::Alive) else {
            return Reply::Refused(Refusal::NotServed);
        };
        match timeout(within, self.call_directly(next, detour, within + ACK_TIMEOUT)).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(AskErrorKind::Connect | AskErrorKind::NotAdmitted(_))) => {
                Reply::Refused(Refusal::NotServed)
            }
            _ => Reply::Lost,
        }
    }

    fn report(&self, peer: NodeId, outcome: Result<Duration, AskErrorKind>) {
        if let Some(update) = translate(&Report { peer, outcome }) {
            let _ = self.news.try_send(update);
        }
    }
}

impl Caller for Link {
    fn call(&self, to: Peer, call: Call, within: Duration) -> BoxFuture<'_, Result<Reply, AskError>> {
        self.call_by_any_path(to, call, within)
            .map(move |reply| reply.map_err(|kind| AskError { peer: Some(to.id), kind }))
            .boxed()
    }

    fn greet(
        &self,
        address: SocketAddr,
        expected: Option<NodeId>,
    ) -> BoxFuture<'_, Result<Greeting, AskError>> {
        Box::pin(async move {
            let failed = |kind| AskError { peer: expected, kind };
            self.state.lock().connections.remove(&number_at(address));
            let peer = self.connect(address, expected, Carrier::Tcp).await.map_err(failed)?;
            let own = VerifiedHello { from: self.node().id, hello: Hello::clone(&self.hello.borrow()) };
            let deadline = Instant::now() + CONNECT_TIMEOUT;
            let exchange = self.exchange(peer, deadline, async move {
                let _ = peer.link.greetings.try_send(own);
                Hello::clone(&peer.link.hello.borrow())
            });
            let hello = timeout_at(deadline, exchange).await.map_err(|_| failed(AskErrorKind::Silent))?;
            let encoded = wire::encode(&hello).map_err(violation).map_err(failed)?;
            self.process.world.network.count(peer.process.number, self.process.number, 1, &encoded);
            Ok(Greeting { from: peer.id, address, hello })
        })
    }

    fn revoke(&self, nodes: BTreeSet<NodeId>) {
        self.state.lock().revoked = nodes;
    }

    /// The simulated network has no spare connections.
    fn set_shields(&self, _: Vec<NodeId>) {}
}

/// Opens a connection to whichever node listens on that machine. A closed port says so only over TCP.
pub async fn handshake(process: &Process, to: usize, carrier: Carrier) -> Option<&'static Node> {
    let (world, from, deadline) = (process.world, process.number, Instant::now() + CONNECT_TIMEOUT);
    let answered = async {
        // A replayed node takes calls, but no greeting and no gossip connection.
        (world.replayed_at(to).is_none() && !world.network.has_firewall(from, to)).then_some(())?;
        world.network.travel(from, to, deadline).await?;
        let peer = world.node(to);
        match peer {
            Some(peer) => hosted_by(peer.process, async {}).await,
            None if carrier == Carrier::Tcp => {}
            None => return None,
        }
        world.network.travel(to, from, deadline).await.map(|()| peer)
    };
    match timeout_at(deadline, answered).await {
        Ok(Some(peer)) => peer,
        _ => tokio::time::sleep_until(deadline).map(|()| None).await,
    }
}

async fn answer(node: &'static Node, mut from: NodeId, mut call: Call) -> Reply {
    if let Call::Detour { from: sender, to, timeout_ms, call: inner } = &call {
        if *to != node.id {
            return node.link.send_detour(*to, &call, Duration::from_millis((*timeout_ms).into())).await;
        }
        match wire::decode(inner) {
            Ok(inner) if node.view().members.contains_key(sender) => (from, call) = (*sender, inner),
            _ => return Reply::Refused(Refusal::NotServed),
        }
    }
    let ((class, max), state) = (calls::class(&call), &node.link.state);
    if *state.lock().answering.entry(class).or_default() >= max {
        return calls::answer_now(&node.replication, &call);
    }
    *state.lock().answering.entry(class).or_default() += 1;
    let reply = calls::answer(&node.replication, &node.prober, from, call).await;
    *state.lock().answering.entry(class).or_default() -= 1;
    reply
}

fn violation(error: wire::WireError) -> AskErrorKind {
    AskErrorKind::Protocol(error.to_string())
}
