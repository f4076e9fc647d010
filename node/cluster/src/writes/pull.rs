//! Step 4: a node that cannot be called pulls notices, as it does log entries.
//!
//! Every node that can be called receives every notice, so any peer will do. The node pulls from two, since one may fail. It then
//! reports to each writer's node which of the URLs it may have stored.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use starling_base::{
    clock::next_tick,
    simulation::{InjectedBug, RareBranch, has_bug, reach},
    tasks::Tasks,
};
use starling_link::Peer;
use starling_proto::{
    NodeId,
    members::RELAYS_PER_POP,
    pace::Timer,
    wire::{Call, Notice, NoticeId, NoticeReport, Reply},
};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::Notices;
use crate::purges::LOOK_EVERY;

/// A pull waits this long at the peer for a notice.
const PULL_WAIT: Duration = Duration::from_secs(1);

impl Notices {
    /// Pulls notices whenever `unreached_by` names peers that cannot call this node, until `stop`.
    pub(crate) fn start(
        &self,
        unreached_by: impl Fn() -> Vec<NodeId> + Send + Sync + 'static,
        tasks: &TaskTracker,
        stop: &CancellationToken,
    ) {
        let this = self.clone();
        let _runtime = self.0.runtime.enter();
        tasks.keep_until("pulls of notices", stop, async move {
            loop {
                next_tick(LOOK_EVERY).await;
                this.0.recent.lock().forget_old(Instant::now());
                if !unreached_by().is_empty() && !has_bug(InjectedBug::NoticesGoOnlyDirectly) {
                    join_all((0..RELAYS_PER_POP).map(|rank| this.pull_while_unreached(rank, &unreached_by)))
                        .await;
                }
            }
        });
    }

    /// Pulls from one of those peers, and after a failure from the next. Loops of different `rank` begin at different peers.
    async fn pull_while_unreached(&self, rank: usize, unreached_by: &(dyn Fn() -> Vec<NodeId> + Sync)) {
        let mut turn = rank;
        let mut latest: Option<(NodeId, NoticeId)> = None;
        loop {
            let mut peers = unreached_by();
            if peers.is_empty() {
                return;
            }
            if peers.len() <= rank {
                next_tick(LOOK_EVERY).await;
                continue;
            }
            peers.sort_unstable();
            let peer = peers[turn % peers.len()];

            // Each peer has the notices in its own order.
            let after = latest.filter(|(from, _)| *from == peer).map(|(_, id)| id);
            let Some(notices) = self.pull(peer, after).await else {
                turn += 1;
                sleep(self.0.link.pace(None).of(Timer::Pull)).await;
                continue;
            };
            if let Some(last) = notices.last() {
                latest = Some((peer, last.id));
            }
            self.note_and_report(notices).await;
        }
    }

    async fn pull(&self, from: NodeId, after: Option<NoticeId>) -> Option<Vec<Arc<Notice>>> {
        let peer = Peer::of(&self.view(), from)?;
        let within = PULL_WAIT + self.0.link.pace(Some(from)).of(Timer::Call);
        match self.0.link.call(peer, Call::NoticesAfter(after), within).await {
            Ok(Reply::Notices(notices)) => Some(notices),
            other => {
                tracing::debug!(?other, node = %from, "a pull of notices failed");
                None
            }
        }
    }

    async fn note_and_report(&self, mut notices: Vec<Arc<Notice>>) {
        notices.retain(|notice| !self.0.recent.lock().contains(notice.id));
        let answers = join_all(notices.iter().map(|notice| self.note(notice))).await;

        let mut by_writer = BTreeMap::<NodeId, Vec<NoticeReport>>::new();
        for (notice, stored) in notices.iter().zip(answers) {
            let Some(stored) = stored else { continue };
            by_writer
                .entry(notice.id.writer)
                .or_default()
                .push(NoticeReport { number: notice.id.number, stored });
        }
        // A process before this one may have sent some of the notices.
        by_writer.remove(&self.view().me);
        for (writer, reports) in by_writer {
            reach(RareBranch::PulledNotice);
            // If the report is lost, the writer's node logs all URLs.
            drop(self.start_call(writer, Call::NoticeReports(reports)));
        }
    }

    /// Answers [`Call::NoticesAfter`].
    pub(super) async fn notices_after(&self, last: Option<NoticeId>) -> Vec<Arc<Notice>> {
        let next = async {
            loop {
                let grown = self.0.recent_grew.notified();
                let notices = self.0.recent.lock().after(last);
                if !notices.is_empty() {
                    return notices;
                }
                grown.await;
            }
        };
        timeout(PULL_WAIT, next).await.unwrap_or_default()
    }
}
