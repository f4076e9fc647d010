//! Counts requests against limits, for one node or together with others.
//!
//! Each key of a shared limit has an owner, which holds its window. Any node may admit a few requests of a key before it
//! has reported them: a tenth of the limit, divided by the number of nodes. Beyond that, and whenever the key is near its
//! limit, a request waits for the owner. So the overshoot is at most a tenth, and a key far below its limit never waits.
//! A node that cannot reach the owner counts its share of the limit by itself.

use std::{
    collections::{BTreeMap, HashMap, hash_map::Entry},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use starling_cache::Cache;
use starling_link::Peer;
use starling_proto::{
    Key, NodeId, UnixMs,
    codec::{Codec, Trailing},
    members::View,
    roster::RULES_LEVEL,
    wire::{Call, Refusal, Reply},
};
use starling_rules::rate::{Rate, State, Table, Window, mix};
use starling_service::rules::{Limit, Scope};
use tokio::sync::{Notify, oneshot};

/// The reason of a refusal by a limit in `Cache-Status`.
pub const RATE_LIMIT: &str = "rate-limit";

const CODEC: Codec<{ 8 << 20 }> = Codec { version: 1, bytes_max: 1 << 20, trailing: Trailing::Skipped };
/// So many counts may wait for one owner.
const QUEUE_MAX: usize = 8_192;
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// After a call that no request waited for, reports gather for this long.
const REPORT_EVERY: Duration = Duration::from_millis(5);
/// So many addresses may wait for their list.
const BANS_MAX: usize = 8_192;

#[derive(Default)]
pub struct Limiter {
    pub windows: Table<Window>,
    credits: Table<Credit>,
    /// An owner has an entry while a task sends to it.
    queues: Mutex<HashMap<NodeId, Vec<Pending>>>,
    bans: Mutex<Bans>,
    has_bans: Notify,
}

/// For each list, the entries that limits have added and when they expire.
pub type Bans = BTreeMap<String, BTreeMap<String, UnixMs>>;

/// The error is the time until the limit may have room.
type Admitted = Result<(), u64>;

pub enum Admission {
    Now(Admitted),
    Later(oneshot::Receiver<Admitted>),
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Admit a request and count it.
    Take,
    /// Admit a request, which counts only if its status does.
    Check,
    /// Count requests that are admitted already.
    Add(u32),
}

/// What a node knows of a key that is counted at its owner.
#[derive(Clone, Copy, Default)]
struct Credit {
    /// Requests that the owner has not confirmed. A report is under way while there are any.
    unreported: u32,
    is_near: bool,
    refused_until_ms: u64,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Count {
    key: u64,
    rate: Rate,
    action: Action,
}

/// The owner's answer to a [`Count`].
#[derive(Serialize, Deserialize)]
struct Counted {
    admitted: Admitted,
    room: u32,
}

struct Pending {
    count: Count,
    nodes: u32,
    waiter: Option<oneshot::Sender<Admitted>>,
}

impl State for Credit {
    fn weight(&self, now_ms: u64) -> u32 {
        if self.refused_until_ms > now_ms { u32::MAX } else { self.unreported + u32::from(self.is_near) }
    }
}

impl Limiter {
    #[inline]
    pub fn admit(self: &Arc<Self>, cache: &Arc<Cache>, limit: &Limit, key: u64, action: Action) -> Admission {
        let (count, now_ms) = (Count { key, rate: limit.rate(), action }, cache.clock.up_ms());
        let nodes = match (&cache.mesh, limit.scope) {
            (Some(mesh), Scope::Pop) => mesh.view.borrow().ring.nodes().len() as u32,
            (Some(mesh), Scope::Mesh) => mesh.view.borrow().members.len() as u32,
            _ => 1,
        };
        if nodes <= 1 {
            return Admission::Now(self.count(count, now_ms).admitted);
        }
        let allowance = count.rate.requests / 10 / nodes;
        // The result if it needs no owner, and whether a report is to be started.
        let (known, reports) = self.credits.update(key, now_ms, count.rate.memory_ms(), |credit| {
            let has_credit = !credit.is_near && credit.unreported < allowance;
            match action {
                Action::Take | Action::Check if now_ms < credit.refused_until_ms => {
                    (Some(Err(credit.refused_until_ms - now_ms)), false)
                }
                Action::Take | Action::Check if !has_credit => (None, false),
                Action::Check => (Some(Ok(())), false),
                Action::Take | Action::Add(_) => {
                    credit.unreported += 1;
                    (Some(Ok(())), credit.unreported == 1)
                }
            }
        });
        if let Some(admitted) = known {
            if reports {
                self.send(
                    cache,
                    limit.scope,
                    Pending { count: Count { action: Action::Add(0), ..count }, nodes, waiter: None },
                );
            }
            return Admission::Now(admitted);
        }
        let (waiter, mut admitted) = oneshot::channel();
        self.send(cache, limit.scope, Pending { count, nodes, waiter: Some(waiter) });
        admitted.try_recv().map_or(Admission::Later(admitted), Admission::Now)
    }

    /// Answers the counts of a peer. Release 0.4.0 asks for this node's level by a call without any.
    pub fn answer(&self, request: &[u8], now_ms: u64) -> Reply {
        let answer = |counts: Vec<Count>| {
            let counted: Vec<_> = counts.into_iter().map(|count| self.count(count, now_ms)).collect();
            if counted.is_empty() { CODEC.encode(&(counted, RULES_LEVEL)) } else { CODEC.encode(&counted) }
        };
        match CODEC.decode(request).and_then(answer) {
            Ok(reply) => Reply::Counts(reply.into()),
            Err(error) => Reply::Refused(Refusal::Failed(error.to_string())),
        }
    }

    pub fn ban(&self, list: &str, entry: String, until: UnixMs) {
        let mut bans = self.bans.lock();
        let entries = bans.entry(list.to_owned()).or_default();
        if entries.len() < BANS_MAX {
            entries.entry(entry).or_insert(until);
            self.has_bans.notify_one();
        }
    }

    /// Waits for bans, and takes them.
    pub async fn bans(&self) -> Bans {
        self.has_bans.notified().await;
        std::mem::take(&mut self.bans.lock())
    }

    #[inline]
    fn count(&self, Count { key, rate, action }: Count, now_ms: u64) -> Counted {
        self.windows.update(key, now_ms, rate.memory_ms(), |window| {
            let admitted = match action {
                Action::Take => window.take(rate, now_ms),
                Action::Check => window.check(rate, now_ms),
                Action::Add(requests) => {
                    window.add(rate, requests, now_ms);
                    Ok(())
                }
            };
            Counted { admitted, room: window.room(rate, now_ms) }
        })
    }

    fn send(self: &Arc<Self>, cache: &Arc<Cache>, scope: Scope, pending: Pending) {
        let Some(view) = cache.mesh.as_ref().map(|mesh| mesh.view()) else { return };
        let owner = owner_of(&view, scope, pending.count.key);
        if owner == view.me {
            return self.settle_here(cache, pending, 1);
        }
        let mut queues = self.queues.lock();
        match queues.entry(owner) {
            Entry::Occupied(queue) if queue.get().len() >= QUEUE_MAX => {
                drop(queues);
                let nodes = pending.nodes;
                self.settle_here(cache, pending, nodes);
            }
            Entry::Occupied(queue) => queue.into_mut().push(pending),
            Entry::Vacant(queue) => {
                queue.insert(vec![pending]);
                drop(queues);
                cache.background.spawn(Arc::clone(self).keep_sending(Arc::clone(cache), owner));
            }
        }
    }

    async fn keep_sending(self: Arc<Self>, cache: Arc<Cache>, owner: NodeId) {
        let cache = &*cache;
        while let Some(mut batch) = self.take_batch(owner) {
            batch.iter_mut().for_each(|pending| self.complete(cache, pending));
            let is_awaited = batch.iter().any(|pending| pending.waiter.is_some());
            let counts: Vec<Count> = batch.iter().map(|pending| pending.count).collect();
            match ask_owner(cache, owner, &counts).await.filter(|answers| answers.len() == batch.len()) {
                Some(answers) => {
                    let settle = |(pending, counted)| self.settle(cache, pending, &counted);
                    let again: Vec<_> = batch.into_iter().zip(answers).filter_map(settle).collect();
                    self.queues.lock().entry(owner).or_default().extend(again);
                }
                None => {
                    // Those that came meanwhile would wait in vain too.
                    let later = self.queues.lock().get_mut(&owner).map(std::mem::take);
                    for pending in batch.into_iter().chain(later.into_iter().flatten()) {
                        let nodes = pending.nodes;
                        self.settle_here(cache, pending, nodes);
                    }
                }
            }
            if !is_awaited {
                tokio::time::sleep(REPORT_EVERY).await;
            }
        }
    }

    fn take_batch(&self, owner: NodeId) -> Option<Vec<Pending>> {
        let mut queues = self.queues.lock();
        let batch = queues.get_mut(&owner).map(std::mem::take).filter(|batch| !batch.is_empty());
        batch.or_else(|| queues.remove(&owner).and(None))
    }

    /// Gives a report the number that has gathered.
    fn complete(&self, cache: &Cache, pending: &mut Pending) {
        let Count { key, rate, action } = &mut pending.count;
        if let Action::Add(requests) = action {
            *requests =
                self.credits.update(*key, cache.clock.up_ms(), rate.memory_ms(), |credit| credit.unreported);
        }
    }

    /// Counts at this node, against one of so many shares of the limit.
    fn settle_here(&self, cache: &Cache, pending: Pending, shares: u32) {
        let mut next = Some(pending);
        while let Some(mut pending) = next {
            self.complete(cache, &mut pending);
            let rate = Rate { requests: pending.count.rate.requests.div_ceil(shares), ..pending.count.rate };
            let counted = self.count(Count { rate, ..pending.count }, cache.clock.up_ms());
            next = self.settle(cache, pending, &counted);
        }
    }

    /// Notes the owner's answer. Returns a further report, if more requests have come meanwhile.
    fn settle(&self, cache: &Cache, pending: Pending, counted: &Counted) -> Option<Pending> {
        let (Count { key, rate, action }, now_ms) = (pending.count, cache.clock.up_ms());
        let has_more = self.credits.update(key, now_ms, rate.memory_ms(), |credit| {
            credit.is_near = counted.room <= rate.requests / 5;
            if let Err(wait_ms) = counted.admitted {
                credit.refused_until_ms = now_ms + wait_ms;
            }
            let Action::Add(reported) = action else { return false };
            credit.unreported = credit.unreported.saturating_sub(reported);
            credit.unreported > 0
        });
        if let Some(waiter) = pending.waiter {
            // The client may have left.
            let _ = waiter.send(counted.admitted);
            return None;
        }
        has_more.then_some(pending)
    }
}

async fn ask_owner(cache: &Cache, owner: NodeId, counts: &[Count]) -> Option<Vec<Counted>> {
    let mesh = cache.mesh.as_ref()?;
    let peer = Peer::of(&mesh.view(), owner)?;
    let call = Call::Counts(CODEC.encode(&counts).ok()?.into());
    let Ok(Reply::Counts(reply)) = mesh.peers.call(peer, call, Some(CALL_TIMEOUT)).await else { return None };
    CODEC.decode(&reply).ok()
}

/// The PoP's ring chooses the owner. In the whole mesh it is the live node with the highest hash for the key.
fn owner_of(view: &View, scope: Scope, key: u64) -> NodeId {
    let is_usable = |node: &NodeId| {
        view.members.get(node).is_some_and(|member| member.status == starling_proto::members::Status::Alive)
    };
    let owner = match scope {
        Scope::Mesh => {
            view.members.keys().copied().filter(is_usable).max_by_key(|node| mix(key, node.as_bytes()))
        }
        _ => view
            .ring
            .successors(&Key::from_bytes((u128::from(key) << 64 | u128::from(key)).to_be_bytes()))
            .find(is_usable),
    };
    owner.unwrap_or(view.me)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_call_gets_the_level_behind_the_first_answer() {
        let Reply::Counts(reply) = Limiter::default().answer(&[1, 0], 0) else { panic!("it is refused") };
        assert_eq!(*reply, [1, 0, RULES_LEVEL]);
    }

    #[test]
    fn counts_of_the_first_version_are_answered() {
        // The version and two counts. Each has a key, three requests in 100 ms without a penalty, and an action.
        let counts = [&[1, 2][..], &[7, 3, 100, 0, 2, 1], &[7, 3, 100, 0, 0]].concat();
        let Reply::Counts(reply) = Limiter::default().answer(&counts, 0) else { panic!("it is refused") };
        assert_eq!(*reply, [1, 2, 0, 2, 0, 1], "both are admitted, and leave room for two and for one");
    }
}
