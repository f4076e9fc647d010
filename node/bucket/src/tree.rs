//! The index of a bucket: a sorted map from keys to files, as a copy-on-write tree of two levels.
//!
//! A leaf ends after a key whose hash says so. Releases therefore share the leaves in which nothing changed, and two
//! trees are compared by reading only the leaves that differ.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
};

use futures_util::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use quick_cache::{Weighter, sync::Cache};
use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};
use starling_api::buckets::inventory::{Child, Entry, Tree};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    BLOCK_BYTES, BlockId, Bucket, BucketError, File,
    block::{Block, Kind},
    codec,
    replicas::COPYING_MAX,
};

const FILES_MAX: u64 = 1_000_000;
const LEAF_FILES_MEAN: u64 = 128;
const LEAF_BYTES_MAX: usize = 256 << 10;
/// The approximate size of an entry without its strings.
const ENTRY_BYTES: usize = 64;
/// For roots and for leaves each, counted by their encoded length.
const CACHE_BYTES: u64 = 16 << 20;
/// So many of a bucket's latest roots stay cached even if its head does not name them. They may be drafts, or have readers.
const ROOTS_SPARED: usize = 4;
const PRELOADED_MAX: usize = 64;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Leaf {
    pub entries: Vec<Entry>,
    /// When each key got its first file, if that has been replaced since. Earlier releases skip this, and do not write it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "empty_at_the_end")]
    created_ms: BTreeMap<String, u64>,
}

/// The new file of each key; `None` deletes it.
pub(super) type Edits = BTreeMap<String, Option<File>>;

/// Decoded index blocks.
pub(super) struct PageCache {
    roots: Pages<Vec<Child>>,
    leaves: Pages<Leaf>,
    /// The roots that each bucket has loaded or made, oldest first.
    known: Mutex<HashMap<Arc<str>, Vec<BlockId>>>,
}

type Pages<T> = Cache<BlockId, Arc<T>, ByLength>;

#[derive(Clone)]
struct ByLength;

impl<V> Weighter<BlockId, V> for ByLength {
    fn weight(&self, id: &BlockId, _: &V) -> u64 {
        id.bytes() + 256
    }
}

impl Default for PageCache {
    fn default() -> Self {
        Self {
            // Few expected items make few shards, so that the largest root fits into one.
            roots: Cache::with_weighter(64, CACHE_BYTES, ByLength),
            leaves: Cache::with_weighter(1024, CACHE_BYTES, ByLength),
            known: Mutex::default(),
        }
    }
}

#[cfg(test)]
impl PageCache {
    pub fn count(&self) -> usize {
        self.roots.len() + self.leaves.len()
    }
}

impl Bucket {
    pub(super) async fn children(&self, tree: Tree) -> Result<Arc<Vec<Child>>, BucketError> {
        let Some(root) = tree.root else { return Ok(Arc::default()) };
        if let Some(children) = self.shared.pages.roots.get(&root) {
            return Ok(children);
        }
        self.page(&self.shared.pages.roots, root).await.inspect(|_| self.evict_replaced(root))
    }

    pub(super) async fn leaf(&self, id: BlockId) -> Result<Arc<Leaf>, BucketError> {
        self.page(&self.shared.pages.leaves, id).await
    }

    #[starling_base::boxed]
    pub(super) async fn find(&self, tree: Tree, key: &str) -> Result<Option<File>, BucketError> {
        self.find_below(&self.children(tree).await?, key).await
    }

    pub(super) async fn find_below(
        &self,
        children: &[Child],
        key: &str,
    ) -> Result<Option<File>, BucketError> {
        let Some(child) = children.get(position(children, key)) else { return Ok(None) };
        let entries = &self.leaf(child.id).await?.entries;
        Ok(entries
            .binary_search_by(|(other, _)| other.as_str().cmp(key))
            .ok()
            .map(|at| entries[at].1.clone()))
    }

    /// When a key got its first file, if that has been replaced since.
    pub(super) async fn created_ms(&self, tree: Tree, key: &str) -> Result<Option<u64>, BucketError> {
        let children = self.children(tree).await?;
        let Some(child) = children.get(position(&children, key)) else { return Ok(None) };
        Ok(self.leaf(child.id).await?.created_ms.get(key).copied())
    }

    pub(super) async fn scan(
        &self,
        tree: Tree,
        prefix: &str,
        after: &str,
        limit: usize,
    ) -> Result<Vec<Entry>, BucketError> {
        let children = self.children(tree).await?;
        let mut found = Vec::new();
        for child in &children[position(&children, prefix.max(after))..] {
            let leaf = self.leaf(child.id).await?;
            let start =
                leaf.entries.partition_point(|(key, _)| key.as_str() <= after || key.as_str() < prefix);
            for entry in &leaf.entries[start..] {
                if found.len() == limit || !entry.0.starts_with(prefix) {
                    return Ok(found);
                }
                found.push(entry.clone());
            }
        }
        Ok(found)
    }

    /// Stores the tree that results from the edits, and returns it with the blocks that were written for it.
    pub(super) async fn edit(&self, tree: Tree, edits: Edits) -> Result<(Tree, Vec<BlockId>), BucketError> {
        let old = self.children(tree).await?;
        let mut by_leaf: BTreeMap<usize, Vec<_>> = BTreeMap::new();
        for edit in edits {
            by_leaf.entry(position(&old, &edit.0).min(old.len().saturating_sub(1))).or_default().push(edit);
        }
        let (mut children, mut blocks) = (Vec::new(), Vec::new());
        for at in 0..old.len().max(1) {
            let Some(edits) = by_leaf.remove(&at) else {
                children.extend(old.get(at).cloned());
                continue;
            };
            let before = match old.get(at) {
                Some(child) => self.leaf(child.id).await?,
                None => Arc::default(),
            };
            for leaf in before.edited(edits) {
                let block = Block::new(codec::encode(&leaf));
                let entries = &leaf.entries;
                children.push(Child {
                    last_key: entries[entries.len() - 1].0.clone(),
                    id: block.id,
                    files: entries.len() as u64,
                    bytes: entries.iter().map(|(_, file)| file.content.bytes).sum(),
                });
                self.shared.pages.leaves.insert(block.id, Arc::new(leaf));
                blocks.push(block);
                tokio::task::yield_now().await;
            }
        }
        if children.is_empty() {
            return Ok((Tree::default(), Vec::new()));
        }
        let root = Block::new(codec::encode(&children));
        let files = children.iter().map(|child| child.files).sum();
        if files > FILES_MAX || root.bytes.len() > BLOCK_BYTES {
            let message =
                format!("a bucket holds {FILES_MAX} files, and fewer if their paths exceed 400 bytes");
            return Err(BucketError::TooLarge(message));
        }
        let tree = Tree { root: Some(root.id), files, bytes: children.iter().map(|child| child.bytes).sum() };
        self.shared.pages.roots.insert(root.id, Arc::new(children));
        self.evict_replaced(root.id);
        blocks.push(root);
        Ok((tree, self.store_index(blocks).await?))
    }

    pub(super) async fn store_index(&self, blocks: Vec<Block>) -> Result<Vec<BlockId>, BucketError> {
        let stored = stream::iter(blocks).map(|block| self.store(block, Kind::Index));
        stored.buffer_unordered(4 * COPYING_MAX).boxed().try_collect().await
    }

    /// The keys that are served differently by two trees; `None` if there are more than `limit`.
    pub(super) async fn changed_keys(
        &self,
        old: Tree,
        new: Tree,
        limit: usize,
    ) -> Result<Option<HashSet<String>>, BucketError> {
        let mut changed = HashSet::new();
        for (one, other) in [(old, new), (new, old)] {
            for id in self.new_leaves(other, one).await? {
                for (key, file) in &self.leaf(id).await?.entries {
                    if !self.find(other, key).await?.is_some_and(|other| other.serves_as(file)) {
                        changed.insert(key.clone());
                    }
                }
                if changed.len() > limit {
                    return Ok(None);
                }
            }
        }
        Ok(Some(changed))
    }

    /// The keys whose entries differ between two trees, with the file that each tree has.
    pub(super) async fn differences(
        &self,
        trees: [Tree; 2],
    ) -> Result<BTreeMap<String, [Option<File>; 2]>, BucketError> {
        let mut files = BTreeMap::<_, [Option<File>; 2]>::new();
        for side in 0..2 {
            let mut leaves = self.leaves(self.new_leaves(trees[1 - side], trees[side]).await?);
            while let Some(leaf) = leaves.try_next().await? {
                for (key, file) in leaf.entries.iter().cloned() {
                    files.entry(key).or_default()[side] = Some(file);
                }
            }
        }
        files.retain(|_, [one, other]| one != other);
        Ok(files)
    }

    /// Brings the pages that a small change has made into memory.
    pub(super) async fn preload(&self, old: Tree, new: Tree) -> Result<(), BucketError> {
        let mut ids = self.new_leaves(old, new).await?;
        ids.truncate(PRELOADED_MAX);
        self.leaves(ids).map_ok(drop).try_collect().await
    }

    async fn new_leaves(&self, old: Tree, new: Tree) -> Result<Vec<BlockId>, BucketError> {
        let known: HashSet<BlockId> = self.children(old).await?.iter().map(|child| child.id).collect();
        Ok(self.children(new).await?.iter().map(|child| child.id).filter(|id| !known.contains(id)).collect())
    }

    fn leaves(&self, ids: Vec<BlockId>) -> stream::BoxStream<'_, Result<Arc<Leaf>, BucketError>> {
        stream::iter(ids).map(|id| self.leaf(id)).buffer_unordered(4 * COPYING_MAX).boxed()
    }

    /// Each write makes a root and a leaf. The pages that they replace would fill the cache, however small the bucket is.
    fn evict_replaced(&self, new_root: BlockId) {
        let Ok(Some(head)) = self.head() else { return };
        let trees = || head.releases.iter().map(|release| release.tree).chain([head.staging]);
        let PageCache { roots, leaves, known } = &self.shared.pages;
        let mut of_all = known.lock();
        let known = of_all.entry(Arc::clone(&self.name)).or_default();
        known.retain(|root| *root != new_root);
        known.push(new_root);
        let older = ..known.len().saturating_sub(ROOTS_SPARED);
        let replaced = known.extract_if(older, |root| trees().all(|tree| tree.root != Some(*root)));
        let replaced: Vec<_> = replaced.filter_map(|root| roots.remove(&root)).collect();
        let kept: Vec<_> = known.iter().rev().filter_map(|root| roots.peek(root)).collect();
        drop(of_all);
        for child in replaced.iter().flat_map(|(_, children)| children.iter()) {
            let mut successors = kept.iter().filter_map(|root| root.get(position(root, &child.last_key)));
            if successors.all(|successor| successor.id != child.id) {
                leaves.remove(&child.id);
            }
        }
    }

    async fn page<T: DeserializeOwned>(&self, cache: &Pages<T>, id: BlockId) -> Result<Arc<T>, BucketError> {
        let load = async { Ok(Arc::new(codec::decode(&self.load(id).await?.bytes)?)) };
        cache.get_or_insert_async(&id, load).await
    }
}

impl Leaf {
    /// The leaves that take the place of this one.
    fn edited(&self, edits: Vec<(String, Option<File>)>) -> Vec<Self> {
        let mut files = BTreeMap::from_iter(self.entries.clone());
        let mut created_ms = self.created_ms.clone();
        for (key, file) in edits {
            if let Some(replaced) = files.remove(&key) {
                created_ms.entry(key.clone()).or_insert(replaced.modified_ms);
            }
            files.extend(file.map(|file| (key, file)));
        }

        let leaf = |entries: Vec<Entry>| Self {
            created_ms: entries.iter().filter_map(|(key, _)| created_ms.remove_entry(key)).collect(),
            entries,
        };
        cut(files).into_iter().map(leaf).collect()
    }
}

/// A block matches its hash, so decoding fails here only because the block has ended.
fn empty_at_the_end<'de, D: Deserializer<'de>>(rest: D) -> Result<BTreeMap<String, u64>, D::Error> {
    Ok(BTreeMap::deserialize(rest).unwrap_or_default())
}

/// The first leaf that may hold `key` or a greater one.
fn position(children: &[Child], key: &str) -> usize {
    children.partition_point(|child| child.last_key.as_str() < key)
}

/// Cuts files into leaves, none of which is empty.
fn cut(files: BTreeMap<String, File>) -> Vec<Vec<Entry>> {
    let (mut leaves, mut leaf, mut bytes) = (Vec::new(), Vec::new(), 0);
    for (key, file) in files {
        bytes += ENTRY_BYTES + key.len() + file.text_bytes();
        let is_last = bytes >= LEAF_BYTES_MAX || xxh3_64(key.as_bytes()).is_multiple_of(LEAF_FILES_MEAN);
        leaf.push((key, file));
        if is_last {
            leaves.push(std::mem::take(&mut leaf));
            bytes = 0;
        }
    }
    leaves.extend((!leaf.is_empty()).then_some(leaf));
    leaves
}
