//! Packages: immutable trees of files within one file of a bucket.
//!
//! That file consists of all blocks of the tree. Repair, collection and backups therefore treat a package like any other file.

use starling_api::buckets::{
    PACKAGE_FILES_MAX,
    inventory::{Child, Tree},
};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    BLOCK_BYTES, BlockId, Bucket, BucketError, Content, File, ManifestFile,
    block::{Block, Kind},
    codec,
    releases::entries,
};

/// An opened package.
pub struct Package {
    bucket: Bucket,
    children: Vec<Child>,
    /// The sorted hashes of its keys.
    hashes: Vec<u64>,
}

impl Bucket {
    /// Makes a package of uploaded files and a note. Equal input gives the same id. It lasts while a file has the returned content.
    #[starling_base::boxed]
    pub async fn pack(
        &self,
        files: Vec<ManifestFile>,
        note: String,
    ) -> Result<(BlockId, Content), BucketError> {
        if files.len() > PACKAGE_FILES_MAX || note.len() > BLOCK_BYTES / 2 {
            let limits =
                format!("the limit is {PACKAGE_FILES_MAX} files, and {} bytes of settings", BLOCK_BYTES / 2);
            return Err(BucketError::TooLarge(limits));
        }
        let (files, mut blocks, lists) = entries(files, 0).await?;
        self.create().await?;
        let (tree, index) = self.edit(Tree::default(), files).await?;
        let id = self.store(Block::new(codec::encode(&(tree.root, note))), Kind::Index).await?;
        blocks.extend(self.store_index(lists).await?.into_iter().chain(index).chain([id]));
        blocks.sort_unstable();
        blocks.dedup();
        Ok((id, self.assemble(&blocks).await?))
    }

    /// Returns a package and its note.
    #[starling_base::boxed]
    pub async fn unpack(&self, id: BlockId) -> Result<(Package, String), BucketError> {
        let (root, note): (Option<BlockId>, String) = codec::decode(&self.load(id).await?.bytes)?;
        // The cache of roots would evict this one, which no head names.
        let children: Vec<Child> = match root {
            Some(root) => codec::decode(&self.load(root).await?.bytes)?,
            None => Vec::new(),
        };
        let mut hashes = Vec::new();
        for child in &children {
            hashes.extend(self.leaf(child.id).await?.entries.iter().map(|(key, _)| xxh3_64(key.as_bytes())));
        }
        hashes.sort_unstable();
        Ok((Package { bucket: self.clone(), children, hashes }, note))
    }
}

impl Package {
    pub fn file_count(&self) -> usize {
        self.hashes.len()
    }

    /// Reads nothing, and errs only if hashes collide.
    pub fn may_have(&self, key: &str) -> bool {
        self.hashes.binary_search(&xxh3_64(key.as_bytes())).is_ok()
    }

    #[starling_base::boxed]
    pub async fn get(&self, key: &str) -> Result<Option<File>, BucketError> {
        if self.may_have(key) { self.bucket.find_below(&self.children, key).await } else { Ok(None) }
    }
}
