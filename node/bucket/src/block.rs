//! Blocks: immutable bytes that are named by their hash, and the memory in which they are assembled.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use futures_util::{TryStreamExt, stream::BoxStream};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use starling_api::buckets::block::{BLOCK_BYTES, BlockId};
use starling_base::tasks::spawn_blocking;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::BucketError;

/// Direct I/O needs addresses and lengths that are multiples of this.
pub(super) const ALIGNMENT: usize = 4096;
/// A block up to this length is hashed in place and travels inside a request.
pub(super) const SMALL_BYTES_MAX: usize = 64 << 10;

/// Index blocks may exceed a node's quota, so that files can be deleted from a full bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Kind {
    Data,
    Index,
}

/// Bytes, and the name that was computed from them.
#[derive(Clone)]
pub(super) struct Block {
    pub id: BlockId,
    pub bytes: Bytes,
}

/// A bound on the memory of [`Buffer`]s.
pub(super) struct Budget {
    bytes: Arc<Semaphore>,
    /// The part of the budget that the uploads of one service may hold.
    share_bytes: usize,
    /// The rest of that part, for each service with an upload under way.
    shares: Mutex<HashMap<String, Arc<Semaphore>>>,
    /// Buffers own the pool, so it is freed with the last of them.
    pool: Mutex<Weak<Pool>>,
}

/// The memory of whole blocks, for reuse. The allocator keeps large blocks that other threads free for a long time.
type Pool = Mutex<Vec<Vec<u8>>>;

/// A block that is being received. It is aligned for direct I/O.
pub(super) struct Buffer {
    memory: Vec<u8>,
    start: usize,
    permit: OwnedSemaphorePermit,
    share_permit: Option<OwnedSemaphorePermit>,
    pool: Option<Arc<Pool>>,
}

impl Block {
    pub fn new(bytes: Bytes) -> Self {
        Self { id: BlockId::of(&bytes), bytes }
    }
}

impl Budget {
    pub fn of_blocks(count: usize) -> Self {
        Self {
            bytes: Arc::new(Semaphore::new(count * BLOCK_BYTES)),
            share_bytes: count * BLOCK_BYTES / 4 * 3,
            shares: Mutex::default(),
            pool: Mutex::default(),
        }
    }

    /// Waits for a buffer within the share of a service, whose slow uploads then hold up no other service.
    pub async fn buffer_of(&self, service: &str, bytes: u64) -> Buffer {
        let share = {
            let mut shares = self.shares.lock();
            shares.retain(|_, share| Arc::strong_count(share) > 1);
            Arc::clone(
                shares
                    .entry(service.to_owned())
                    .or_insert_with(|| Arc::new(Semaphore::new(self.share_bytes))),
            )
        };
        let permit = share.acquire_many_owned(bytes.min(BLOCK_BYTES as u64) as u32).await;
        let mut buffer = self.buffer(bytes).await;
        buffer.share_permit = permit.ok();
        buffer
    }

    /// Waits for memory for `bytes`, or for a whole block if that is less.
    pub async fn buffer(&self, bytes: u64) -> Buffer {
        let bytes = bytes.min(BLOCK_BYTES as u64) as u32;
        let permit = Arc::clone(&self.bytes).acquire_many_owned(bytes).await.expect("it is never closed");
        let pool = (bytes as usize == BLOCK_BYTES).then(|| self.pool());
        let reused = pool.as_ref().and_then(|pool| pool.lock().pop());
        let mut memory = reused.unwrap_or_else(|| Vec::with_capacity(bytes as usize + ALIGNMENT));
        let start = memory.as_ptr().addr().wrapping_neg() % ALIGNMENT;
        memory.resize(start, 0);
        Buffer { memory, start, permit, share_permit: None, pool }
    }

    fn pool(&self) -> Arc<Pool> {
        let mut slot = self.pool.lock();
        let pool = slot.upgrade().unwrap_or_default();
        *slot = Arc::downgrade(&pool);
        pool
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if let Some(pool) = &self.pool {
            pool.lock().push(std::mem::take(&mut self.memory));
        }
    }
}

impl Buffer {
    pub fn room(&self) -> usize {
        self.permit.num_permits() - self.as_ref().len()
    }

    /// Moves as much as fits out of `bytes`.
    pub fn fill(&mut self, bytes: &mut Bytes) {
        let taken = bytes.split_to(bytes.len().min(self.room()));
        self.memory.extend_from_slice(&taken);
    }

    /// Reads a body that must be the block `id`.
    pub async fn receive(
        mut self,
        id: BlockId,
        mut body: BoxStream<'_, Result<Bytes, BucketError>>,
    ) -> Result<Block, BucketError> {
        let wrong = || BucketError::Invalid(format!("the bytes that arrived are not the block {id}"));
        while let Some(mut chunk) = body.try_next().await? {
            self.fill(&mut chunk);
            if !chunk.is_empty() {
                return Err(wrong());
            }
        }
        let block = self.seal().await?;
        if block.id == id { Ok(block) } else { Err(wrong()) }
    }

    /// Hashes the content. The memory counts against its budget for as long as the block lives.
    pub async fn seal(self) -> Result<Block, BucketError> {
        let bytes = Bytes::from_owner(self);
        if bytes.len() <= SMALL_BYTES_MAX {
            return Ok(Block::new(bytes));
        }
        let hashed = spawn_blocking(|| Block::new(bytes)).await;
        hashed.map_err(|error| BucketError::Unavailable(error.to_string()))
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.memory[self.start..]
    }
}
