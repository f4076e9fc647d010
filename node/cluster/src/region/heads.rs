//! Reads the commit index, which the leader confirms with a quorum (Ongaro 2014, section 6.4).

use std::time::Duration;

use openraft::raft::linearizable_read::LinearizerOption;
use starling_proto::{
    purge::Version,
    wire::{Call, Reply},
};
use tokio::time::timeout;

use super::{
    member::{Member, Running},
    types::version,
};

impl Running {
    /// The commit index, once it is applied here and a majority has confirmed after this call that this node leads.
    pub async fn confirm_lead(&self, limit: Duration) -> Option<u64> {
        let read = async {
            let fresh = LinearizerOption::new(Some(Duration::ZERO), true).with_wait_timeout(limit);
            let confirmed = self.raft.get_read_linearizer(fresh).await.ok()?;
            Some(confirmed.await_ready(&self.raft).await.ok()?.read_log_id().index())
        };
        timeout(limit, read).await.ok()?
    }
}

impl Member {
    /// The commit position, confirmed by a quorum.
    pub async fn head(&self, limit: Duration, may_forward: bool) -> Option<Version> {
        if let Some(running) = self.running().filter(Running::leads) {
            return timeout(limit, self.head_here(&running, limit)).await.ok()?;
        }
        if !may_forward {
            return None;
        }
        let to = self.heard_leader().or_else(|| self.another(0, 0))?;
        match self.wire.call(to, Call::Head, limit).await {
            Ok(Reply::Head(Some(lease))) if lease.region == self.settings.region => Some(lease.head),
            _ => None,
        }
    }

    async fn head_here(&self, running: &Running, limit: Duration) -> Option<Version> {
        // An entry known before the quorum's confirmation is either in the leader's log or lost.
        let known = self.known_head();
        let index = running.confirm_lead(limit).await?;
        if self.has_lost(known, running).await {
            return None;
        }
        Some(version(running.epoch()?, index))
    }
}
