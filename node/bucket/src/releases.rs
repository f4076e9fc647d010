//! Releases: whole trees of files that become visible at once.

use std::collections::BTreeSet;

use starling_api::buckets::{
    Changes, MESSAGE_BYTES_MAX, Manifest, ManifestFile, RELEASE_FILES_MAX, ReleaseInfo, Released, Summary,
    inventory::Tree,
};
use starling_base::access_log::timestamp;

use super::{
    BlockId, Bucket, BucketError, File, RULE_FILES, Receipt,
    block::{Block, Kind},
    check_key,
    commit::Operation,
    content::content_of,
    rpc::IDS_MAX,
    share::Charge,
    tree::Edits,
};

impl Bucket {
    /// The releases that are kept.
    #[starling_base::boxed]
    pub async fn summary(&self) -> Result<Summary, BucketError> {
        let Some(head) = self.current_head().await? else {
            return Ok(Summary { home: None, releases: Vec::new() });
        };
        let releases = head.releases.into_iter().rev().map(|release| ReleaseInfo {
            release: release.number,
            current: release.number == head.current,
            created_at: timestamp(release.created_ms),
            files: release.tree.files,
            bytes: release.tree.bytes,
            message: release.message,
        });
        Ok(Summary { releases: releases.collect(), home: Some(head.home) })
    }

    /// The blocks that no live node has. The grace period of the others starts again.
    #[starling_base::boxed]
    pub async fn missing(&self, ids: &[BlockId]) -> Vec<BlockId> {
        let mut missing = Vec::new();
        for ids in ids.chunks(IDS_MAX) {
            let topology = self.shared.topology();
            let blocks =
                self.locate(&topology, ids, Kind::Data, *topology.written(self.settings.copies).end()).await;
            missing.extend(blocks.iter().filter(|block| block.holders.is_empty()).map(|block| block.id));
        }
        missing
    }

    /// Replaces all files by those of a manifest, whose blocks have been uploaded.
    #[starling_base::boxed]
    pub async fn release(&self, manifest: Manifest) -> Result<Released, BucketError> {
        let Manifest { files, message, dry_run } = manifest;
        if files.len() > RELEASE_FILES_MAX {
            return Err(BucketError::TooLarge(format!("a release may have {RELEASE_FILES_MAX} files")));
        }
        if message.len() > MESSAGE_BYTES_MAX || message.contains(char::is_control) {
            return Err(BucketError::Invalid(format!(
                "a message is one line of up to {MESSAGE_BYTES_MAX} bytes"
            )));
        }
        for key in RULE_FILES {
            if !dry_run && let Some(file) = files.iter().find(|file| file.path == key) {
                self.check_rules(key, &file.blocks).await?;
            }
        }
        let (mut new, data, lists) = entries(files, self.shared.parts.clock.now_ms()).await?;
        let changes = match self.compare(self.tree().await?, &mut new).await {
            // A release must be able to replace an index that was lost.
            Err(_) if !dry_run => Changes { added: new.keys().cloned().collect(), ..Changes::default() },
            compared => compared?,
        };
        if dry_run {
            return Ok(Released { changes, receipt: None });
        }
        self.create().await?;
        let served = self.tree().await?;
        let bytes: u64 = data.iter().map(BlockId::bytes).sum();
        let is_smaller = bytes < served.bytes && new.len() as u64 <= served.files;
        let charge = if is_smaller { Charge::Exempt } else { Charge::ToShare };
        let (tree, mut index) = self.charged(charge).edit(Tree::default(), new).await?;
        index.extend(self.store_index(lists).await?);
        let operation = Operation::Release { tree, message, kept: self.settings.releases_kept };
        Ok(Released { changes, receipt: Some(self.write(operation, data, &index).await?) })
    }

    /// Serves a kept release again: the one with this number, or else the one that the current one replaced. It must be whole.
    pub async fn rollback(&self, number: Option<u64>) -> Result<Receipt, BucketError> {
        let mut head = self.current_head().await?.unwrap_or_default();
        let number = head.rollback_target(number)?.number;
        head.releases.retain(|release| release.number == number);
        head.staging = Tree::default();
        let reachable = self.reachable(&head, |_| true).await;
        reachable.error.map_or(Ok(()), Err)?;
        let missing = self.missing(&Vec::from_iter(reachable.data)).await.len();
        if missing > 0 {
            return Err(BucketError::Unavailable(format!(
                "no live node has {missing} of the blocks of release {number}: choose another release, or push its files again"
            )));
        }
        self.write(Operation::Rollback(number), Vec::new(), &[]).await
    }

    /// Deletes all releases and unfinished uploads.
    pub async fn clear(&self) -> Result<Receipt, BucketError> {
        self.write(Operation::Clear, Vec::new(), &[]).await
    }

    /// Makes this node's region the home. Writes of the old home that have not reached it are merged later.
    pub async fn move_home(&self) -> Result<Receipt, BucketError> {
        self.write(Operation::MoveHome, Vec::new(), &[]).await
    }

    /// Compares `new` with a tree. Unchanged files keep their time, so that their leaves stay the same blocks.
    async fn compare(&self, old: Tree, new: &mut Edits) -> Result<Changes, BucketError> {
        let mut changes = Changes::default();
        let mut added: BTreeSet<String> = new.keys().cloned().collect();
        for child in self.children(old).await?.iter() {
            for (key, before) in &self.leaf(child.id).await?.entries {
                added.remove(key);
                match new.get_mut(key) {
                    Some(Some(file)) if file.serves_as(before) => file.modified_ms = before.modified_ms,
                    Some(_) => changes.changed.push(key.clone()),
                    None => changes.removed.push(key.clone()),
                }
            }
            tokio::task::yield_now().await;
        }
        changes.added.extend(added);
        Ok(changes)
    }
}

/// The index entries of these files, their data blocks, and the lists of blocks that must be stored for them.
pub(super) async fn entries(
    files: Vec<ManifestFile>,
    modified_ms: u64,
) -> Result<(Edits, Vec<BlockId>, Vec<Block>), BucketError> {
    let (mut new, mut data, mut lists) = (Edits::new(), Vec::new(), Vec::new());
    for ManifestFile { path, blocks } in files {
        check_key(&path)?;
        if path.starts_with('/') || new.contains_key(&path) {
            return Err(BucketError::Invalid(format!("the path {path:?} begins with `/` or is named twice")));
        }
        let (content, list) = content_of(&blocks)?;
        new.insert(path, Some(File { modified_ms, ..File::new(content) }));
        data.extend(blocks);
        lists.extend(list);
        tokio::task::consume_budget().await;
    }
    Ok((new, data, lists))
}
