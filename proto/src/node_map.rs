//! A [`CowMap`] by node id, whose snapshots also share their values.

use std::{fmt, ops::Index, sync::Arc};

use crate::{CowMap, NodeId, cow_map::CowKey};

impl CowKey for NodeId {
    type Borrowed = Self;

    fn stored(id: &Self) -> Self {
        *id
    }

    /// Ids are public keys, so their first byte spreads them evenly, and keeps them in order.
    fn shard(id: &Self) -> u8 {
        id.as_bytes()[0]
    }
}

/// It iterates in the order of ids.
#[derive(PartialEq, Eq)]
pub struct NodeMap<V>(CowMap<Arc<V>, NodeId>);

impl<V> NodeMap<V> {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn get(&self, id: &NodeId) -> Option<&V> {
        self.shared(id).map(|value| &**value)
    }

    /// A value that can outlive the map without a copy.
    pub fn shared(&self, id: &NodeId) -> Option<&Arc<V>> {
        self.0.get(id)
    }

    pub fn contains_key(&self, id: &NodeId) -> bool {
        self.shared(id).is_some()
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&NodeId, &V)> + Clone {
        self.0.iter().map(|(id, value)| (id, &**value))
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
        self.0.diff(&earlier.0, Arc::ptr_eq).into_iter().copied().collect()
    }

    /// Sets an id, and returns the value that it had.
    pub fn insert(&mut self, id: NodeId, value: V) -> Option<Arc<V>> {
        self.0.insert(&id, Arc::new(value))
    }

    /// Removes an id, and returns the value that it had.
    pub fn remove(&mut self, id: &NodeId) -> Option<Arc<V>> {
        self.0.remove(id)
    }
}

impl<V> Clone for NodeMap<V> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<V> Default for NodeMap<V> {
    fn default() -> Self {
        Self(CowMap::default())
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
        self.0.fmt(f)
    }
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
