//! The cores' handles to hot heads.

use super::{super::hot_heads::HITS_MIN, *};

async fn open_in_memory(dir: &Path) -> Store {
    let settings =
        Settings { memory_bytes_max: 64 << 20, disk_bytes_max: 0, slice_bytes: 16 << 10, ..settings(dir) };
    Store::open(settings, NOW).await.expect("opens")
}

fn heat(store: &Store, key: &Key) -> Arc<HotHead> {
    for _ in 0..HITS_MIN {
        store.count_hit_of(key, &store.held(key).expect("is in memory"));
    }
    store.hot(key).expect("has had enough hits")
}

#[tokio::test]
async fn a_handle_ends_when_its_object_is_replaced_removed_or_purged() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open_in_memory(dir.path()).await;
    let key = Key::of("a");
    // Only the shorter body is packed.
    for len in [100, 9_000] {
        for change in ["replace", "remove", "purge"] {
            store.0.hot_heads.clear();
            let object = put(&store, "a", &content(1, len)).await;
            assert_eq!(heat(&store, &key).body(object.body.id()), Some(&content(1, len)));
            match change {
                "replace" => drop(put(&store, "a", &content(2, len)).await),
                "remove" => store.remove(&object).await,
                _ => drop(store.write(purge_url("a"), 0, NOW).await.expect("writes")),
            }
            assert!(store.hot(&key).is_none(), "{change}, {len} bytes");
        }
    }
}

#[tokio::test]
async fn a_handle_keeps_its_entry_until_the_period_ends() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open_in_memory(dir.path()).await;
    let key = Key::of("a");
    let evict_all = || {
        store.0.tiers.memory.leave(store.memory_bytes_max());
        store.0.tiers.memory.leave(0);
    };
    put(&store, "a", &content(1, 100)).await;
    let hot = Arc::downgrade(&heat(&store, &key));
    evict_all();
    assert!(store.hot(&key).is_some() && store.is_in_memory(&key));

    store.0.hot_heads.clear();
    evict_all();
    assert!(hot.upgrade().is_none() && !store.is_in_memory(&key));
}
