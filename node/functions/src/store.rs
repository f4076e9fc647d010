//! The key-value store. An entry is the file `kv/NAMESPACE/KEY` in the bucket of its service's functions.

use std::sync::Arc;

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use bytes::Bytes;
use futures_util::{TryStreamExt, stream};
use quick_cache::{Weighter, sync::Cache};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_api::functions::VALUE_BYTES_MAX;
use starling_base::clock::unix_ms;
use starling_bucket::{Bucket, BucketError, ByteStream, Condition, Content, File};

const KEY_BYTES_MAX: usize = 512;
const METADATA_BYTES_MAX: usize = 1024;
const LIST_MAX: usize = 1000;
/// A node keeps values up to this size in memory.
pub const SMALL_BYTES_MAX: u64 = 64 << 10;
const MEMORY_BYTES: u64 = 32 << 20;

/// Small values by their content, which never changes.
pub struct Values(Cache<Content, Bytes, ByLength>);

#[derive(Clone)]
struct ByLength;

/// One namespace of one service.
pub struct Namespace {
    pub(crate) bucket: Bucket,
    pub(crate) prefix: String,
    pub(crate) values: Arc<Values>,
}

/// A key, without its value.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "KvEntry")]
pub struct Entry {
    pub name: String,
    /// In seconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiration: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<serde_json::Value>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "KvKeys")]
pub struct KeyList {
    /// In the order of their bytes.
    pub keys: Vec<Entry>,
    pub list_complete: bool,
    /// It leads to the next page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

impl Weighter<Content, Bytes> for ByLength {
    fn weight(&self, _: &Content, value: &Bytes) -> u64 {
        value.len() as u64 + 128
    }
}

impl Default for Values {
    fn default() -> Self {
        Self(Cache::with_weighter(4096, starling_base::memory::budget().fit(MEMORY_BYTES), ByLength))
    }
}

impl Namespace {
    /// Returns the entry, the length of its value, and the value.
    pub async fn get(&self, key: &str) -> Result<Option<(Entry, u64, ByteStream)>, BucketError> {
        let Some(file) = self.bucket.get(&self.path(key)?).await?.filter(is_live) else { return Ok(None) };
        let value: ByteStream = match file.content.bytes {
            bytes if bytes > SMALL_BYTES_MAX => self.bucket.read(&file.content, 0..bytes).await?,
            _ => {
                let value =
                    self.values.0.get_or_insert_async(&file.content, read_whole(&self.bucket, &file.content));
                Box::pin(stream::iter([Ok(value.await?)]))
            }
        };
        Ok(Some((entry(key, &file), file.content.bytes, value)))
    }

    /// All live nodes have the value when this returns.
    pub async fn put(&self, entry: Entry, value: ByteStream, length: Option<u64>) -> Result<(), BucketError> {
        let (path, metadata) = (self.path(&entry.name)?, entry.metadata.map(|metadata| metadata.to_string()));
        if metadata.as_ref().is_some_and(|metadata| metadata.len() > METADATA_BYTES_MAX) {
            return Err(BucketError::TooLarge(format!("metadata may have {METADATA_BYTES_MAX} bytes")));
        }
        if entry.expiration.is_some_and(|expiration| expiration <= unix_ms() / 1_000) {
            return Err(BucketError::Invalid("the expiration is not in the future".to_owned()));
        }
        let too_large = || BucketError::TooLarge(format!("a value may have {VALUE_BYTES_MAX} bytes"));
        if length.is_some_and(|length| length > VALUE_BYTES_MAX as u64) {
            return Err(too_large());
        }
        let mut bytes = 0;
        let value = value.and_then(move |chunk| {
            bytes += chunk.len();
            std::future::ready(if bytes > VALUE_BYTES_MAX { Err(too_large()) } else { Ok(chunk) })
        });
        let mut file = File::new(self.bucket.upload(value, length).await?);
        file.headers.extend(metadata.map(|metadata| ("metadata".to_owned(), BASE64.encode(metadata))));
        if let Some(expiration) = entry.expiration {
            file.headers.push(("expiration".to_owned(), expiration.to_string()));
            // The sweep tells by the tag whether an entry was written again.
            file.etag = format!("{}-{expiration}", file.etag);
        }
        self.bucket.put(&path, file, Condition::Always).await.map(drop)
    }

    pub async fn delete(&self, key: &str) -> Result<(), BucketError> {
        self.bucket.delete(&[self.path(key)?]).await.map(drop)
    }

    /// A page has fewer keys than its limit if some have expired.
    pub async fn list(
        &self,
        prefix: &str,
        cursor: Option<&str>,
        limit: Option<usize>,
    ) -> Result<KeyList, BucketError> {
        let after =
            BASE64.decode(cursor.unwrap_or_default()).ok().and_then(|after| String::from_utf8(after).ok());
        let after = after.ok_or_else(|| BucketError::Invalid("the cursor is invalid".to_owned()))?;
        let limit = limit.filter(|limit| *limit > 0).unwrap_or(LIST_MAX).min(LIST_MAX);
        let mut files = self.bucket.list(&format!("{}{prefix}", self.prefix), &after, limit + 1).await?;
        let cursor = (files.len() > limit).then(|| BASE64.encode(&files[limit - 1].0));
        files.truncate(limit);
        let live = files.iter().filter(|(_, file)| is_live(file));
        let keys = live.map(|(path, file)| entry(&path[self.prefix.len()..], file)).collect();
        Ok(KeyList { keys, list_complete: cursor.is_none(), cursor })
    }

    fn path(&self, key: &str) -> Result<String, BucketError> {
        match key.len() {
            1..=KEY_BYTES_MAX => Ok(format!("{}{key}", self.prefix)),
            bytes => Err(BucketError::Invalid(format!("a key has 1 to {KEY_BYTES_MAX} bytes, not {bytes}"))),
        }
    }
}

pub async fn read_whole(bucket: &Bucket, content: &Content) -> Result<Bytes, BucketError> {
    let chunks: Vec<_> = bucket.read(content, 0..content.bytes).await?.try_collect().await?;
    Ok(chunks.concat().into())
}

/// Deletes the entries that expired before this time, in seconds.
pub async fn sweep(bucket: &Bucket, before: u64) -> Result<(), BucketError> {
    let mut after = String::new();
    loop {
        let files = bucket.list("kv/", &after, 200).await?;
        let Some((last, _)) = files.last() else { return Ok(()) };
        after.clone_from(last);
        let expired = files.into_iter().filter(|(_, file)| expiration(file).is_some_and(|at| at < before));
        let expired: Vec<_> = expired.map(|(key, file)| (key, file.etag)).collect();
        if !expired.is_empty() {
            bucket.delete_unchanged(expired).await?;
        }
    }
}

fn header<'a>(file: &'a File, name: &str) -> Option<&'a str> {
    file.headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
}

fn expiration(file: &File) -> Option<u64> {
    header(file, "expiration")?.parse().ok()
}

fn is_live(file: &File) -> bool {
    expiration(file).is_none_or(|at| at > unix_ms() / 1_000)
}

fn entry(key: &str, file: &File) -> Entry {
    let metadata =
        header(file, "metadata").and_then(|text| serde_json::from_slice(&BASE64.decode(text).ok()?).ok());
    Entry { name: key.to_owned(), expiration: expiration(file), metadata }
}
