//! The connections below the link's policy. Calls and greetings are encoded, so their sizes and limits are the real ones.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    future::pending,
    mem::{Discriminant, discriminant},
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use parking_lot::Mutex;
use starling_base::simulation::{enter, hosted, hosted_by};
use starling_cluster::{calls, gossip::VerifiedHello};
use starling_link::{
    AskError, AskErrorKind, Caller, Carrier, Greeting, ITSELF, Network, Peer, Policy, Report,
    answer_by_any_path, call_by_any_path,
};
use starling_proto::{
    NodeId,
    pace::Pace,
    wire::{self, Call, Class, Hello, Reply},
};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, sleep_until, timeout_at},
};
use tokio_util::sync::CancellationToken;

use crate::{
    cpu,
    node::Node,
    process::Process,
    replay::{self, ONE_WAY},
    world::number_at,
};

pub const ACK_TIMEOUT: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Link {
    pub policy: Policy,
    process: &'static Process,
    hello: watch::Receiver<Arc<Hello>>,
    greetings: mpsc::Sender<VerifiedHello>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    revoked: BTreeSet<NodeId>,
    /// The incarnation with which each node last opened a connection to it.
    incarnations: BTreeMap<NodeId, u64>,
    /// By machine. Calls share a handshake that is under way.
    connections: HashMap<(usize, Carrier), Shared<BoxFuture<'static, Option<&'static Node>>>>,
    /// The handshakes of others that are under way.
    accepting: usize,
    /// The calls in progress, by kind.
    answering: HashMap<Discriminant<Call>, usize>,
}

impl Link {
    pub fn new(
        process: &'static Process,
        hello: watch::Receiver<Arc<Hello>>,
        greetings: mpsc::Sender<VerifiedHello>,
        reports: mpsc::Sender<Report>,
    ) -> Self {
        let policy = Policy::new(ACK_TIMEOUT, CONNECT_TIMEOUT, reports, CancellationToken::new());
        Self { policy, process, hello, greetings, state: Mutex::default() }
    }

    fn node(&self) -> &'static Node {
        self.process.node.get().expect("a node calls only after its start")
    }

    pub async fn connect(
        &self,
        address: SocketAddr,
        expected: Option<NodeId>,
        carrier: Carrier,
    ) -> Result<&'static Node, AskErrorKind> {
        let (me, to) = (self.node(), number_at(address));
        if !self.is_connected(to, carrier) {
            let dial = tokio::spawn(hosted(handshake(me, to, Some(carrier)))).map(|peer| peer.ok().flatten());
            self.state.lock().connections.insert((to, carrier), dial.boxed().shared());
        }
        let connection = self.state.lock().connections[&(to, carrier)].clone();
        let is_new = connection.peek().is_none();
        let peer = connection.await.ok_or(AskErrorKind::Connect)?;
        let refuses = |node: &Node, other: &Node| node.link.state.lock().revoked.contains(&other.id);
        if peer.id == me.id {
            return Err(AskErrorKind::NotAdmitted(ITSELF.to_owned()));
        }
        if expected.is_some_and(|id| id != peer.id) || refuses(me, peer) || refuses(peer, me) {
            return Err(AskErrorKind::NotAdmitted(
                "the key is revoked, or is not the expected one".to_owned(),
            ));
        }
        if is_new {
            let hello = Hello { state: self.hello.borrow().state.clone(), roster: Vec::new() };
            let incarnation = hello.state.profile.incarnation;
            if peer.link.state.lock().incarnations.insert(me.id, incarnation) != Some(incarnation) {
                let _ = peer.link.greetings.try_send(VerifiedHello { from: me.id, hello });
            }
        }
        Ok(peer)
    }

    /// Whether a connection to that machine is open, or is being opened.
    fn is_connected(&self, to: usize, carrier: Carrier) -> bool {
        let (world, connection) =
            (self.process.world, self.state.lock().connections.get(&(to, carrier)).cloned());
        // A handshake may have ended while nobody waited for it.
        connection.is_some_and(|connection| match connection.now_or_never() {
            None => true,
            Some(peer) => {
                peer.zip(world.node(to)).is_some_and(|(peer, now)| std::ptr::eq(peer, now))
                    && !world.network.has_firewall(self.process.number, to)
            }
        })
    }

    /// Lets the peer do `work`, with the ways there and back. The peer goes on if the caller gives up.
    pub async fn exchange<T: Send + 'static>(
        &self,
        peer: &'static Node,
        deadline: Instant,
        work: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let (network, from, to) = (&self.process.world.network, self.process.number, peer.process.number);
        self.process.spend(cpu::CALL);
        let work = peer.process.work(cpu::CALL).then(|()| hosted_by(peer.process, work));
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

    async fn send(
        &self,
        to: Peer,
        call: &Call,
        deadline: Instant,
    ) -> Result<(Reply, Duration), AskErrorKind> {
        let (me, network) = (self.node(), &self.process.world.network);
        let request = wire::encode(call).map_err(violation)?;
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
        let work = async move {
            wire::encode(&answer_by_any_path(&Sockets(peer), me.id, wire::decode(&request)?).await)
        };
        let reply = self.exchange(peer, deadline, work).await.map_err(violation)?;
        network.count(peer.process.number, me.process.number, 0, &reply);
        network.queue(peer.process.number, me.process.number, reply.len()).await;
        Ok((wire::decode(&reply).map_err(violation)?, sent.elapsed()))
    }
}

#[derive(Clone)]
struct Sockets(&'static Node);

impl Network for Sockets {
    fn policy(&self) -> &Policy {
        &self.0.link.policy
    }

    fn is_connected(&self, to: Peer, _: Class) -> bool {
        let machine = number_at(to.address);
        self.0.process.world.replayed_at(machine).is_some() || self.0.link.is_connected(machine, to.carrier)
    }

    #[expect(refining_impl_trait, reason = "a detour makes the future recursive")]
    fn exchange(
        &self,
        to: Peer,
        call: &Call,
        within: Duration,
    ) -> BoxFuture<'static, Result<(Reply, Duration), AskErrorKind>> {
        let (me, call, deadline) = (self.0, call.clone(), Instant::now() + within);
        Box::pin(async move {
            let Ok(outcome) = timeout_at(deadline, me.link.send(to, &call, deadline)).await else {
                // Over QUIC, a call is only a stream of a connection that outlasts it.
                let (world, machine) = (me.process.world, number_at(to.address));
                let is_open = || {
                    machine < world.machines.len()
                        && world.network.is_open_both_ways(me.process.number, machine)
                };
                if to.carrier == Carrier::Tcp || !is_open() {
                    me.link.state.lock().connections.remove(&(machine, to.carrier));
                }
                return Err(AskErrorKind::Silent);
            };
            outcome
        })
    }

    async fn answer(&self, from: NodeId, call: Call) -> Reply {
        let (kind, state) = (discriminant(&call), &self.0.link.state);
        if *state.lock().answering.entry(kind).or_default() >= call.handling().at_once_max {
            return calls::answer_now(&self.0.replication, &call);
        }
        *state.lock().answering.entry(kind).or_default() += 1;
        let reply = calls::answer(&self.0.replication, &self.0.prober, from, call).await;
        *state.lock().answering.entry(kind).or_default() -= 1;
        reply
    }

    fn is_revoked(&self, node: NodeId) -> bool {
        self.0.link.state.lock().revoked.contains(&node)
    }
}

impl Caller for Link {
    fn call(&self, to: Peer, call: Call, within: Duration) -> BoxFuture<'_, Result<Reply, AskError>> {
        Box::pin(async move { call_by_any_path(&Sockets(self.node()), to, call, within).await })
    }

    fn greet(
        &self,
        address: SocketAddr,
        expected: Option<NodeId>,
    ) -> BoxFuture<'_, Result<Greeting, AskError>> {
        Box::pin(async move {
            let failed = |kind| AskError { peer: expected, kind };
            if !self.policy.admits_greeting() {
                return Err(failed(AskErrorKind::Full));
            }
            self.state.lock().connections.remove(&(number_at(address), Carrier::Tcp));
            let peer = self.connect(address, expected, Carrier::Tcp).await.map_err(failed)?;
            let own = VerifiedHello { from: self.node().id, hello: Hello::clone(&self.hello.borrow()) };
            let deadline = Instant::now() + self.policy.handshake_timeout(expected);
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

    fn pace(&self, peer: Option<NodeId>) -> Pace {
        self.policy.pace(peer)
    }
}

/// Opens a connection to whichever node listens on that machine. A closed port says so only over TCP. Gossip has no carrier,
/// and its own port.
pub async fn handshake(me: &'static Node, to: usize, carrier: Option<Carrier>) -> Option<&'static Node> {
    let (world, from) = (me.process.world, me.process.number);
    let expected = world.machines.get(to).and_then(|_| world.node(to)).map(|peer| peer.id);
    let deadline = Instant::now() + me.link.policy.handshake_timeout(expected);
    let answered = async {
        // A replayed node takes calls, but no greeting and no gossip connection.
        (world.replayed_at(to).is_none() && !world.network.has_firewall(from, to)).then_some(())?;
        me.process.work(cpu::HANDSHAKE / 3).await;
        world.network.travel(from, to, deadline).await?;
        let peer = match world.node(to) {
            // The peer does its part even if this side gives up.
            Some(peer) if carrier.is_some() => tokio::spawn(accept(peer)).await.ok()?,
            Some(peer) => tokio::spawn(peer.process.work(cpu::HANDSHAKE)).await.ok().map(|()| peer),
            None if carrier == Some(Carrier::Tcp) => None,
            None => return None,
        };
        world.network.travel(to, from, deadline).await?;
        if peer.is_some() {
            me.process.work(cpu::HANDSHAKE * 2 / 3).await;
        }
        Some(peer)
    };
    match timeout_at(deadline, answered).await {
        Ok(Some(peer)) => peer,
        _ => sleep_until(deadline).map(|()| None).await,
    }
}

/// It is `None` if the node refuses.
async fn accept(node: &'static Node) -> Option<&'static Node> {
    let Link { state, policy, process, .. } = &*node.link;
    // It has taken all earlier connections from its socket, and counts those that wait for the CPU.
    if !enter(*process, || policy.accepts_handshake(state.lock().accepting)) {
        process.work(cpu::CALL).await;
        return None;
    }
    state.lock().accepting += 1;
    process.work(cpu::HANDSHAKE).await;
    state.lock().accepting -= 1;
    Some(node)
}

fn violation(error: wire::WireError) -> AskErrorKind {
    AskErrorKind::Protocol(error.to_string())
}
