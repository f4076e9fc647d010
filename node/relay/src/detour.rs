//! A path that is in doubt: its probes, and its relay while it is bad.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use starling_link::{Caller, Link, Peer};
use starling_origin::Pool;
use starling_proto::{
    NodeId,
    members::View,
    pace::Timer,
    purge::Versions,
    ring::Hop,
    wire::{Call, Fetch, HttpRequest, Reply},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use crate::{
    loss::Loss,
    message::{Envelope, Target},
    relays::Inner,
};

/// TCP repeats a lost SYN only after this time.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// A relay has this long for its own probe and the connection to it.
const RELAY_TIMEOUT: Duration = Duration::from_secs(2);
const RELAYS_TRIED: usize = 3;
/// The path to an origin is forgotten after this time without a fetch that needs it.
const IDLE_MAX: Duration = Duration::from_secs(30);

pub struct Detour {
    pub target: Target,
    /// The origins, if they are the target.
    pool: Option<Pool>,
    /// It is sent after each round of probes.
    pub state: watch::Sender<State>,
    pub used: Mutex<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Direct,
    Relayed(NodeId),
    /// The path is bad, and no relay does better.
    Unreachable,
}

impl Detour {
    pub fn new(target: Target, pool: Option<Pool>) -> Self {
        Self { target, pool, state: watch::Sender::new(State::Direct), used: Mutex::new(Instant::now()) }
    }

    pub fn relay(&self) -> Option<NodeId> {
        if let State::Relayed(relay) = *self.state.borrow() { Some(relay) } else { None }
    }

    /// The next round of probes looks for a relay again.
    pub fn drop_relay(&self) {
        self.state.send_replace(State::Unreachable);
    }

    pub fn name(&self, view: &View) -> String {
        match &self.target {
            Target::Shield(node) => format!("the shield {}", view.name_of(node)),
            Target::Origins { service, .. } => format!("the origin of {service}"),
        }
    }

    /// Probes until the path no longer matters.
    pub async fn run(self: Arc<Self>, relays: &Inner) {
        let (mut loss, mut logged, mut round) = (Loss::default(), None, 0);
        loop {
            let view = relays.view();
            let is_due = match self.target {
                Target::Shield(_) => true,
                Target::Origins { .. } => loss.is_bad() || self.state.receiver_count() > 0,
            };
            if is_due {
                let probe = || reaches(&relays.parts.link, &view, &self.target, self.pool.as_ref());
                let answers: [bool; 2] = tokio::join!(probe(), probe()).into();
                answers.into_iter().for_each(|is_answered| loss.record(is_answered));
                let state = match self.relay() {
                    _ if !loss.is_bad() => State::Direct,
                    // A target that has just returned needs no relay.
                    None if answers == [true; 2] => State::Unreachable,
                    known => self
                        .find_relay(relays, &view, known, round)
                        .await
                        .map_or(State::Unreachable, State::Relayed),
                };
                self.state.send_replace(state);
                round = if state == State::Unreachable { round + 1 } else { 0 };
            }
            match (std::mem::replace(&mut logged, self.relay()), logged) {
                (before, Some(relay)) if before != logged => {
                    tracing::warn!(
                        relay = view.name_of(&relay),
                        "the path to {} is bad, so fetches take a relay",
                        self.name(&view)
                    );
                }
                (Some(_), None) if loss.is_bad() => tracing::warn!("no relay reaches {}", self.name(&view)),
                (Some(_), None) => tracing::info!("the path to {} has recovered", self.name(&view)),
                _ => {}
            }
            sleep(relays.parts.link.pace(None).of(Timer::PathProbe)).await;
            let is_over = match &self.target {
                Target::Shield(node) => {
                    !loss.is_bad()
                        || relays.view().members.get(node).is_none_or(|member| !member.status.is_in_ring())
                }
                Target::Origins { .. } => self.used.lock().elapsed() > IDLE_MAX,
            };
            if is_over {
                return;
            }
        }
    }

    /// The known relay stays while it works. Otherwise the first to answer wins, which is the one with the shortest way.
    async fn find_relay(
        &self,
        relays: &Inner,
        view: &View,
        known: Option<NodeId>,
        round: usize,
    ) -> Option<NodeId> {
        let probe = async |relay: NodeId| {
            let fetch = Envelope::wrap(self.target.clone(), true, None, probe_fetch())?;
            let peer = Peer::of(view, relay)?;
            let answered = async { relays.parts.link.ask(peer, &fetch).await?.answer().await };
            timeout(RELAY_TIMEOUT, answered).await.ok()?.ok().map(|_| relay)
        };
        if let Some(known) = known
            && probe(known).await.is_some()
        {
            return Some(known);
        }
        let mut probes = FuturesUnordered::new();
        for relay in candidates(view, &self.target, round) {
            probes.push(probe(relay));
        }
        while let Some(found) = probes.next().await {
            if found.is_some() {
                return found;
            }
        }
        None
    }
}

/// Probes the direct path.
pub async fn reaches(link: &Link, view: &View, target: &Target, pool: Option<&Pool>) -> bool {
    match (target, pool) {
        (Target::Shield(node), _) => match Peer::of(view, *node) {
            Some(peer) => matches!(link.call(peer, Call::Ping, PROBE_TIMEOUT).await, Ok(Reply::Pong)),
            None => false,
        },
        (Target::Origins { .. }, Some(pool)) => pool.is_reachable(PROBE_TIMEOUT).await,
        (Target::Origins { .. }, None) => false,
    }
}

/// One node of each of the nearest PoPs, other than this node's and the shield's. Each failed round moves on to the next ones.
fn candidates(view: &View, target: &Target, round: usize) -> Vec<NodeId> {
    let pop = |node: &NodeId| {
        view.members
            .get(node)
            .map(|member| &member.profile.ticket.claim)
            .map(|claim| (&claim.region, &claim.pop))
    };
    let shield = if let Target::Shield(node) = target { pop(node) } else { None };
    let mut seen = BTreeSet::from([pop(&view.me), shield]);
    let mut nodes = view.nearest(|_| true);
    nodes.retain(|node| !view.members[node].passed_over && seen.insert(pop(node)));
    nodes
        .chunks(RELAYS_TRIED)
        .cycle()
        .nth(round % nodes.len().div_ceil(RELAYS_TRIED).max(1))
        .unwrap_or_default()
        .to_vec()
}

/// A fetch that needs no purges to be applied first.
pub fn plain_fetch(request: HttpRequest, deadline: Duration) -> Fetch {
    let deadline_ms = u32::try_from(deadline.as_millis()).unwrap_or(u32::MAX);
    Fetch {
        request,
        hop: Hop::Client,
        stored_only: false,
        until: None,
        versions: Versions::default(),
        deadline_ms,
        trace: 0,
    }
}

fn probe_fetch() -> Fetch {
    let (method, authority, path_and_query, headers) = Default::default();
    let client = SocketAddr::from(([0; 4], 0));
    plain_fetch(
        HttpRequest { method, is_https: false, authority, path_and_query, version: 11, headers, client },
        RELAY_TIMEOUT,
    )
}
