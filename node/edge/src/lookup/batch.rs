//! One queue of lookups for each owner. One call is in flight, and the lookups that arrive meanwhile share the next.
//!
//! A request thus waits for two calls at most, and the hedge delay bounds each wait.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::{Mutex, RwLock};
use starling_link::Peer;
use starling_proto::{
    Key, NodeId,
    members::View,
    purge::Versions,
    wire::{Found, FullLookup, FullLookups, LOOKUPS_MAX, Reply},
};
use tokio::{sync::oneshot, time::timeout};

use super::super::{
    Shared,
    cache_result::{CacheResult, Outcome},
    mesh::Mesh,
};

/// An owner gets no lookups for this long after it refused or failed them, as one of an earlier release does.
const PAUSE: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Batches(RwLock<HashMap<NodeId, Arc<Owner>>>);

pub(super) struct Owner {
    id: NodeId,
    pub name: Arc<str>,
    /// Its `Cache-Status` member for a hit, up to the TTL value.
    pub hit: String,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    /// Dropping a sender declines its request.
    waiting: Vec<(Key, oneshot::Sender<Found>)>,
    /// What each of them asks for.
    requests: Vec<FullLookup>,
    has_task: bool,
    pause: Option<Pause>,
}

enum Pause {
    UntilReply,
    Until(Instant),
}

impl Batches {
    /// Queues a lookup, unless the owner's queue is full or paused. A key is queued once, so a crowd collapses into a fetch.
    pub(super) fn push(
        &self,
        shared: &Arc<Shared>,
        view: &View,
        id: NodeId,
        (key, lookup): (Key, FullLookup),
    ) -> Option<(Arc<Owner>, oneshot::Receiver<Found>)> {
        let owner = self.owner(view, id)?;
        let mut queue = owner.queue.lock();
        queue.pause.take_if(|pause| matches!(pause, Pause::Until(end) if *end <= Instant::now()));
        let is_queued = queue.waiting.iter().any(|(other, _)| *other == key);
        if is_queued || queue.pause.is_some() || queue.waiting.len() == LOOKUPS_MAX {
            return None;
        }
        let (sender, found) = oneshot::channel();
        queue.waiting.push((key, sender));
        queue.requests.push(lookup);
        let has_task = std::mem::replace(&mut queue.has_task, true);
        drop(queue);
        if !has_task {
            shared.spawn(Arc::clone(&owner).run(Arc::clone(shared)));
        }
        Some((owner, found))
    }

    fn owner(&self, view: &View, id: NodeId) -> Option<Arc<Owner>> {
        let name = view.members.get(&id)?.profile.name();
        if let Some(owner) = self.0.read().get(&id).filter(|owner| *owner.name == *name) {
            return Some(Arc::clone(owner));
        }
        let mut owners = self.0.write();
        owners.retain(|id, _| view.members.contains_key(id));
        let hit = CacheResult::new(Outcome::Hit).before_ttl(name);
        let owner = Arc::new(Owner { id, name: name.into(), hit, queue: Mutex::default() });
        owners.insert(id, Arc::clone(&owner));
        Some(owner)
    }
}

impl Owner {
    /// Sends batches until the queue is empty.
    async fn run(self: Arc<Self>, shared: Arc<Shared>) {
        let Some(mesh) = &shared.mesh else { return };
        loop {
            // The other requests that are ready join this batch.
            tokio::task::yield_now().await;
            let (requests, waiting) = {
                let mut queue = self.queue.lock();
                if queue.waiting.is_empty() {
                    queue.has_task = false;
                    return;
                }
                (std::mem::take(&mut queue.requests), std::mem::take(&mut queue.waiting))
            };
            let versions = Versions::clone(&shared.store.stamp());
            if self.send(mesh, FullLookups { versions, requests }, waiting).await.is_none() {
                self.pause(Pause::Until(Instant::now() + PAUSE));
            }
        }
    }

    /// Returns `None` if the owner refuses or fails.
    async fn send(
        &self,
        mesh: &Mesh,
        lookups: FullLookups,
        waiting: Vec<(Key, oneshot::Sender<Found>)>,
    ) -> Option<()> {
        let view = mesh.view();
        let mut call = mesh.peers.look_up_fully(Peer::of(&view, self.id)?, lookups);
        let Ok(reply) = timeout(mesh.hedge_delay(&view, self.id), &mut call).await else {
            // Requests do not wait for a slow owner.
            self.pause(Pause::UntilReply);
            drop(waiting);
            return matches!(call.await, Ok(Reply::Found(_))).then(|| self.queue.lock().pause = None);
        };
        let Ok(Reply::Found(all)) = reply else { return None };
        for ((_, sender), found) in waiting.into_iter().zip(all) {
            let Some(found) = found else { continue };
            // The client may have left.
            drop(sender.send(found));
        }
        Some(())
    }

    fn pause(&self, pause: Pause) {
        let mut queue = self.queue.lock();
        queue.waiting.clear();
        queue.requests.clear();
        queue.pause = Some(pause);
    }
}
