//! Bootstraps a group.
//!
//! Among the nodes that see each other, the lowest id asks the others for an exclusive promise to join its group. A
//! promise is synced before it is sent. It holds until the group exists, or the initiator gives up or stays silent for
//! long. Only the initiator forms the group, and only with all promises, so there is one membership. No node belongs to
//! two groups, or forms one while it knows of another.
//!
//! A node without peers first listens for a mesh that knows it. If none reaches it, it takes an epoch below every
//! earlier one, so that it cannot overrule a group that still exists (P10).

use std::{collections::BTreeMap, io, sync::atomic::Ordering::Relaxed, time::Duration};

use futures_util::future::join_all;
use starling_proto::{Backoff, NodeId, group, members::Status};
use tokio::time::Instant;

use super::{
    disk::{Disk, Name, Writes},
    lead::LEARNERS_MAX,
    member::{Member, Running},
    wire::{Promise, Request, Response, State, ask},
};

/// The timeout of a request to a prospective member.
const ASK_MAX: Duration = Duration::from_secs(2);
/// An initiator that is silent for this long counts as having given up.
const GONE_AFTER: Duration = Duration::from_secs(60);
/// Older promises are requested again.
const FRESH: Duration = Duration::from_secs(10);
/// The pause between two questions to an initiator whose group exists. Most nodes of a large region stay outside the group, and
/// so go on asking.
const ASK_AGAIN: Backoff = Backoff::from_millis(2_000, 30_000);

/// The state between attempts.
#[derive(Default)]
pub(super) struct Forming {
    /// The visible nodes, and when that set last changed.
    seen: Option<(Vec<NodeId>, Instant)>,
    /// When the holder of this node's promise fell silent.
    silent_since: Option<Instant>,
    /// The promised group, if it exists.
    formed: Option<Formed>,
}

struct Formed {
    epoch: u64,
    /// When its initiator was last asked.
    asked: Instant,
    pause: Backoff,
}

impl Member {
    /// Tries once to form a group. No step waits longer than a few seconds.
    pub async fn form(&self, running: &Running, forming: &mut Forming) {
        let me = self.settings.me;
        let now = Instant::now();
        let ungrouped_since = *self.ungrouped_since.lock().get_or_insert(now);
        if !self.is_durable() || !self.is_free(running, forming).await {
            return;
        }
        let live = self.live();
        let ids: Vec<NodeId> = live.iter().map(|(id, _)| *id).collect();
        let since = match &forming.seen {
            Some((seen, since)) if *seen == ids => *since,
            _ => {
                forming.seen = Some((ids.clone(), now));
                now
            }
        };
        let settled = now.duration_since(since);
        let unseen = self.unseen(ids.len());
        let is_ready = unseen.is_none() && settled >= self.settle_time(ids.len());
        self.wait_because(unseen);
        if !is_ready || ids.first() != Some(&me) {
            return;
        }
        // In a region with more nodes than its group takes, this node may stay outside. One answer then spares it asking all.
        if ids.len() > LEARNERS_MAX
            && let Some(other) = self.another(0, 0).filter(|other| ids.contains(other))
            && self.state(other).await.is_some_and(|state| state.group_id.is_some())
        {
            *self.ungrouped_since.lock() = Some(Instant::now());
            return;
        }
        let Some(states) = self.states(&ids).await else { return };
        if states.iter().any(|state| state.group_id.is_some()) {
            *self.ungrouped_since.lock() = Some(Instant::now());
            return;
        }
        let response = states.iter().filter_map(|state| state.applied);
        let known = response.chain(self.known_head()).max();
        let has_entries = known.is_some_and(|known| known.index > 0);
        if has_entries && ungrouped_since.elapsed() < self.tuning.new_epoch_after && !self.is_group_lost(&ids)
        {
            return;
        }
        let promised = states.iter().map(|state| state.promised).max().unwrap_or_default();
        let promised = promised.max(running.promised.load(Relaxed)).max(running.group_id_min);
        let latest = known.map_or(0, |known| known.epoch).max(promised);
        let epoch = match latest == 0 && ids.len() == 1 && !self.settings.has_peers {
            true => blind_epoch(self.clock.wall_ms()),
            false => self.clock.wall_ms().max(latest + 1),
        };
        let promise = Promise { by: me, epoch, set: ids.clone() };
        *self.forming.lock() = Some(epoch);
        *self.begun_epoch.lock() = known.map(|known| (epoch, known));
        if self.store_promise(running, Some(promise.clone())).await.is_ok()
            && self.all_promise(&promise).await
            && now.elapsed() < FRESH
        {
            let pops: BTreeMap<_, _> =
                live.iter().map(|(id, node)| (*id, node.profile.ticket.claim.pop.clone())).collect();
            let voters = group::first_voters(me, &pops, self.settings.voters_max);
            let member_infos: BTreeMap<_, _> = live
                .iter()
                .filter(|(id, _)| voters.contains(id))
                .map(|(id, node)| (*id, Self::member_info(node, (epoch, epoch))))
                .collect();
            match running.raft.initialize(member_infos).await {
                Ok(()) => {
                    tracing::info!(region = %self.settings.region, epoch, ?voters, "the group is formed");
                    // Until Raft's metrics show the group, the next tick would form it again.
                    let _ = running
                        .raft
                        .wait(Some(FRESH))
                        .metrics(|metrics| metrics.membership_config.log_id().is_some(), "formed")
                        .await;
                    return;
                }
                Err(error) => tracing::error!(%error, "the group was not formed"),
            }
            // The next tick, or the restart after a disk failure, shows whether the write succeeded.
            return;
        }
        *self.forming.lock() = None;
        let _ = self.store_promise(running, None).await;
    }

    /// Describes the nodes that are still awaited, given that `there` are present.
    fn unseen(&self, there: usize) -> Option<String> {
        let region = &self.settings.region;
        match self.settings.expect {
            _ if self.abandoned.lock().is_some() => None,
            Some(expected) => (there < expected).then(|| {
                format!(
                    "{there} of the {expected} nodes of region {region} that are to form its group are seen"
                )
            }),
            None if there > 1 || (!self.settings.has_peers && self.region().len() <= 1) => None,
            // A group formed alone would supersede an older one that the peers may have.
            None => {
                let view = self.view.borrow();
                let others = view.members.iter().filter(|(id, _)| **id != self.settings.me);
                let mut reaches_any = false;
                let mut missed = Vec::new();
                for (_, node) in others {
                    let claim = &node.profile.ticket.claim;
                    reaches_any |= node.status == Status::Alive;
                    if claim.may_shield && claim.region == region.as_str() && node.status != Status::Left {
                        missed.push(claim.name.as_str());
                    }
                }
                let awaited = match (missed.is_empty(), reaches_any) {
                    (true, true) => return None,
                    (true, false) => "one of its peers".to_owned(),
                    (false, _) => missed.join(", "),
                };
                Some(format!(
                    "this node waits for {awaited}, because region {region} may already have a Raft group; \
                     if it is the region's first node, start another or set region_expect = 1"
                ))
            }
        }
    }

    /// How long the set of nodes must be stable before a group forms.
    fn settle_time(&self, there: usize) -> Duration {
        match self.settings.expect {
            _ if there == 1 && !self.settings.has_peers => self.tuning.founding_after,
            Some(expected) if expected > 1 => Duration::ZERO,
            _ if there > 1 => self.tuning.stable,
            _ => self.tuning.alone_after,
        }
    }

    /// Handles a request for a promise.
    pub async fn promise(&self, running: &Running, from: NodeId, promise: Promise) -> Result<(), String> {
        let mut held = running.held_promise.lock().await;
        if running.group_id().is_some() {
            return Err("it is in a group".to_owned());
        }
        if promise.by != from
            || promise.set.first() != Some(&from)
            || !promise.set.contains(&self.settings.me)
        {
            return Err("the sender does not have the lowest id among the founders".to_owned());
        }
        if let Some(other) = held.as_ref().filter(|held| held.by != from) {
            return Err(format!("it is promised to {}", other.by));
        }
        let known = self.known_head();
        if promise.epoch <= known.map_or(0, |known| known.epoch).max(running.group_id_min) {
            return Err("the region's log has a later epoch".to_owned());
        }
        if promise.epoch <= running.promised.load(Relaxed) {
            return Err("the node has promised to join a later group".to_owned());
        }
        let alone = self.ungrouped_since.lock().map_or(Duration::ZERO, |since| since.elapsed());
        if known.is_some_and(|known| known.index > 0)
            && alone < self.tuning.new_epoch_after / 2
            && !self.is_group_lost(&promise.set)
        {
            return Err("the region's log is known, and its group may come back".to_owned());
        }
        keep(running, &mut held, Some(promise)).await.map_err(|error| error.to_string())
    }

    /// Whether no other node holds this node's promise.
    async fn is_free(&self, running: &Running, forming: &mut Forming) -> bool {
        let held = running.held_promise.lock().await.clone();
        let Some(Promise { by, epoch, .. }) = held else { return true };
        let is_given_up = if by == self.settings.me {
            // The attempt predates a restart and will never complete.
            true
        } else {
            if let Some(formed) = forming.formed.as_mut().filter(|formed| formed.epoch == epoch) {
                if formed.asked.elapsed() < formed.pause.pause() {
                    return false;
                }
                formed.asked = Instant::now();
                formed.pause.advance();
            }
            match ask(&*self.wire, by, &Request::State, ASK_MAX).await {
                Ok(Response::State(State { group_id, forming: asking, .. })) => {
                    forming.silent_since = None;
                    forming.formed.take_if(|formed| Some(formed.epoch) != group_id);
                    if group_id == Some(epoch) {
                        forming.formed.get_or_insert(Formed {
                            epoch,
                            asked: Instant::now(),
                            pause: ASK_AGAIN,
                        });
                    }
                    group_id.map_or(asking != Some(epoch), |group_id| group_id != epoch)
                }
                _ => {
                    let since = *forming.silent_since.get_or_insert_with(Instant::now);
                    since.elapsed() >= GONE_AFTER
                }
            }
        };
        is_given_up && self.store_promise(running, None).await.is_ok()
    }

    async fn store_promise(&self, running: &Running, promise: Option<Promise>) -> io::Result<()> {
        let mut held = running.held_promise.lock().await;
        if held.as_ref().is_some_and(|held| held.by != self.settings.me) && promise.is_some() {
            return Err(io::Error::other("the node has promised to join another group"));
        }
        keep(running, &mut held, promise).await
    }

    /// The states of all other nodes, or `None` if one does not respond.
    pub async fn states(&self, nodes: &[NodeId]) -> Option<Vec<State>> {
        let others = nodes.iter().filter(|id| **id != self.settings.me);
        let asked = others.map(|id| ask(&*self.wire, *id, &Request::State, ASK_MAX));
        let response = join_all(asked).await.into_iter().map(|response| match response {
            Ok(Response::State(state)) => Some(state),
            _ => None,
        });
        response.collect()
    }

    async fn all_promise(&self, promise: &Promise) -> bool {
        let others = promise.set.iter().filter(|id| **id != self.settings.me);
        let request = Request::Promise(promise.clone());
        let asked = others.map(|id| ask(&*self.wire, *id, &request, ASK_MAX));
        join_all(asked).await.iter().all(|response| matches!(response, Ok(Response::Yes)))
    }
}

/// The epoch of an empty node that has nobody to ask. It may be the first of a new mesh, or an old member without its disk.
/// Other epochs are times, so this one is below all of them, and it falls as time passes. Any group that existed before
/// thus supersedes the new one.
fn blind_epoch(wall_ms: u64) -> u64 {
    const EARLIEST_TIME_MS: u64 = 1_000_000_000_000;
    EARLIEST_TIME_MS.saturating_sub(wall_ms / 10).max(1)
}

/// Stores or clears the promise. The highest promised epoch stays, because its group may have formed anyway and must
/// not supersede a later one.
async fn keep(running: &Running, held: &mut Option<Promise>, promise: Option<Promise>) -> io::Result<()> {
    let epoch = promise.as_ref().map_or(0, |promise| promise.epoch);
    let promised = running.promised.load(Relaxed).max(epoch);
    let write = promise.clone();
    let write = move |disk: &Disk| {
        let mut writes = Writes::default();
        disk.set(&mut writes, Name::Promise, &write)?;
        disk.set(&mut writes, Name::Promised, &promised)?;
        disk.write(writes, true)
    };
    running.disk.run(write).await?;
    running.promised.store(promised, Relaxed);
    *held = promise;
    Ok(())
}
