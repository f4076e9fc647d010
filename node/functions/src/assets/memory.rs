//! What a node keeps of assets in memory. All of it is named by its content, and so needs no purge.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use quick_cache::{Weighter, sync::Cache};
use starling_base::memory::budget;
use starling_bucket::{BlockId, Bucket, BucketError, ByteStream, Content};
use starling_cache::coding::{Stream, encoded};
use starling_edge::types::BodyError;
use starling_proto::cache::encoding::Coding;

use super::site::Site;

/// A larger file is streamed from the bucket.
pub const KEPT_BYTES_MAX: u64 = 2 << 20;
const BODIES_BYTES: u64 = 64 << 20;
const SITES_BYTES: u64 = 32 << 20;
/// About what a compiled pattern takes.
const WILDCARD_BYTES: u64 = 16 << 10;

/// A site reads the bucket of its service, so two services do not share an equal one.
type SiteKey = (String, BlockId);

pub struct Memory {
    sites: Cache<SiteKey, Arc<Site>, BySize>,
    bodies: Cache<(Content, &'static str), Bytes, BySize>,
}

#[derive(Clone)]
struct BySize;

impl Memory {
    pub(super) async fn site(&self, bucket: &Bucket, key: &SiteKey) -> Result<Arc<Site>, BucketError> {
        self.sites.get_or_insert_async(key, async { Site::open(bucket, key.1).await.map(Arc::new) }).await
    }

    pub(super) async fn body(
        &self,
        bucket: &Bucket,
        content: Content,
        coding: Coding,
    ) -> Result<Bytes, BucketError> {
        let read = async {
            let chunks = encoded(body_stream(bucket.read(&content, 0..content.bytes).await?), coding);
            let chunks: Vec<_> =
                chunks.try_collect().await.map_err(|error| BucketError::Unavailable(error.to_string()))?;
            Ok(chunks.concat().into())
        };
        self.bodies.get_or_insert_async(&(content, coding.as_str()), read).await
    }
}

pub fn body_stream(chunks: ByteStream) -> Stream {
    chunks.map_err(|error| BodyError(error.to_string().into())).boxed()
}

impl Default for Memory {
    fn default() -> Self {
        // Few expected items make few shards, so that the largest item fits into one.
        Self {
            sites: Cache::with_weighter(64, SITES_BYTES, BySize),
            bodies: Cache::with_weighter(128, budget().fit(BODIES_BYTES), BySize),
        }
    }
}

impl Weighter<SiteKey, Arc<Site>> for BySize {
    fn weight(&self, (_, id): &SiteKey, site: &Arc<Site>) -> u64 {
        4 * id.bytes()
            + 10 * site.package.file_count() as u64
            + (site.rules.wildcards as u64 + 1) * WILDCARD_BYTES
    }
}

impl<K> Weighter<K, Bytes> for BySize {
    fn weight(&self, _: &K, body: &Bytes) -> u64 {
        body.len() as u64 + 192
    }
}
