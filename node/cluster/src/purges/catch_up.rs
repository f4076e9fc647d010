//! Step 4: a node pulls the entries that no push has brought.

use std::{collections::HashMap, sync::atomic::Ordering::Relaxed, time::Duration};

use futures_util::future::join_all;
use starling_base::clock::next_tick;
use starling_link::{Incoming, Peer, rpc};
use starling_proto::{
    NodeId,
    members::Status,
    pace::Timer,
    purge::{Region, Stamp, Version, Versions},
    wire::{Call, Comparison, Reply},
};
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    Replication,
    converge::has_passed,
    push::last,
    replicate::{ROUNDS_MAX, Replicator},
};

/// The limit of fetches that wait for one peer's entries.
const WAITING_MAX: usize = 1_024;
/// A peer that is ahead by so many entries may have dropped the next ones.
const FAR_BEHIND: u64 = 1_000;

/// A node looks this often whether peers can call it.
pub(crate) const LOOK_EVERY: Duration = Duration::from_secs(1);
/// While they cannot, it pulls from so many voters at once. With more of them, each has its turn less often.
const PULLS_MAX: usize = 8;

impl Replication {
    /// A node that cannot be called gets no push, and every receipt waits for its acknowledgement. So it pulls often, from the
    /// voters of all regions: the leaders are among them, and each pull says what the node has.
    pub(super) async fn pull_while_unreached(self) {
        loop {
            if self.group.unreached_by().is_empty() {
                next_tick(LOOK_EVERY).await;
                continue;
            }
            let (view, roster) = (self.view.borrow().clone(), self.roster.borrow().clone());
            let is_alive = |voter: &&NodeId| {
                **voter != view.me
                    && view.members.get(voter).is_some_and(|member| member.status == Status::Alive)
            };
            let voters = Vec::from_iter(roster.voters.values().flatten().filter(is_alive));
            let pause = self.link.pace(None).of(Timer::Pull);
            if voters.is_empty() {
                sleep(pause).await;
            }
            for turn in voters.chunks(PULLS_MAX) {
                let pulls = turn.iter().map(|voter| self.replicator.anti_entropy(**voter));
                tokio::join!(join_all(pulls), sleep(pause));
            }
        }
    }
}

impl Replicator {
    /// Pulls and applies the entries that this node lacks. If it has caught up with the peer, returns their last comparison.
    ///
    /// It is enough to have what the peer had at first. If entries come faster than a round trip, there are always more.
    #[starling_base::boxed]
    pub async fn anti_entropy(&self, with: NodeId) -> Option<Comparison> {
        let mut goal = None;
        for _ in 0..ROUNDS_MAX {
            let mut comparison = self.compare(with).await?;
            let batches = std::mem::take(&mut comparison.batches);
            if batches.is_empty() {
                return Some(comparison);
            }
            goal = goal.or(comparison.versions.take());
            let mut progressed = false;
            for batch in batches {
                let (region, at) = (batch.region.clone(), last(&batch));
                if !self.accepts(&region) {
                    continue;
                }
                match self.0.parts.store.apply(batch).await {
                    Ok(new) => {
                        self.0.parts.counters.batches_applied.add(u64::from(new));
                        // Entries that arrived by another path meanwhile also count as progress.
                        progressed |= new || self.0.parts.store.stamp().get(&region) >= Some(at);
                    }
                    Err(error) => {
                        self.0.parts.counters.batches_refused.increment();
                        tracing::debug!(%error, node = %with, %region, "a batch could not be applied");
                        self.report_position(with, &region, Some(at));
                    }
                }
            }
            if goal.as_ref().is_some_and(|goal| has_passed(&self.0.parts.store.stamp(), goal)) {
                return Some(comparison);
            }
            if !progressed {
                return None;
            }
        }
        None
    }

    /// Asks how a peer differs. An earlier release sends only entries, and counts as having the same catalog.
    pub(crate) async fn compare(&self, with: NodeId) -> Option<Comparison> {
        let parts = &self.0.parts;
        let peer = Peer::of(&parts.view.borrow(), with)?;
        let (here, digest) = (Versions::clone(&parts.store.stamp()), parts.store.catalog().borrow().digest());
        let asked_ms = parts.clock.up_ms();
        let (call, earlier) = (Call::Compare(here.clone(), digest), || Call::Missing(here.clone()));
        let timeout = self.time_for_pull(with, &here);
        let reply = rpc::call_or_earlier(&*parts.link, peer, call, earlier, timeout).await;
        if reply.is_ok() {
            self.0.convergence.failed_pulls.store(0, Relaxed);
        }
        match reply {
            Ok(Reply::Compared(comparison)) => {
                self.note_clock(with, comparison.now_ms, asked_ms);
                Some(comparison)
            }
            Ok(Reply::Batches(batches)) => {
                let has_all = here.iter().all(|(region, at)| self.reached(&with, region) >= Some(at));
                Some(Comparison { batches, digest, has_all, is_empty: false, now_ms: 0, versions: None })
            }
            other => {
                tracing::debug!(?other, node = %with, "an anti-entropy request failed");
                None
            }
        }
    }

    /// A peer that is far ahead may reply with its whole catalog. Each such pull then gets twice as long, until one has a reply.
    fn time_for_pull(&self, from: NodeId, here: &Versions) -> Duration {
        let is_far_ahead = |(region, at): (&Region, Version)| {
            let own = here.get(region).filter(|own| own.epoch == at.epoch);
            own.map_or(0, |own| own.index) + FAR_BEHIND < at.index
        };
        let usual = self.timeout(Timer::Call, from);
        if !self
            .0
            .parts
            .view
            .borrow()
            .members
            .get(&from)
            .is_some_and(|peer| peer.versions.iter().any(is_far_ahead))
        {
            return usual;
        }
        let failures = self.0.convergence.failed_pulls.fetch_add(1, Relaxed);
        (usual * 2u32.saturating_pow(failures)).min(self.timeout(Timer::Catalog, from))
    }

    /// Calls `serve` for each fetch of a peer. If the peer has applied more than this node, the fetch first waits for
    /// one round of anti-entropy with that peer (P2). The fetches that arrive during a round share the next.
    pub async fn catch_up(self, mut fetches: mpsc::Receiver<Incoming>, serve: impl Fn(Incoming)) {
        let store = &self.0.parts.store;
        let mut pulls = JoinSet::new();
        let pull = |from, fetches: usize| {
            let this = self.clone();
            async move {
                // After a timeout, the next round brings the rest.
                let _ = timeout(this.timeout(Timer::Call, from), this.anti_entropy(from)).await;
                (from, fetches)
            }
        };
        let mut waiting: HashMap<NodeId, Vec<Incoming>> = HashMap::new();
        // The versions of both sides after a round that left this node behind. Until one changes, a retry is useless.
        let mut stuck: HashMap<NodeId, (Versions, Stamp)> = HashMap::new();
        loop {
            tokio::select! {
                Some(Ok((from, fetches))) = pulls.join_next() => {
                    let mut ready = waiting.remove(&from).unwrap_or_default();
                    let stamp = store.stamp();
                    let is_ahead = |later: &mut Incoming| !stamp.covers(&later.fetch.versions);
                    let ahead: Vec<Incoming> = ready.extract_if(fetches.., is_ahead).collect();
                    if !ahead.is_empty() {
                        pulls.spawn(pull(from, ahead.len()));
                        waiting.insert(from, ahead);
                    }
                    match ready.last().filter(|last| !stamp.covers(&last.fetch.versions)) {
                        Some(last) => stuck.insert(from, (last.fetch.versions.clone(), stamp)),
                        None => stuck.remove(&from),
                    };
                    ready.into_iter().for_each(&serve);
                }
                incoming = fetches.recv() => {
                    let Some(incoming) = incoming else { return };
                    let (from, versions, stamp) = (incoming.from, &incoming.fetch.versions, store.stamp());
                    let is_stuck = || stuck.get(&from).is_some_and(|at| at.0 == *versions && at.1 == stamp);
                    if stamp.covers(versions) || is_stuck() {
                        serve(incoming);
                        continue;
                    }
                    let parked = waiting.entry(from).or_default();
                    if parked.is_empty() {
                        pulls.spawn(pull(from, 1));
                    }
                    // The link refuses a fetch that is dropped.
                    if parked.len() < WAITING_MAX {
                        parked.push(incoming);
                    }
                }
            }
        }
    }
}
