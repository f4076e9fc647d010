//! A copy-on-write map for tables that are published as snapshots and change one key at a time.
//!
//! Keys are spread over shards, which clones share. A change copies one shard, and a comparison of two snapshots skips the
//! shards that they share. The hash only picks the shard: keys that collide make changes slower, but not lookups.

use std::{borrow::Borrow, fmt, sync::Arc};

const SHARDS: usize = 256;

/// Entries, sorted by key.
type Shard<K, V> = Vec<(K, V)>;
type Shards<K, V> = [Option<Arc<Shard<K, V>>>; SHARDS];

/// A key as a [`CowMap`] stores it.
pub trait CowKey: Clone + Borrow<Self::Borrowed> {
    type Borrowed: Ord + ?Sized;

    fn stored(key: &Self::Borrowed) -> Self;
    fn shard(key: &Self::Borrowed) -> u8;
}

impl CowKey for Arc<str> {
    type Borrowed = str;

    fn stored(key: &str) -> Self {
        key.into()
    }

    /// FNV-1a, folded.
    fn shard(key: &str) -> u8 {
        let step = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        let hash = key.bytes().fold(0x811c_9dc5, step);
        (hash ^ (hash >> 16)) as u8
    }
}

/// A map to values that are cheap to clone. It iterates shard by shard, and in each by key.
#[derive(Clone, PartialEq, Eq)]
pub struct CowMap<V, K = Arc<str>> {
    /// An empty shard is `None`, so that equal maps have one representation.
    shards: Arc<Shards<K, V>>,
    len: usize,
}

impl<V, K: CowKey> CowMap<V, K> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn get(&self, key: &K::Borrowed) -> Option<&V> {
        if self.is_empty() {
            return None;
        }
        find(self.shard(K::shard(key).into()), key)
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K::Borrowed, &V)> + Clone {
        self.shards.iter().flatten().flat_map(|shard| shard.iter()).map(|(key, value)| (key.borrow(), value))
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// The keys that only one of two maps has, and those whose values are not the same.
    pub fn diff<'a>(&'a self, other: &'a Self, is_same: impl Fn(&V, &V) -> bool) -> Vec<&'a K::Borrowed> {
        let mut keys = Vec::new();
        for number in 0..SHARDS {
            let (ours, theirs) = (self.shard(number), other.shard(number));
            if std::ptr::eq(ours, theirs) {
                continue;
            }
            let set = ours
                .iter()
                .filter(|(key, value)| !find(theirs, key.borrow()).is_some_and(|old| is_same(value, old)));
            let removed = theirs.iter().filter(|(key, _)| find(ours, key.borrow()).is_none());
            keys.extend(set.chain(removed).map(|(key, _)| key.borrow()));
        }
        keys
    }

    fn shard(&self, number: usize) -> &[(K, V)] {
        self.shards[number].as_deref().map_or(&[], Vec::as_slice)
    }
}

impl<V: Clone, K: CowKey> CowMap<V, K> {
    /// Sets a key, and returns the value that it had.
    pub fn insert(&mut self, key: &K::Borrowed, value: V) -> Option<V> {
        let slot = &mut Arc::make_mut(&mut self.shards)[usize::from(K::shard(key))];
        let shard = Arc::make_mut(slot.get_or_insert_default());
        match position(shard, key) {
            Ok(at) => Some(std::mem::replace(&mut shard[at].1, value)),
            Err(at) => {
                shard.insert(at, (K::stored(key), value));
                self.len += 1;
                None
            }
        }
    }

    /// Removes a key, and returns the value that it had.
    pub fn remove(&mut self, key: &K::Borrowed) -> Option<V> {
        let number = K::shard(key).into();
        let at = position(self.shard(number), key).ok()?;
        let slot = &mut Arc::make_mut(&mut self.shards)[number];
        let (_, value) = Arc::make_mut(slot.as_mut()?).remove(at);
        slot.take_if(|shard| shard.is_empty());
        self.len -= 1;
        Some(value)
    }
}

impl<V, K> Default for CowMap<V, K> {
    fn default() -> Self {
        Self { shards: Arc::new([const { None }; SHARDS]), len: 0 }
    }
}

impl<V: fmt::Debug, K: CowKey<Borrowed: fmt::Debug>> fmt::Debug for CowMap<V, K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

fn position<K: CowKey, V>(shard: &[(K, V)], key: &K::Borrowed) -> Result<usize, usize> {
    shard.binary_search_by(|(other, _)| other.borrow().cmp(key))
}

fn find<'a, K: CowKey, V>(shard: &'a [(K, V)], key: &K::Borrowed) -> Option<&'a V> {
    position(shard, key).ok().map(|at| &shard[at].1)
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, collections::BTreeMap};

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_comparison_looks_at_little_more_than_what_changed() {
        let mut map = CowMap::<i32>::default();
        for number in 0..10_000 {
            map.insert(&format!("site-{number}"), number);
        }
        let before = map.clone();
        map.insert("site-7", 0);
        let compared = Cell::new(0);
        let changed = map.diff(&before, |one, other| {
            compared.set(compared.get() + 1);
            one == other
        });
        assert_eq!((changed, before.get("site-7")), (vec!["site-7"], Some(&7)));
        assert!(compared.get() < 100, "{compared:?}");
    }

    proptest! {
        #[test]
        fn it_agrees_with_a_plain_map(steps in proptest::collection::vec((0..300u32, proptest::option::of(0..3u8)), 0..200)) {
            let (mut map, mut model) = (CowMap::<u8>::default(), BTreeMap::new());
            for (key, value) in steps {
                let (key, before) = (key.to_string(), map.clone());
                let (old, expected) = match value {
                    Some(value) => (map.insert(&key, value), model.insert(key.clone(), value)),
                    None => (map.remove(&key), model.remove(&key)),
                };
                prop_assert_eq!((old, map.len()), (expected, model.len()));
                prop_assert_eq!(map.diff(&before, u8::eq), Vec::from_iter((old != value).then_some(&*key)));
            }
            prop_assert_eq!(BTreeMap::from_iter(map.iter().map(|(key, value)| (key.to_owned(), *value))), model);
        }
    }
}
