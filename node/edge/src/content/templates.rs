//! Parsed templates and compressed pages. Both are found by their content, so purges need not reach them.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use quick_cache::{OptionsBuilder, Weighter, sync::Cache};
use starling_base::memory::budget;
use starling_cache::coding::encoded;
use starling_markup::esi::Template;
use starling_proto::{Key, cache::encoding::Coding};

/// The size of each cache, unless the machine is small.
const BYTES_MAX: u64 = 32 << 20;
/// A shard must have room for the longest template.
const SHARDS: usize = 4;
const ENTRY_BYTES: usize = 256;

pub(crate) struct Caches {
    pub(crate) templates: Cache<TemplateKey, Arc<Template>, ByBytes>,
    /// By the page's key, length and coding.
    encoded: Cache<(Key, usize, Coding), Arc<Encoded>, ByBytes>,
}

#[derive(PartialEq, Eq, Hash)]
pub(crate) struct TemplateKey {
    pub service: Arc<str>,
    pub hash: blake3::Hash,
    pub is_script: bool,
}

struct Encoded {
    /// Comparing a page with this is cheaper than hashing it.
    plain: Bytes,
    encoded: Bytes,
}

impl Default for Caches {
    fn default() -> Self {
        fn cache<K: Eq + std::hash::Hash, V: Clone>() -> Cache<K, V, ByBytes>
        where
            ByBytes: Weighter<K, V>,
        {
            let mut options = OptionsBuilder::new();
            options.estimated_items_capacity(1_024).weight_capacity(budget().fit(BYTES_MAX)).shards(SHARDS);
            let options = options.build().expect("both capacities are set");
            Cache::with_options(options, ByBytes, Default::default(), Default::default())
        }
        Self { templates: cache(), encoded: cache() }
    }
}

impl Caches {
    /// The page in this coding. The result is kept if the page has a key. It never waits.
    pub(crate) async fn encoded(&self, key: Option<Key>, pieces: &[Bytes], coding: Coding) -> Bytes {
        if coding == Coding::Identity {
            return pieces.concat().into();
        }
        let key = key.map(|key| (key, pieces.iter().map(Bytes::len).sum(), coding));
        if let Some(known) = key.and_then(|key| self.encoded.get(&key))
            && pieces.iter().try_fold(&known.plain[..], |rest, piece| rest.strip_prefix(&piece[..])).is_some()
        {
            return known.encoded.clone();
        }
        let plain = Bytes::from(pieces.concat());
        let chunks = encoded(stream::iter([Ok(plain.clone())]).boxed(), coding).try_collect::<Vec<_>>();
        let encoded = Bytes::from(chunks.await.expect("encoding into memory does not fail").concat());
        if let Some(key) = key {
            self.encoded.insert(key, Arc::new(Encoded { plain, encoded: encoded.clone() }));
        }
        encoded
    }
}

#[derive(Clone)]
pub(crate) struct ByBytes;

impl<K> Weighter<K, Arc<Template>> for ByBytes {
    fn weight(&self, _: &K, template: &Arc<Template>) -> u64 {
        (ENTRY_BYTES + template.bytes()) as u64
    }
}

impl<K> Weighter<K, Arc<Encoded>> for ByBytes {
    fn weight(&self, _: &K, page: &Arc<Encoded>) -> u64 {
        (ENTRY_BYTES + page.plain.len() + page.encoded.len()) as u64
    }
}
