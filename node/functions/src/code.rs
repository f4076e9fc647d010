//! The code and the assets of functions in the bucket of their service.
//!
//! Code is stored before a record names it. It is deleted only while no node can be naming it apart from this one, and only if
//! nobody has stored it again.

use std::{cmp::Reverse, collections::BTreeSet};

use bytes::Bytes;
use futures_util::stream;
use starling_base::clock::unix_ms;
use starling_bucket::{BlockId, BucketError, Condition, Content, File};
use starling_proto::purge::{Catalog, kinds};

use crate::{
    record::{Definition, StoredOptions, code_key},
    registry::Host,
};

const PAGE: usize = 200;
/// A record that names a new file reaches all live nodes within this time.
const COMMITTED_WITHIN_MS: u64 = 300_000;

/// Files by key and entity tag.
pub type Files = BTreeSet<(String, String)>;

impl Host {
    /// Returns the hash and the content of the code.
    pub async fn upload_code(&self, service: &str, code: Bytes) -> Result<(String, Content), BucketError> {
        let (hash, length) = (blake3::hash(&code).to_string(), code.len() as u64);
        Ok((
            hash,
            self.bucket(service).upload(stream::iter([Ok::<_, BucketError>(code)]), Some(length)).await?,
        ))
    }

    /// All live nodes know the file when this returns.
    pub async fn store_code(&self, service: &str, key: &str, content: Content) -> Result<(), BucketError> {
        let mut file = File::new(content);
        file.etag = format!("{}-{}", file.etag, unix_ms());
        self.bucket(service).put(key, file, Condition::Always).await.map(drop)
    }

    /// The assets of a function's kept versions and of those that are being committed, the newest first.
    pub async fn packages(&self, service: &str, name: &str) -> Result<Vec<BlockId>, BucketError> {
        let mut files = self.bucket(service).list(&code_key(name, ""), "", PAGE).await?;
        let now_ms = self.parts.clock.now_ms();
        files.retain(|(_, file)| now_ms.saturating_sub(file.modified_ms) < COMMITTED_WITHIN_MS);
        files.sort_by_key(|(_, file)| Reverse(file.modified_ms));
        let known = Definition::of(&self.parts.records.catalog(), &format!("{service}/{name}"));
        let versions = known.and_then(Result::ok).unwrap_or_default().versions;
        let kept = versions.iter().rev().filter_map(|version| version.options.assets());
        let (recent, mut seen) =
            (files.iter().filter_map(|(key, _)| key.rsplit('/').next()), BTreeSet::new());
        // The hash of code is not the id of a block.
        Ok(recent.chain(kept).filter(|id| seen.insert(*id)).filter_map(|id| id.parse().ok()).collect())
    }

    /// The files of these keys. Call it before the change that leaves them unused.
    pub async fn code_files(&self, service: &str, keys: Vec<String>) -> Files {
        let mut files = Files::new();
        for key in keys {
            if let Ok(Some(file)) = self.bucket(service).get(&key).await {
                files.insert((key, file.etag));
            }
        }
        files
    }

    /// The code that no function of a service names.
    pub async fn unused_code(&self, service: &str) -> Result<Files, BucketError> {
        let (mut unused, mut after) = (Files::new(), String::new());
        while unused.len() < PAGE {
            let files = self.bucket(service).list("code/", &after, PAGE).await?;
            let Some((last, _)) = files.last() else { break };
            after.clone_from(last);
            let catalog = self.parts.records.catalog();
            let files = files.into_iter().filter(|(key, _)| !is_named(&catalog, service, key));
            unused.extend(files.map(|(key, file)| (key, file.etag)));
        }
        Ok(unused)
    }

    /// The sweep deletes what this leaves.
    pub async fn delete_code(&self, service: &str, mut files: Files) {
        let catalog = self.parts.records.catalog();
        files.retain(|(key, _)| !is_named(&catalog, service, key));
        if !files.is_empty()
            && self.parts.buckets.is_mesh_whole()
            && let Err(error) = self.bucket(service).delete_unchanged(Vec::from_iter(files)).await
        {
            tracing::warn!(service, %error, "the code of an old function was not deleted");
        }
    }
}

/// A record of a later release may name any code of its function, and so may a change that lost a conflict.
pub fn is_named(catalog: &Catalog, service: &str, key: &str) -> bool {
    let name = key.split('/').nth(1).unwrap_or_default();
    let function = format!("{service}/{name}");
    let names = |known: Definition| {
        known.versions.iter().flat_map(|kept| kept.options.keys(name)).any(|kept| kept == key)
    };
    let conflict = format!("{}/{function} ", kinds::FUNCTION.name);
    Definition::of(catalog, &function).is_some_and(|read| read.map_or(true, names))
        || catalog
            .records(kinds::CONFLICT.name)
            .any(|lost| lost.value.is_some() && lost.key.starts_with(&conflict))
}
