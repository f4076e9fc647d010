//! The code of functions in the bucket of their service.
//!
//! Code is stored before a record names it. It is deleted only while no node can be naming it apart from this one, and only if
//! nobody has stored it again.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::stream;
use starling_base::clock::unix_ms;
use starling_bucket::{BucketError, Condition, File};
use starling_proto::purge::{Catalog, kinds};

use crate::{
    record::{Definition, code_key},
    registry::Host,
};

const PAGE: usize = 200;

/// Files by key and entity tag.
pub type Files = BTreeSet<(String, String)>;

impl Host {
    pub async fn store_code(&self, service: &str, name: &str, code: Bytes) -> Result<(), BucketError> {
        let (bucket, length) = (self.bucket(service), code.len() as u64);
        let key = code_key(name, &blake3::hash(&code).to_hex());
        let mut file =
            File::new(bucket.upload(stream::iter([Ok::<_, BucketError>(code)]), Some(length)).await?);
        file.etag = format!("{}-{}", file.etag, unix_ms());
        bucket.put(&key, file, Condition::Always).await.map(drop)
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
    let names =
        |known: Definition| known.versions.iter().any(|kept| code_key(name, &kept.options.hash) == key);
    let conflict = format!("{}/{function} ", kinds::FUNCTION.name);
    Definition::of(catalog, &function).is_some_and(|read| read.map_or(true, names))
        || catalog
            .records(kinds::CONFLICT.name)
            .any(|lost| lost.value.is_some() && lost.key.starts_with(&conflict))
}
