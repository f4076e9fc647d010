//! One call that carries a notice, by whichever path works.
//!
//! The link takes a detour once a node is suspect, which needs failed calls and their timeouts. A purge that misses a node meanwhile
//! is pushed again, but a notice has one second. So it takes the detour as soon as the direct call is late.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use starling_base::{
    channels::seen,
    simulation::{InjectedBug, RareBranch, has_bug, reach},
    tasks::Tasks,
};
use starling_link::{AskError, AskErrorKind, Peer, early_detour};
use starling_proto::{
    NodeId,
    members::{Status, View},
    pace::Timer,
    wire::{Call, Refusal, Reply},
};
use tokio::{
    sync::{Semaphore, oneshot},
    time::{Instant, sleep_until, timeout},
};

use super::Notices;

/// A node that is only busy is worth the wait, or all URLs would be logged.
const NODE_TIMEOUT: Duration = Duration::from_secs(10);
/// A relay waits for such nodes itself.
const RELAY_TIMEOUT: Duration = Duration::from_secs(15);
/// The direct calls to one peer at a time. Together with those on detours, they leave half of its slots to Raft and purges.
const DIRECT_CALLS_MAX: usize = 24;
/// The calls at a time to one suspect, or through one third node.
const DETOUR_CALLS_MAX: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Path {
    Direct,
    Detour,
}

/// Why a call has no answer.
enum Unanswered {
    /// Another path would bring the same refusal.
    Refused,
    Unreached,
}

/// Limits the calls to each peer.
#[derive(Default)]
pub(super) struct Permits(Mutex<HashMap<(NodeId, Path), Arc<Semaphore>>>);

impl Permits {
    fn of(&self, view: &View, node: NodeId, path: Path) -> Arc<Semaphore> {
        let mut peers = self.0.lock();
        // Each member has two entries at most, so the rest are of nodes that are gone.
        if peers.len() > 2 * view.members.len() {
            peers.retain(|(node, _), _| view.members.contains_key(node));
        }
        let calls_max = if path == Path::Direct { DIRECT_CALLS_MAX } else { DETOUR_CALLS_MAX };
        Arc::clone(peers.entry((node, path)).or_insert_with(|| Arc::new(Semaphore::new(calls_max))))
    }
}

impl Notices {
    /// Calls a node, and waits for its answer while it is alive. For a suspect it waits only until `suspects_until`.
    pub(super) fn ask(
        &self,
        node: NodeId,
        call: Call,
        suspects_until: Instant,
    ) -> impl Future<Output = Option<Reply>> + Send + use<> {
        let reply = self.start_call(node, call);
        let mut view = self.0.view.clone();
        let give_up = async move {
            sleep_until(suspects_until).await;
            seen(&mut view, |view| !is_alive(view, node)).await
        };
        async move {
            tokio::select! {
                biased;
                reply = reply => reply.ok(),
                Ok(_) = give_up => None,
            }
        }
    }

    /// Calls a node in a task of its own, so that the call goes on when nobody waits for it. The channel closes if it fails.
    pub(super) fn start_call(&self, node: NodeId, call: Call) -> oneshot::Receiver<Reply> {
        let (sender, reply) = oneshot::channel();
        self.0.tasks.start(self.clone().call_by_any_path(node, call, sender));
        reply
    }

    async fn call_by_any_path(self, node: NodeId, call: Call, sender: oneshot::Sender<Reply>) {
        let view = self.view();
        let Some(peer) = Peer::of(&view, node) else { return };
        let path = if is_alive(&view, node) { Path::Direct } else { Path::Detour };
        let is_direct_only = has_bug(InjectedBug::NoticesGoOnlyDirectly);
        if path == Path::Detour && is_direct_only {
            return;
        }

        let mut attempts = FuturesUnordered::new();
        attempts.push(self.attempt(&view, peer, path, call.clone()));
        let pace = self.0.link.pace(Some(node));
        let mut outcome = timeout(pace.of(Timer::LateNotice), attempts.next()).await.unwrap_or(None);

        if path == Path::Direct
            && !is_direct_only
            && matches!(outcome, None | Some(Err(Unanswered::Unreached)))
            && let Some((third, detour)) = early_detour(&view, node, &call, pace.of(Timer::Call))
        {
            reach(RareBranch::NoticeTookDetour);
            attempts.push(self.attempt(&view, third, Path::Detour, detour));
        }
        while !matches!(outcome, Some(Ok(_))) && !attempts.is_empty() {
            outcome = attempts.next().await;
        }
        // The third node may be cut off from the suspect too. The link then takes another.
        if path == Path::Detour && matches!(outcome, Some(Err(Unanswered::Unreached))) {
            outcome = Some(self.attempt(&view, peer, path, call.clone()).await);
        }

        let reply = outcome.and_then(Result::ok);
        if !matches!(call, Call::NoticeReports(_)) {
            let counters = &self.0.counters;
            let counter = if reply.is_some() { &counters.answered } else { &counters.unanswered };
            counter.increment();
        }
        if let Some(reply) = reply {
            let _ = sender.send(reply);
        }
        // Only the end of the direct call lets the link find that the path is bad, so that later notices need not be late.
        while attempts.next().await.is_some() {}
    }

    async fn attempt(&self, view: &View, peer: Peer, path: Path, call: Call) -> Result<Reply, Unanswered> {
        let permits = self.0.permits.of(view, peer.id, path);
        let call_timeout = self.0.link.pace(Some(peer.id)).of(Timer::Call);
        let Ok(_permit) = timeout(call_timeout, permits.acquire()).await else {
            return Err(Unanswered::Unreached);
        };
        let within = match (path, &call) {
            (Path::Detour, _) => call_timeout,
            (Path::Direct, Call::NoticeToPop { .. }) => RELAY_TIMEOUT,
            (Path::Direct, _) => NODE_TIMEOUT,
        };
        match self.0.link.call(peer, call.clone(), within).await {
            Err(AskError { kind: AskErrorKind::Refused(Refusal::NotServed), .. }) => {
                timeout(within, self.call_former(peer, &call)).await.ok().flatten().ok_or(Unanswered::Refused)
            }
            Ok(Reply::Refused(_)) | Err(AskError { kind: AskErrorKind::Refused(_), .. }) => {
                Err(Unanswered::Refused)
            }
            Ok(Reply::Lost) | Err(_) => Err(Unanswered::Unreached),
            Ok(reply) => Ok(reply),
        }
    }
}

pub(super) fn is_alive(view: &View, node: NodeId) -> bool {
    view.members.get(&node).is_some_and(|member| member.status == Status::Alive)
}
