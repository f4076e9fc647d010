//! A copy-on-write map by node id, for tables of the whole mesh that are published as snapshots.
//!
//! Ids are public keys, so their first byte spreads them evenly over shards, and keeps them in order. Clones share shards and
//! values. A change copies one shard's pointers, and a comparison of two snapshots skips what they share.

use std::{fmt, ops::Index, sync::Arc};

use crate::NodeId;

const SHARDS: usize = 256;

/// Entries, sorted by id.
type Shard<V> = Vec<(NodeId, Arc<V>)>;

/// It iterates in the order of ids.
#[derive(PartialEq, Eq)]
pub struct NodeMap<V> {
    /// An empty shard is `None`, so that equal maps have one representation.
    shards: Arc<[Option<Arc<Shard<V>>>; SHARDS]>,
    len: usize,
}

impl<V> NodeMap<V> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn get(&self, id: &NodeId) -> Option<&V> {
        self.shared(id).map(|value| &**value)
    }

    /// A value that can outlive the map without a copy.
    pub fn shared(&self, id: &NodeId) -> Option<&Arc<V>> {
        find(self.shard(shard_of(id)), id)
    }

    pub fn contains_key(&self, id: &NodeId) -> bool {
        self.shared(id).is_some()
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&NodeId, &V)> + Clone {
        self.shards.iter().flatten().flat_map(|shard| shard.iter()).map(|(id, value)| (id, &**value))
    }

    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &NodeId> + Clone {
        self.iter().map(|(id, _)| id)
    }

    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> + Clone {
        self.iter().map(|(_, value)| value)
    }

    /// All entries in a circle of ids that begins at `first`.
    pub fn circle_from(&self, first: NodeId) -> impl Iterator<Item = (&NodeId, &V)> + Clone {
        let is_before = move |(id, _): &(&NodeId, &V)| **id < first;
        self.iter().skip_while(is_before).chain(self.iter().take_while(is_before))
    }

    /// The ids that were inserted or removed since an earlier state of this map.
    pub fn changed_since(&self, earlier: &Self) -> Vec<NodeId> {
        let mut ids = Vec::new();
        for number in 0..SHARDS {
            let (now, then) = (self.shard(number), earlier.shard(number));
            if std::ptr::eq(now, then) {
                continue;
            }
            let is_kept =
                |(id, value): &(NodeId, Arc<V>)| find(then, id).is_some_and(|old| Arc::ptr_eq(old, value));
            let inserted = now.iter().filter(|entry| !is_kept(entry));
            let removed = then.iter().filter(|(id, _)| find(now, id).is_none());
            ids.extend(inserted.chain(removed).map(|(id, _)| *id));
        }
        ids
    }

    /// Sets an id, and returns the value that it had.
    pub fn insert(&mut self, id: NodeId, value: V) -> Option<Arc<V>> {
        let shard = Arc::make_mut(Arc::make_mut(&mut self.shards)[shard_of(&id)].get_or_insert_default());
        match position(shard, &id) {
            Ok(at) => Some(std::mem::replace(&mut shard[at].1, Arc::new(value))),
            Err(at) => {
                shard.insert(at, (id, Arc::new(value)));
                self.len += 1;
                None
            }
        }
    }

    /// Removes an id, and returns the value that it had.
    pub fn remove(&mut self, id: &NodeId) -> Option<Arc<V>> {
        let at = position(self.shard(shard_of(id)), id).ok()?;
        let slot = &mut Arc::make_mut(&mut self.shards)[shard_of(id)];
        let (_, value) = Arc::make_mut(slot.as_mut()?).remove(at);
        slot.take_if(|shard| shard.is_empty());
        self.len -= 1;
        Some(value)
    }

    fn shard(&self, number: usize) -> &[(NodeId, Arc<V>)] {
        self.shards[number].as_deref().map_or(&[], Vec::as_slice)
    }
}

impl<V> Clone for NodeMap<V> {
    fn clone(&self) -> Self {
        Self { shards: Arc::clone(&self.shards), len: self.len }
    }
}

impl<V> Default for NodeMap<V> {
    fn default() -> Self {
        Self { shards: Arc::new([const { None }; SHARDS]), len: 0 }
    }
}

impl<V> FromIterator<(NodeId, V)> for NodeMap<V> {
    fn from_iter<I: IntoIterator<Item = (NodeId, V)>>(entries: I) -> Self {
        let mut map = Self::default();
        for (id, value) in entries {
            map.insert(id, value);
        }
        map
    }
}

impl<V> Index<&NodeId> for NodeMap<V> {
    type Output = V;

    fn index(&self, id: &NodeId) -> &V {
        self.get(id).expect("the map has this node")
    }
}

impl<V: fmt::Debug> fmt::Debug for NodeMap<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

fn position<V>(shard: &[(NodeId, Arc<V>)], id: &NodeId) -> Result<usize, usize> {
    shard.binary_search_by(|(other, _)| other.cmp(id))
}

fn find<'a, V>(shard: &'a [(NodeId, Arc<V>)], id: &NodeId) -> Option<&'a Arc<V>> {
    position(shard, id).ok().map(|at| &shard[at].1)
}

fn shard_of(id: &NodeId) -> usize {
    id.as_bytes()[0].into()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn id((first, second): (u8, u8)) -> NodeId {
        let mut bytes = [0; 32];
        (bytes[0], bytes[1]) = (first, second);
        NodeId::from_bytes(bytes)
    }

    proptest! {
        #[test]
        fn it_agrees_with_a_plain_map(steps in proptest::collection::vec(((0..4u8, 0..6u8), proptest::option::of(0..3u8)), 0..100)) {
            let (mut map, mut model) = (NodeMap::default(), BTreeMap::new());
            for (key, value) in steps {
                let (key, before) = (id(key), map.clone());
                let (old, expected) = match value {
                    Some(value) => (map.insert(key, value), model.insert(key, value)),
                    None => (map.remove(&key), model.remove(&key)),
                };
                prop_assert_eq!((old.as_deref(), before.get(&key), map.len()), (expected.as_ref(), expected.as_ref(), model.len()));
                prop_assert_eq!(map.changed_since(&before), Vec::from_iter(value.or(expected).map(|_| key)));
                prop_assert!(map.iter().eq(&model));
                prop_assert!(map.circle_from(key).eq(model.range(key..).chain(model.range(..key))));
            }
        }
    }
}
