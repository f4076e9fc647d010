//! Gives, keeps and collects the promises by which a group forms.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::atomic::Ordering::Relaxed,
    time::Duration,
};

use futures_util::future::join_all;
use starling_proto::{NodeId, group::Promise};
use tokio::{
    sync::MutexGuard,
    time::{Instant, timeout},
};

use super::{
    disk::{Disk, Name, Writes},
    member::{Member, Running},
    types::{MemberInfo, id_and_epoch},
    wire::{Request, Response},
};

/// Older promises are requested again.
const FRESH: Duration = Duration::from_secs(10);

impl Member {
    /// After a failure, the next tick takes this node's own promise back.
    pub async fn found(&self, running: &Running, promise: Promise, voters: BTreeSet<NodeId>) {
        let Some(turn) = running.turn_to_join().await else { return };
        let (began, epoch, mut held) = (Instant::now(), promise.epoch, running.held_promise.lock().await);
        if held.is_some() || running.keep(&mut held, Some(promise.clone())).await.is_err() {
            return;
        }
        drop((held, turn));
        let request = Request::Promise(promise.clone());
        let responses = join_all(promise.set[1..].iter().map(|node| self.ask(*node, &request))).await;
        let members = self.member_infos(&voters, epoch, epoch);
        let have_promised = responses.iter().all(|response| matches!(response, Some(Response::Yes)));
        if !have_promised || members.len() < voters.len() || began.elapsed() >= FRESH {
            return;
        }
        match running.raft.initialize(members).await {
            Ok(()) => {
                tracing::info!(region = %self.settings.region, epoch, ?voters, "the group is formed");
                // Until Raft's metrics show the group, the next tick would form it again.
                let _ = timeout(FRESH, running.until(|metrics| metrics.membership_config.log_id().is_some()))
                    .await;
            }
            // The next tick, or the restart after a disk failure, shows whether the write succeeded.
            Err(error) => tracing::error!(%error, "the group was not formed"),
        }
    }

    /// Handles a request for a promise.
    pub async fn promise(&self, running: &Running, from: NodeId, promise: Promise) -> Result<(), String> {
        let mut held = running.held_promise.lock().await;
        let mut facts = self.facts(running);
        facts.raft.promise = held.clone();
        let objection = self.decided.borrow().objection(from, &promise, &facts, &self.decider_settings());
        match objection {
            Some(why) => Err(why),
            None => running.keep(&mut held, Some(promise)).await.map_err(|error| error.to_string()),
        }
    }

    /// The membership records of those nodes that the view has.
    pub fn member_infos(
        &self,
        nodes: &BTreeSet<NodeId>,
        group_id: u64,
        epoch: u64,
    ) -> BTreeMap<NodeId, MemberInfo> {
        let view = self.view.borrow();
        let info = |id: &NodeId| {
            let profile = &view.members.get(id)?.profile;
            let (name, pop) = (profile.ticket.claim.name.clone(), profile.ticket.claim.pop.clone());
            Some((*id, MemberInfo { name, pop, weight: profile.weight, group_id, epoch }))
        };
        nodes.iter().filter_map(info).collect()
    }
}

impl Running {
    /// While this node has no group, whatever could give it one takes turns. The metrics show a group only some time after its
    /// first entry, and the entries of two groups must not meet in one log.
    pub async fn turn_to_join(&self) -> Option<MutexGuard<'_, ()>> {
        self.group_id().is_none().then_some(())?;
        let turn = self.joining.lock().await;
        let has_group =
            self.raft.with_raft_state(|state| id_and_epoch(state.membership_state.effective().membership()));
        if matches!(has_group.await, Ok(Some(_))) {
            self.until(|metrics| id_and_epoch(metrics.membership_config.membership()).is_some()).await;
            return None;
        }
        Some(turn)
    }

    /// Drops the promise for this group, unless a later one has replaced it. After a failure, the next tick tries again.
    pub async fn take_back(&self, epoch: u64) {
        let mut held = self.held_promise.lock().await;
        if held.as_ref().is_some_and(|held| held.epoch == epoch) {
            let _ = self.keep(&mut held, None).await;
        }
    }

    /// Stores or clears the promise. The highest promised epoch stays, because its group may have formed anyway and must
    /// not supersede a later one.
    async fn keep(&self, held: &mut Option<Promise>, promise: Option<Promise>) -> io::Result<()> {
        let promised = self.promised.load(Relaxed).max(promise.as_ref().map_or(0, |promise| promise.epoch));
        let write = promise.clone();
        let write = move |disk: &Disk| {
            let mut writes = Writes::default();
            disk.set(&mut writes, Name::Promise, &write)?;
            disk.set(&mut writes, Name::Promised, &promised)?;
            disk.write(writes, true)
        };
        self.disk.run(write).await?;
        self.promised.store(promised, Relaxed);
        *held = promise;
        Ok(())
    }
}
