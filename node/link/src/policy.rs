//! When a call is made, how long it may take, and what it says about its peer. A simulation runs this too, over its own
//! [`Network`].
//!
//! A late answer counts. A call goes on when its caller's time is over, so only a peer that has really had its time is
//! reported as silent, and the connection is left to the next call.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::FutureExt;
use starling_base::tasks::Tasks;
use starling_proto::{
    NodeId,
    members::View,
    pace::Pace,
    wire::{Call, Class, Reply},
};
use tokio::{
    sync::{mpsc, watch},
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{AskErrorKind, Peer, Report, budget::Budget, detour::Detours};

/// The error of a request that this node cannot encode begins so.
pub(super) const UNSENDABLE: &str = "the request is";

/// The connections of one node to its peers. Clones share them.
pub trait Network: Clone + Send + Sync + 'static {
    fn policy(&self) -> &Policy;
    /// Whether a call of this class needs no handshake of its own.
    fn is_connected(&self, to: Peer, class: Class) -> bool;
    /// Makes a call on the direct path, and ends within this time. Also returns how long the reply took after the call had left.
    fn exchange(
        &self,
        to: Peer,
        call: &Call,
        within: Duration,
    ) -> impl Future<Output = Result<(Reply, Duration), AskErrorKind>> + Send;
    /// Lets this node answer a call.
    fn answer(&self, from: NodeId, call: Call) -> impl Future<Output = Reply> + Send;
    fn is_revoked(&self, node: NodeId) -> bool;
    fn count_failure(&self, _peer: NodeId, _kind: &AskErrorKind) {}
}

/// One run of a node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Process {
    node: NodeId,
    /// It is `None` for a node that is no member yet.
    pub(super) incarnation: Option<u64>,
}

pub struct Policy {
    pub budget: Budget,
    pub(super) detours: Detours,
    pub(super) view: OnceLock<watch::Receiver<Arc<View>>>,
    /// The calls and handshakes that go on although their callers have given up.
    pub(super) late_calls: TaskTracker,
    ack_timeout: Duration,
    connect_timeout: Duration,
    reports: mpsc::Sender<Report>,
    stopping: CancellationToken,
}

impl Policy {
    pub fn new(
        ack_timeout: Duration,
        connect_timeout: Duration,
        reports: mpsc::Sender<Report>,
        stopping: CancellationToken,
    ) -> Self {
        Self {
            budget: Budget::default(),
            detours: Detours::default(),
            view: OnceLock::new(),
            late_calls: TaskTracker::new(),
            ack_timeout,
            connect_timeout,
            reports,
            stopping,
        }
    }

    /// Only the first call counts.
    pub fn follow(&self, view: watch::Receiver<Arc<View>>) {
        self.view.get_or_init(|| view);
    }

    pub(super) fn current_view(&self) -> Option<Arc<View>> {
        self.view.get().map(|view| view.borrow().clone())
    }

    /// The pace of this node, towards a peer if one is named. The caller must not be borrowing the view.
    pub fn pace(&self, peer: Option<NodeId>) -> Pace {
        let (nodes, round_trip_us) = self.view.get().map_or((1, None), |view| {
            let members = &view.borrow().members;
            (members.len(), peer.and_then(|peer| members.get(&peer)?.rtt_us))
        });
        let round_trip = Duration::from_micros(round_trip_us.unwrap_or_default().into());
        Pace { lateness: self.budget.lateness(), nodes, round_trip }
    }

    /// The process that a request to this peer goes to now.
    pub(super) fn process_of(&self, node: NodeId) -> Process {
        let incarnation = || Some(self.view.get()?.borrow().members.get(&node)?.profile.incarnation);
        Process { node, incarnation: incarnation() }
    }

    /// The time for a handshake that no visitor of this node waits for.
    pub fn handshake_timeout(&self, peer: Option<NodeId>) -> Duration {
        self.pace(peer).stretched(self.connect_timeout)
    }

    /// Whether this node takes a peer's handshake beside so many others, or would only make those time out.
    pub fn accepts_handshake(&self, under_way: usize) -> bool {
        self.budget.accepts(under_way, self.connect_timeout)
    }

    /// Whether a greeting may be sent now. It has a connection of its own.
    pub fn admits_greeting(&self) -> bool {
        self.budget.admits(Class::Upkeep)
    }

    /// A full queue drops a report, since the next one says the same.
    pub(super) fn report_answer(&self, peer: NodeId, took: Duration) {
        let _ = self.reports.try_send(Report { peer, outcome: Ok(took) });
    }

    /// A local limit says nothing about the peer, and a process that has ended says nothing about the next one.
    pub(super) fn report_failure(&self, asked: Process, kind: &AskErrorKind) {
        let is_unsendable = matches!(kind, AskErrorKind::Protocol(why) if why.starts_with(UNSENDABLE));
        let has_ended = asked.incarnation.is_some() && asked != self.process_of(asked.node);
        if *kind != AskErrorKind::Full && !is_unsendable && !has_ended {
            let _ = self.reports.try_send(Report { peer: asked.node, outcome: Err(kind.clone()) });
        }
    }
}

/// Makes a call on the direct path, and waits this long for its reply.
pub(super) async fn call_directly(
    network: &impl Network,
    to: Peer,
    call: Call,
    within: Duration,
) -> Result<Reply, AskErrorKind> {
    let (policy, class) = (network.policy(), call.class());
    if class != Class::Visitor && !network.is_connected(to, class) && !policy.budget.admits(class) {
        network.count_failure(to.id, &AskErrorKind::Full);
        return Err(AskErrorKind::Full);
    }

    let pace = policy.pace(Some(to.id));
    let patience = within.max(pace.stretched(policy.ack_timeout));
    // If its end closed the connection, a slow peer would get a handshake for each call.
    let lasts_max = patience.saturating_add(pace.stretched(policy.connect_timeout));
    let mut judged = exchange_and_judge(network.clone(), to, call, patience, lasts_max).boxed();
    if let Ok(outcome) = timeout(within, &mut judged).await {
        return outcome;
    }
    policy.late_calls.start_until(&policy.stopping, judged);
    Err(AskErrorKind::Silent)
}

/// Reports the peer as silent after `patience`, and as alive whenever it answers.
async fn exchange_and_judge(
    network: impl Network,
    to: Peer,
    call: Call,
    patience: Duration,
    lasts_max: Duration,
) -> Result<Reply, AskErrorKind> {
    let called = network.policy().process_of(to.id);
    let fail = |kind: &AskErrorKind| {
        network.count_failure(to.id, kind);
        network.policy().report_failure(called, kind);
    };
    let mut exchange = std::pin::pin!(network.exchange(to, &call, lasts_max));
    let (reply, took) = match timeout(patience, &mut exchange).await {
        Ok(outcome) => outcome.inspect_err(fail)?,
        Err(_) => {
            fail(&AskErrorKind::Silent);
            exchange.await?
        }
    };
    // Visitors cause too many calls for that.
    if call.class() != Class::Visitor {
        network.policy().report_answer(to.id, took);
    }
    Ok(reply)
}
