//! The effects of a drain on gossip, clients and Raft.

use std::{sync::Arc, time::Duration};

use starling_anycast::{DrainScope, Routes, Snapshot, bgp::Bgp};
use starling_api::routes::DrainState;
use starling_base::channels::seen;
use starling_cluster::{gossip::Gossip, region::Group};
use starling_front::GracefulClose;
use starling_proto::traffic::DrainStep;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::drain::status;

/// The longest wait for the withdrawal to reach the routers.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(2);

/// Follows the routing decisions, and applies a drain's other effects.
pub(super) struct DrainWatcher {
    pub(super) routes: Routes,
    pub(super) draining: watch::Sender<bool>,
    pub(super) graceful_close: GracefulClose,
    pub(super) bgp: Option<Bgp>,
    pub(super) pause: Duration,
    pub(super) mesh: Option<(Gossip, Group)>,
}

impl DrainWatcher {
    /// Gossips at once any change that peers act on. The node advertises `draining` when its own drain diverts traffic.
    /// A PoP drain does not, because its nodes would skip each other while they still serve. Once all routes are gone,
    /// client connections close gracefully, and a node drain also transfers leadership.
    pub(super) async fn run(self) {
        let mut news = self.routes.news();
        let (mut was_on, mut was_gone, mut said) = (false, false, None);
        loop {
            let (is_on, mut is_gone, is_node) = {
                let news = news.borrow_and_update();
                let word = (
                    news.decision.pop_decision.clone(),
                    news.is_told,
                    news.drain_pop,
                    news.drain_node.is_some(),
                );
                if let Some((gossip, _)) = self.mesh.as_ref().filter(|_| said.as_ref() != Some(&word)) {
                    gossip.heartbeat_now();
                    said = Some(word);
                }
                let is_node = news.decision.drain == DrainStep::Withdrawn;
                (news.decision.drain.is_on(), is_gone(&news), is_node)
            };
            if is_on != was_on {
                self.draining.send_if_modified(|said| std::mem::replace(said, is_on) != is_on);
            }
            if is_gone && !was_gone {
                is_gone = !ends_before(self.routes.news(), self.converged()).await;
                if is_gone {
                    self.graceful_close.begin();
                }
                if let Some((_, group)) = self.mesh.as_ref().filter(|_| is_gone && is_node) {
                    group.step_down().await;
                }
            }
            (was_on, was_gone) = (is_on, is_gone);
            if news.changed().await.is_err() {
                return;
            }
        }
    }

    /// Waits for the routers to converge. Until then a reconnecting client would return here.
    async fn converged(&self) {
        if let Some(bgp) = &self.bgp {
            // The drain continues after a timeout.
            let _ = timeout(WITHDRAW_TIMEOUT, bgp.withdrawn()).await;
        }
        sleep(self.pause).await;
    }
}

/// Whether a drain of the node or its PoP has withdrawn all its routes.
fn is_gone(news: &Snapshot) -> bool {
    let is_drained = |what| status(news, what).state == DrainState::Drained;
    !news.is_leaving && (is_drained(DrainScope::Node) || is_drained(DrainScope::Pop))
}

/// Whether the drain is cancelled before `done` completes.
async fn ends_before(mut news: watch::Receiver<Arc<Snapshot>>, done: impl Future<Output = ()>) -> bool {
    tokio::select! {
        _ = seen(&mut news, |news| !is_gone(news)) => true,
        () = done => false,
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use starling_proto::traffic::{Decision, Drain};

    use super::*;

    /// Regression: a cancelled drain still closed connections and transferred leadership.
    #[tokio::test]
    async fn a_node_whose_drain_ends_closes_no_connections() {
        let drained = Snapshot {
            drain_node: Some(Drain::default()),
            decision: Decision { drain: DrainStep::Withdrawn, ..Decision::default() },
            ..Snapshot::default()
        };
        let (say, news) = watch::channel(Arc::new(drained));
        assert!(!ends_before(news.clone(), ready(())).await);
        say.send_replace(Arc::default());
        assert!(ends_before(news, pending()).await);
    }
}
