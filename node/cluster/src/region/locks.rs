//! Which proposals a leader may have under way together.
//!
//! It checks each against the applied catalog, which lacks those under way. So two changes of one item take turns. Changes
//! of different items share a round trip, unless they could pass the catalog's limits together.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use starling_proto::purge::{Change, kinds::SERVICE};
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};

use super::Log;

/// The changes under way share so many places, and each takes one for every [`PLACE_BYTES`] of its text.
const PLACES: u32 = 256;
const PLACE_BYTES: usize = 1 << 10;

#[derive(Clone, PartialEq, Eq, Hash)]
enum Name {
    Proposal(u128),
    Item { kind: String, key: String },
}

type Named = Arc<Mutex<HashMap<Name, Arc<tokio::sync::Mutex<()>>>>>;

pub(super) struct Locks {
    named: Named,
    places: Arc<Semaphore>,
}

/// A lock that leaves the table with its last user.
pub(super) struct Held {
    named: Named,
    name: Name,
    guard: Option<OwnedMutexGuard<()>>,
}

impl Default for Locks {
    fn default() -> Self {
        Self { named: Named::default(), places: Arc::new(Semaphore::new(PLACES as usize)) }
    }
}

impl Locks {
    pub async fn proposal(&self, key: u128) -> Held {
        self.lock(Name::Proposal(key)).await
    }

    /// It is `None` for a change that leaves the catalog's items alone.
    pub async fn catalog(&self, change: &Change, log: &dyn Log) -> Option<(Held, OwnedSemaphorePermit)> {
        let (kind, key) = match change {
            Change::Service(service) => (SERVICE.name, &service.name),
            Change::Record(record, _) => (record.kind.as_str(), &record.key),
            Change::Nothing | Change::Purge(_) | Change::Shields(_) => return None,
        };
        let item = self.lock(Name::Item { kind: kind.to_owned(), key: key.clone() }).await;
        let take = async |places| Arc::clone(&self.places).acquire_many_owned(places).await.ok();
        let needed = u32::try_from(change.text_bytes() / PLACE_BYTES + 1).unwrap_or(PLACES);
        let places = take(needed.min(PLACES)).await?;
        if log.catalog().has_room_for_any(kind, PLACES as usize, PLACES as usize * PLACE_BYTES) {
            return Some((item, places));
        }
        drop(places);
        Some((item, take(PLACES).await?))
    }

    async fn lock(&self, name: Name) -> Held {
        let mut held = Held { named: Arc::clone(&self.named), name: name.clone(), guard: None };
        let lock = Arc::clone(self.named.lock().entry(name).or_default());
        held.guard = Some(lock.lock_owned().await);
        held
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.guard = None;
        let mut named = self.named.lock();
        if named.get(&self.name).is_some_and(|lock| Arc::strong_count(lock) == 1) {
            named.remove(&self.name);
        }
    }
}
