//! A copy-on-write map for tables that are published as snapshots and change one key at a time.
//!
//! Keys are spread over shards, which clones share. A change copies one shard, and a comparison of two snapshots skips the
//! shards that they share. The hash only picks the shard: keys that collide make changes slower, but not lookups.

use std::{fmt, sync::Arc};

const SHARDS: usize = 256;

/// Entries, sorted by key.
type Shard<V> = Vec<(Arc<str>, V)>;

/// A map from strings to values that are cheap to clone. It iterates in no useful order.
#[derive(Clone, PartialEq, Eq)]
pub struct CowMap<V> {
    /// An empty shard is `None`, so that equal maps have one representation.
    shards: Arc<[Option<Arc<Shard<V>>>; SHARDS]>,
    len: usize,
}

impl<V> CowMap<V> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn get(&self, key: &str) -> Option<&V> {
        if self.is_empty() {
            return None;
        }
        find(self.shard(shard_of(key)), key)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &V)> {
        self.shards.iter().flatten().flat_map(|shard| shard.iter()).map(|(key, value)| (&**key, value))
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// The keys that only one of two maps has, and those whose values are not the same.
    pub fn diff<'a>(&'a self, other: &'a Self, is_same: impl Fn(&V, &V) -> bool) -> Vec<&'a str> {
        let mut keys = Vec::new();
        for number in 0..SHARDS {
            let (ours, theirs) = (self.shard(number), other.shard(number));
            if std::ptr::eq(ours, theirs) {
                continue;
            }
            let set =
                ours.iter().filter(|(key, value)| !find(theirs, key).is_some_and(|old| is_same(value, old)));
            let removed = theirs.iter().filter(|(key, _)| find(ours, key).is_none());
            keys.extend(set.chain(removed).map(|(key, _)| &**key));
        }
        keys
    }

    fn shard(&self, number: usize) -> &[(Arc<str>, V)] {
        self.shards[number].as_deref().map_or(&[], Vec::as_slice)
    }
}

impl<V: Clone> CowMap<V> {
    /// Sets a key, and returns the value that it had.
    pub fn insert(&mut self, key: &str, value: V) -> Option<V> {
        let shard = Arc::make_mut(Arc::make_mut(&mut self.shards)[shard_of(key)].get_or_insert_default());
        match position(shard, key) {
            Ok(at) => Some(std::mem::replace(&mut shard[at].1, value)),
            Err(at) => {
                shard.insert(at, (key.into(), value));
                self.len += 1;
                None
            }
        }
    }

    /// Removes a key, and returns the value that it had.
    pub fn remove(&mut self, key: &str) -> Option<V> {
        let number = shard_of(key);
        let at = position(self.shard(number), key).ok()?;
        let slot = &mut Arc::make_mut(&mut self.shards)[number];
        let (_, value) = Arc::make_mut(slot.as_mut()?).remove(at);
        slot.take_if(|shard| shard.is_empty());
        self.len -= 1;
        Some(value)
    }
}

impl<V> Default for CowMap<V> {
    fn default() -> Self {
        Self { shards: Arc::new([const { None }; SHARDS]), len: 0 }
    }
}

impl<V: fmt::Debug> fmt::Debug for CowMap<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

fn position<V>(shard: &[(Arc<str>, V)], key: &str) -> Result<usize, usize> {
    shard.binary_search_by(|(other, _)| (**other).cmp(key))
}

fn find<'a, V>(shard: &'a [(Arc<str>, V)], key: &str) -> Option<&'a V> {
    position(shard, key).ok().map(|at| &shard[at].1)
}

/// FNV-1a, folded.
fn shard_of(key: &str) -> usize {
    let hash =
        key.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    (hash ^ (hash >> 16)) as usize % SHARDS
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, collections::BTreeMap};

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_comparison_looks_at_little_more_than_what_changed() {
        let mut map = CowMap::default();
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
            let (mut map, mut model) = (CowMap::default(), BTreeMap::new());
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
