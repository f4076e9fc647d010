//! An agent's session with one node, and the spares that the node orders.

use std::{future::pending, io, sync::Arc, time::Duration};

use starling_portable::{
    dial::attempts::{ADDRESS_HEAD_START, first_success},
    tasks::Tasks,
};
use starling_proto::{Backoff, NodeId};
use tokio::{
    io::{ReadHalf, WriteHalf, split},
    sync::oneshot,
    time::{Instant, sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{Agent, RETRY_MAX, joined};
use crate::{
    bridge::bridge,
    wire::{
        self, Connect, Hello, LONG_BYTES_MAX, Node, PING_EVERY, Round, SHORT_BYTES_MAX, SILENCE_MAX, Signal,
        Tls,
    },
};

/// A load balancer may lead a spare to other nodes this often.
const SPARE_DIALS_MAX: usize = 32;
/// All nodes are sought at once, so a few dials for each find one of them.
const FIRST_SESSION_DIALS_MAX: usize = 4;
/// This is below the default of `origin.connect_timeout`, so that the node learns the cause.
const TARGET_TIMEOUT: Duration = Duration::from_secs(8);

struct Session {
    agent: Arc<Agent>,
    id: u64,
    node: NodeId,
    /// The address at which the node has answered.
    address: String,
    /// A node that knows no rounds is left when the agent begins to stop, and closes its connections as their requests end.
    knows_rounds: bool,
    ended: CancellationToken,
    connections: TaskTracker,
}

/// Keeps a session with a node, for as long as that is wanted.
pub(super) async fn hold(agent: Arc<Agent>, id: NodeId) -> NodeId {
    let mut backoff = Backoff::from_millis(100, 30_000);
    let mut was_reached = false;
    let mut logged = String::new();
    while let Some(node) = agent.wanted_node(id) {
        match Session::begin(&agent, &node).await {
            Ok((session, tls)) => {
                tracing::info!(node = node.name, address = session.address, "connected");
                let began = Instant::now();
                match session.run(tls).await {
                    Ok(()) => tracing::info!(node = node.name, "the session has ended"),
                    Err(error) => tracing::warn!(node = node.name, %error, "the session is lost"),
                }
                if session.has_to_leave_for_good() {
                    return pending().await;
                }
                if began.elapsed() > PING_EVERY {
                    backoff.reset();
                }
                was_reached = true;
                logged.clear();
            }
            Err(why) if why != logged => {
                tracing::warn!(node = node.name, why, "a node cannot be reached");
                logged = why;
            }
            Err(_) => {}
        }

        // Some nodes can never be reached from here, as behind an anycast address. They dial through the others.
        let is_urgent = was_reached || !agent.has_session();
        let pause = if is_urgent { backoff.advance().min(RETRY_MAX) } else { backoff.advance() };
        sleep(pause).await;
    }
    id
}

impl Session {
    /// Returns a connection to a node, and the address at which it has answered.
    async fn seek(agent: &Agent, node: &Node) -> Result<(Tls, String), String> {
        let mut addresses: Vec<_> = node.addresses.iter().map(ToString::to_string).collect();
        addresses.extend_from_slice(&agent.options.addresses);
        let dials_max = if agent.has_session() { 1 } else { FIRST_SESSION_DIALS_MAX };
        let dial = |address: String| async move {
            match agent.dial_node(node.id, &address, dials_max).await {
                Ok(tls) => Ok((tls, address)),
                Err(error) => Err(format!("{address}: {error}")),
            }
        };
        let attempts = addresses.into_iter().map(dial).collect();

        let (seeker, by_chance) = oneshot::channel();
        agent.sought.lock().insert(node.id, seeker);
        let found = tokio::select! {
            biased;
            Ok(found) = by_chance => Ok(found),
            dialled = first_success(attempts, ADDRESS_HEAD_START) => dialled.map_err(joined),
        };
        agent.sought.lock().remove(&node.id);
        found
    }

    async fn begin(agent: &Arc<Agent>, node: &Node) -> Result<(Arc<Self>, Tls), String> {
        let (mut tls, address) = Self::seek(agent, node).await?;
        let id = rand::random();
        let hello = Hello::Session {
            name: agent.name(),
            session: id,
            instance: agent.instance.clone(),
            stops_in_rounds: true,
        };
        let welcome = agent.greet(&mut tls, node.id, &hello).await.map_err(|error| error.to_string())??;
        agent.set_list(node.id, Some(welcome.nodes));
        agent.stop.set_drained(id, 0);
        let session = Self {
            agent: Arc::clone(agent),
            id,
            node: node.id,
            address,
            knows_rounds: welcome.knows_rounds,
            ended: CancellationToken::new(),
            connections: TaskTracker::new(),
        };
        Ok((Arc::new(session), tls))
    }

    async fn run(self: &Arc<Self>, tls: Tls) -> io::Result<()> {
        let (reader, writer) = split(tls);
        let mut has_left = false;
        let outcome = tokio::select! {
            outcome = self.read_signals(reader) => outcome,
            outcome = async {
                self.ping_until_leaving(writer).await?;
                has_left = true;
                // The node closes first, because a reset from here could destroy the notice.
                sleep(SILENCE_MAX).await;
                Ok(())
            } => outcome,
        };
        self.ended.cancel();
        self.agent.set_list(self.node, None);
        self.agent.connections.start(Arc::clone(self).forget_after_last_connection());
        if has_left { Ok(()) } else { outcome }
    }

    /// The node can no longer say which connections carry requests, so a stop waits for all of them.
    async fn forget_after_last_connection(self: Arc<Self>) {
        self.connections.close();
        self.connections.wait().await;
        self.agent.stop.forget(self.id);
    }

    fn has_to_leave_for_good(&self) -> bool {
        !self.knows_rounds && self.agent.stop.has_begun()
    }

    async fn ping_until_leaving(&self, mut writer: WriteHalf<Tls>) -> io::Result<()> {
        let mut rounds = self.agent.stop.round.subscribe();
        loop {
            let round = *rounds.borrow_and_update();
            if self.agent.wanted_node(self.node).is_none() || self.has_to_leave_for_good() {
                break;
            }
            let signal = if round == Round::default() { Signal::Ping } else { Signal::Stopping(round) };
            wire::send(&mut writer, &signal).await?;
            let _ = timeout(PING_EVERY, rounds.changed()).await;
        }
        wire::send(&mut writer, &Signal::Leaving).await
    }

    async fn read_signals(self: &Arc<Self>, mut reader: ReadHalf<Tls>) -> io::Result<()> {
        loop {
            match wire::within(SILENCE_MAX, wire::receive(&mut reader, LONG_BYTES_MAX)).await? {
                Signal::Ping | Signal::Stopping(_) => {}
                Signal::Drained(round) => self.agent.stop.set_drained(self.id, round),
                Signal::Nodes(nodes) => self.agent.set_list(self.node, Some(nodes)),
                Signal::Spares(count) => self.start_spares(count),
                Signal::Leaving => return Ok(()),
                Signal::Revoked => {
                    self.agent.revoked.cancel();
                    return Ok(());
                }
            }
        }
    }

    fn start_spares(self: &Arc<Self>, count: usize) {
        let connections = &self.agent.connections;
        for _ in 0..count.min(self.agent.options.connections_max.saturating_sub(connections.len())) {
            let session = Arc::clone(self);
            connections.start(self.connections.track_future(async move {
                if let Err(error) = session.serve_spare().await {
                    tracing::debug!(%error, "a spare connection has ended");
                }
            }));
        }
    }

    /// A spare ends with its session only while it is unused.
    async fn serve_spare(&self) -> io::Result<()> {
        let Some(asked) = self.ended.run_until_cancelled(self.offer_spare()).await else { return Ok(()) };
        let mut tls = asked?;
        let origin = wire::within(TARGET_TIMEOUT, self.agent.options.target.connect()).await;
        let reply = origin.as_ref().map(drop).map_err(ToString::to_string);
        self.agent.log_target_change(&reply);
        wire::send(&mut tls, &reply).await?;
        bridge(tls, origin?).await;
        Ok(())
    }

    /// Opens a spare, and waits until the node needs it.
    async fn offer_spare(&self) -> io::Result<Tls> {
        let mut tls = self.agent.dial_node(self.node, &self.address, SPARE_DIALS_MAX).await?;
        wire::send(&mut tls, &Hello::Spare { name: self.agent.name(), session: self.id }).await?;
        let Connect {} = wire::receive(&mut tls, SHORT_BYTES_MAX).await?;
        Ok(tls)
    }
}
