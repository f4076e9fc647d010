//! The bytes of a file as a sequence of blocks.
//!
//! An upload is copied once, into the buffer of a block. That buffer is hashed, written and sent to the other
//! holders while the next one fills. The node that receives an upload spools nothing to its disk.

use std::{fmt::Display, ops::Range, time::Duration};

use bytes::Bytes;
use futures_util::{
    Stream, StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use parking_lot::Mutex;
use starling_api::buckets::file::{BLOCKS_MAX, Content, Layout, check_file_length, too_large};

use super::{
    BLOCK_BYTES, BlockId, Bucket, BucketError,
    block::{Block, Buffer, Kind, SMALL_BYTES_MAX},
    codec,
    replicas::COPYING_MAX,
    service_of,
};

const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// A client that trickles must not hold a buffer for longer.
const FILL_TIMEOUT: Duration = Duration::from_secs(600);
const BUFFER_TIMEOUT: Duration = Duration::from_secs(60);

/// A body that is read from a bucket.
pub type ByteStream = BoxStream<'static, Result<Bytes, BucketError>>;
type Upload<'a> = BoxStream<'a, Result<Bytes, BucketError>>;

/// The content that consists of these blocks, and the list that must be stored for it.
pub(super) fn content_of(blocks: &[BlockId]) -> Result<(Content, Option<Block>), BucketError> {
    let (layout, list) = match blocks {
        [] => (Layout::Empty, None),
        [only] => (Layout::Block(*only), None),
        _ if blocks.len() > BLOCKS_MAX => return Err(too_large()),
        _ => {
            let list = Block::new(codec::encode(&blocks));
            (Layout::List(list.id), Some(list))
        }
    };
    Ok((Content { bytes: blocks.iter().map(BlockId::bytes).sum(), layout }, list))
}

impl Bucket {
    /// Stores a body with the promised number of copies. It is deleted after the grace period unless a file names it.
    pub async fn upload<E: Display>(
        &self,
        body: impl Stream<Item = Result<Bytes, E>> + Send,
        length: Option<u64>,
    ) -> Result<Content, BucketError> {
        let body = watched(body);
        self.upload_blocks(Splitter { body, rest: Bytes::new(), left: length }).await
    }

    /// Stores one block of a coming release.
    pub async fn upload_block<E: Display>(
        &self,
        id: BlockId,
        body: impl Stream<Item = Result<Bytes, E>> + Send,
    ) -> Result<(), BucketError> {
        self.create().await?;
        let block = in_time(self.upload_buffer(id.bytes()).await?.receive(id, watched(body))).await?;
        self.store(block, Kind::Data).await.map(drop)
    }

    /// Joins contents without copying their bytes.
    #[starling_base::boxed]
    pub async fn concat(&self, parts: &[Content]) -> Result<Content, BucketError> {
        let lists = stream::iter(parts.to_vec()).map(|part| self.blocks_of(part));
        let mut lists = lists.buffered(4 * COPYING_MAX).boxed();
        let mut blocks = Vec::new();
        while blocks.len() <= BLOCKS_MAX
            && let Some(list) = lists.try_next().await?
        {
            blocks.extend(list);
        }
        self.assemble(&blocks).await
    }

    /// A range of a content. This fails, and returns no stream, if the first byte cannot be read.
    #[starling_base::boxed]
    pub async fn read(&self, content: &Content, range: Range<u64>) -> Result<ByteStream, BucketError> {
        let (mut pieces, mut start) = (Vec::new(), 0);
        for id in self.blocks_of(*content).await? {
            let within = range.start.saturating_sub(start)..range.end.saturating_sub(start).min(id.bytes());
            if !within.is_empty() {
                pieces.push((id, within));
            }
            start += id.bytes();
        }
        let bucket = self.clone();
        let mut body =
            stream::iter(pieces).flat_map(move |(id, within)| bucket.read_block(id, within)).boxed();
        let Some(first) = body.try_next().await? else { return Ok(stream::empty().boxed()) };
        // The blocks after one that failed must not follow.
        let rest = stream::try_unfold(body, |mut body| async {
            Ok(body.try_next().await?.map(|bytes| (bytes, body)))
        });
        Ok(stream::iter([Ok(first)]).chain(rest).boxed())
    }

    pub(super) async fn blocks_of(&self, content: Content) -> Result<Vec<BlockId>, BucketError> {
        match content.layout {
            Layout::Empty => Ok(Vec::new()),
            Layout::Block(id) => Ok(vec![id]),
            Layout::List(id) => codec::decode(&self.load(id).await?.bytes),
        }
    }

    async fn upload_blocks(&self, splitter: Splitter<'_>) -> Result<Content, BucketError> {
        if let Some(length) = splitter.left.filter(|length| *length > BLOCK_BYTES as u64) {
            check_file_length(length)?;
            self.check_room(length).await?;
        }
        self.create().await?;
        let buffers = stream::try_unfold(splitter, |mut splitter| async {
            Ok(in_time(splitter.next(self)).await?.map(|buffer| (buffer, splitter)))
        });
        let stored = buffers.map_ok(|buffer| async { self.store(buffer.seal().await?, Kind::Data).await });
        let mut stored = stored.try_buffered(COPYING_MAX).boxed();
        let blocks = Mutex::new(Vec::new());
        let storing = async {
            while let Some(id) = stored.try_next().await? {
                let mut blocks = blocks.lock();
                if blocks.len() == BLOCKS_MAX {
                    return Err(too_large());
                }
                blocks.push(id);
            }
            Ok(())
        };
        // An upload may take longer than the grace period of its first blocks.
        let renewing = async {
            loop {
                tokio::time::sleep(self.renew_every()).await;
                let so_far = blocks.lock().clone();
                self.missing(&so_far).await;
            }
        };
        tokio::select! {
            done = storing => done?,
            () = renewing => {}
        }
        self.assemble(&blocks.into_inner()).await
    }

    async fn upload_buffer(&self, bytes: u64) -> Result<Buffer, BucketError> {
        let budget =
            if bytes <= SMALL_BYTES_MAX as u64 { &self.shared.small_buffers } else { &self.shared.buffers };
        let service = service_of(&self.name);
        let buffer = tokio::time::timeout(BUFFER_TIMEOUT, budget.buffer_of(service, bytes)).await;
        buffer.map_err(|_| {
            BucketError::Unavailable(format!(
                "{} has too many uploads under way to take another of {service}",
                self.me().name
            ))
        })
    }

    pub(super) async fn assemble(&self, blocks: &[BlockId]) -> Result<Content, BucketError> {
        let (content, list) = content_of(blocks)?;
        if let Some(list) = list {
            self.store(list, Kind::Index).await?;
        }
        Ok(content)
    }
}

/// Cuts a body into blocks.
struct Splitter<'a> {
    body: Upload<'a>,
    /// The rest of the last chunk.
    rest: Bytes,
    /// How much of the announced length is not in a buffer yet.
    left: Option<u64>,
}

impl Splitter<'_> {
    async fn next(&mut self, bucket: &Bucket) -> Result<Option<Buffer>, BucketError> {
        match (self.has_more().await?, self.left) {
            (false, None | Some(0)) => return Ok(None),
            (true, None | Some(1..)) => {}
            _ => return Err(BucketError::Body("its length is not the announced one".to_owned())),
        }
        let mut buffer = bucket.upload_buffer(self.left.unwrap_or(u64::MAX)).await?;
        while buffer.room() > 0 && self.has_more().await? {
            buffer.fill(&mut self.rest);
        }
        self.left = self.left.map(|left| left - buffer.as_ref().len() as u64);
        Ok(Some(buffer))
    }

    async fn has_more(&mut self) -> Result<bool, BucketError> {
        while self.rest.is_empty() {
            let Some(chunk) = self.body.try_next().await? else { return Ok(false) };
            self.rest = chunk;
        }
        Ok(true)
    }
}

/// The body, ended by an error if the client falls silent.
fn watched<'a, E: Display>(body: impl Stream<Item = Result<Bytes, E>> + Send + 'a) -> Upload<'a> {
    let chunks = stream::try_unfold(Box::pin(body), |mut body| async {
        match tokio::time::timeout(IDLE_TIMEOUT, body.next()).await {
            Ok(Some(Ok(chunk))) => Ok(Some((chunk, body))),
            Ok(Some(Err(error))) => Err(BucketError::Body(error.to_string())),
            Ok(None) => Ok(None),
            Err(_) => Err(BucketError::Body(format!("nothing arrived for {IDLE_TIMEOUT:?}"))),
        }
    });
    chunks.fuse().boxed()
}

async fn in_time<T>(filling: impl Future<Output = Result<T, BucketError>>) -> Result<T, BucketError> {
    let filled = tokio::time::timeout(FILL_TIMEOUT, filling).await;
    filled.map_err(|_| BucketError::Body(format!("a block took more than {FILL_TIMEOUT:?} to arrive")))?
}
