//! Requests about buckets between nodes.
//!
//! A request travels as a fetch of the link with the method `BUCKET`. So its answer streams with back-pressure, a
//! silent peer is noticed, and blocks never queue in front of Raft's calls. A fetch has no request body:
//! a node that is to store a large block reads it from the requester.

use std::{
    collections::HashMap,
    ops::Range,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use starling_link::{AskError, AskErrorKind, Incoming, Peer};
use starling_proto::{
    NodeId,
    purge::Versions,
    ring::Hop,
    wire::{Answer, Fetch, HttpRequest, Refusal},
};

use super::{
    BlockId, Bucket, BucketError, BucketSettings, Buckets, ByteStream, Member,
    block::{Block, Budget, Kind, SMALL_BYTES_MAX},
    codec,
    commit::{Committed, Proposal},
    share::Charge,
};

const METHOD: &str = "BUCKET";
/// This field of a request or an answer holds the encoded message.
const FIELD: &str = "message";
/// A request with this field is [`Charge::Exempt`]. Earlier releases have no shares, and ignore it.
const EXEMPT_FIELD: &str = "exempt";
const TIMEOUT: Duration = Duration::from_secs(60);
/// A push asks every node for its blocks. One that is known to lag gives its disk only this long.
const LAGGING_TIMEOUT: Duration = Duration::from_millis(500);
/// The number of block ids that fit into one request.
pub(super) const IDS_MAX: usize = 2_000;

/// New variants go at the end.
#[derive(Serialize, Deserialize)]
enum Request {
    Confirm(Vec<BlockId>, Kind),
    Store(Bytes, Kind),
    Pull(BlockId, Kind),
    Read(BlockId, Range<u64>),
    Leader,
    Commit(Proposal),
}

/// Blocks in transit between nodes.
pub(super) struct Transfers {
    /// The blocks in memory that peers were asked to pull.
    offered: Mutex<Offers>,
    /// Separate from the upload budget, so that two nodes uploading to each other cannot deadlock.
    pulling: Budget,
    /// For blocks that are read whole.
    pub loading: Budget,
}

type Offers = HashMap<(Arc<str>, BlockId), Weak<Bytes>>;

impl Default for Transfers {
    fn default() -> Self {
        Self { offered: Mutex::default(), pulling: Budget::of_blocks(16), loading: Budget::of_blocks(16) }
    }
}

impl Transfers {
    /// Peers can read the block until the result is dropped.
    fn offer(&self, bucket: &Arc<str>, block: &Block) -> Arc<Bytes> {
        let mut offered = self.offered.lock();
        offered.retain(|_, bytes| bytes.strong_count() > 0);
        let slot = offered.entry((Arc::clone(bucket), block.id)).or_default();
        let bytes = slot.upgrade().unwrap_or_else(|| Arc::new(block.bytes.clone()));
        *slot = Arc::downgrade(&bytes);
        bytes
    }
}

impl Buckets {
    /// Whether a peer's fetch is about a bucket.
    pub fn handles(incoming: &Incoming) -> bool {
        incoming.fetch.request.method == METHOD
    }

    /// Answers such a fetch in a task of its own. The link bounds their number.
    pub fn serve_peer(&self, incoming: Incoming) {
        let Incoming { from, fetch, mut answering } = incoming;
        let mut bucket = self.with(&fetch.request.authority, BucketSettings::default());
        if fetch.request.headers.iter().any(|(name, _)| name == EXEMPT_FIELD) {
            bucket.charge = Charge::Exempt;
        }
        self.0.spawn(async move {
            let answer = tokio::select! {
                answer = bucket.answer(from, &fetch.request) => answer,
                () = answering.cancelled() => return,
            };
            let (status, (message, body)) = match answer {
                Ok(answer) => (200, answer),
                Err(error) => (500, (codec::encode(&error), None)),
            };
            let head = Answer {
                status,
                headers: vec![(FIELD.to_owned(), message)],
                stored: None,
                range: (0, u64::MAX),
                cache_status: String::new(),
                source: String::new(),
            };
            let Ok(mut sender) = answering.answer(head).await else { return };
            let mut body = stream::iter(body).flatten();
            while let Some(chunk) = body.next().await {
                // A sender that is dropped ends the body with an error.
                let Ok(chunk) = chunk else { return };
                let Ok(()) = sender.send(chunk).await else { return };
            }
            // A requester that has gone needs no end.
            let _ = sender.finish().await;
        });
    }
}

/// Each of these works on the given node, which may be this one.
impl Bucket {
    pub(super) async fn confirm_at(
        &self,
        node: NodeId,
        ids: Vec<BlockId>,
        kind: Kind,
    ) -> Result<(Vec<bool>, u64), BucketError> {
        if node != self.me().id {
            return self.call(node, Request::Confirm(ids, kind)).await;
        }
        self.shared.demand_staying()?;
        let spare = self.shared.parts.host.cache_bytes();
        let confirm = self.shared.disk.confirm(&self.name, ids, kind, spare, self.disk_share());
        let confirmed = if self.shared.lagging().contains(&node) {
            tokio::time::timeout(LAGGING_TIMEOUT, confirm).await.unwrap_or_else(|late| Err(late.into()))
        } else {
            confirm.await
        };
        confirmed.map_err(|error| self.shared.disk_error(&error))
    }

    pub(super) async fn store_at(&self, node: NodeId, block: &Block, kind: Kind) -> Result<(), BucketError> {
        if node == self.me().id {
            self.shared.demand_staying()?;
            self.shared
                .with_room(|| self.shared.disk.write(&self.name, block.clone(), kind, self.disk_share()))
                .await?;
            // A hand-over that has begun meanwhile may not have seen the block.
            return self.shared.demand_staying();
        }
        if block.bytes.len() <= SMALL_BYTES_MAX {
            return self.call(node, Request::Store(block.bytes.clone(), kind)).await;
        }
        let _offer = self.shared.transfers.offer(&self.name, block);
        self.call(node, Request::Pull(block.id, kind)).await
    }

    pub(super) async fn read_at(
        &self,
        node: NodeId,
        id: BlockId,
        range: Range<u64>,
    ) -> Result<ByteStream, BucketError> {
        if node != self.me().id {
            return Ok(self.request(node, Request::Read(id, range)).await?.1);
        }
        if range.start > range.end || range.end > id.bytes() {
            return Err(BucketError::Invalid(format!("{range:?} is not within the block {id}")));
        }
        let shared = Arc::clone(&self.shared);
        let offered =
            shared.transfers.offered.lock().get(&(Arc::clone(&self.name), id)).and_then(Weak::upgrade);
        if let Some(bytes) = offered {
            return Ok(stream::iter([Ok(bytes.slice(range.start as usize..range.end as usize))]).boxed());
        }
        let body =
            shared.disk.read(&self.name, id, range).await.map_err(|error| shared.disk_error(&error))?;
        Ok(body.map_err(move |error| shared.disk_error(&error)).boxed())
    }

    pub(super) async fn leader_at(&self, node: NodeId) -> Result<Option<NodeId>, BucketError> {
        match node == self.me().id {
            true => Ok(self.shared.parts.host.leader().filter(|_| !self.shared.queues.is_closed())),
            false => self.call(node, Request::Leader).await,
        }
    }

    pub(super) async fn commit_at(&self, node: NodeId, proposal: Proposal) -> Result<Committed, BucketError> {
        match node == self.me().id {
            true => self.enqueue(proposal).await,
            false => self.call(node, Request::Commit(proposal)).await,
        }
    }
}

impl Bucket {
    pub(super) fn me(&self) -> &Member {
        &self.shared.parts.me
    }

    async fn answer(
        &self,
        from: NodeId,
        request: &HttpRequest,
    ) -> Result<(Bytes, Option<ByteStream>), BucketError> {
        // The name becomes a part of a path.
        if self.name.contains('/') {
            return Err(BucketError::NoBucket(self.name.to_string()));
        }
        let (me, done) = (self.me().id, |()| codec::encode(&()));
        let reply = match codec::decode(&message(&request.headers))? {
            Request::Confirm(ids, kind) => codec::encode(&self.confirm_at(me, ids, kind).await?),
            Request::Store(bytes, kind) => self.store_at(me, &Block::new(bytes), kind).await.map(done)?,
            Request::Pull(id, kind) => self.pull(from, id, kind).await.map(done)?,
            Request::Read(id, range) => return Ok((done(()), Some(self.read_at(me, id, range).await?))),
            Request::Leader => codec::encode(&self.leader_at(me).await?),
            Request::Commit(proposal) => codec::encode(&self.enqueue(proposal).await?),
        };
        Ok((reply, None))
    }

    async fn pull(&self, from: NodeId, id: BlockId, kind: Kind) -> Result<(), BucketError> {
        let shared = &self.shared;
        shared.demand_staying()?;
        if !shared.with_room(|| shared.disk.wants(&self.name, id, kind)).await? {
            return Ok(());
        }
        let buffer = shared.transfers.pulling.buffer(id.bytes()).await;
        let (_, body) = self.request(from, Request::Read(id, 0..id.bytes())).await?;
        let block = buffer.receive(id, body).await?;
        self.store_at(self.me().id, &block, kind).await
    }

    async fn call<T: DeserializeOwned>(&self, node: NodeId, request: Request) -> Result<T, BucketError> {
        let (reply, mut body) = self.request(node, request).await?;
        // The link reuses a connection only after the end of the body.
        body.next().await;
        codec::decode(&reply)
    }

    async fn request(&self, node: NodeId, request: Request) -> Result<(Bytes, ByteStream), BucketError> {
        let unknown = || BucketError::Unavailable(format!("the node {node} is not known here"));
        let (link, view) = self.shared.parts.mesh.as_ref().ok_or_else(unknown)?;
        let view = Arc::clone(&view.borrow());
        let (peer, name) = (Peer::of(&view, node).ok_or_else(unknown)?, view.name_of(&node));
        let is_commit = matches!(request, Request::Commit(_));
        let failed = move |error: AskError| match is_commit && may_have_arrived(&error.kind) {
            true => BucketError::Unknown(format!("it is not known whether {name} committed it: {error}")),
            false => BucketError::Unavailable(format!("{name}: {error}")),
        };
        let mut headers = vec![(FIELD.to_owned(), codec::encode(&request))];
        if self.charge == Charge::Exempt {
            headers.push((EXEMPT_FIELD.to_owned(), Bytes::new()));
        }
        let fetch = Fetch {
            request: HttpRequest {
                method: METHOD.to_owned(),
                is_https: false,
                authority: self.name.to_string(),
                path_and_query: "/".to_owned(),
                version: 11,
                headers,
                client: ([0, 0, 0, 0], 0).into(),
            },
            hop: Hop::Shield,
            stored_only: true,
            until: None,
            // Blocks are immutable: only a commit depends on the logs.
            versions: if is_commit {
                Versions::clone(&self.shared.parts.stamps.borrow())
            } else {
                Versions::default()
            },
            deadline_ms: TIMEOUT.as_millis() as u32,
            trace: 0,
        };
        let asked = Box::pin(async {
            let ask = || async { link.ask(peer, &fetch).await?.answer().await };
            match ask().await {
                // A busy peer may have the only copy, and no origin stands behind it.
                Err(error) if !is_commit && may_have_arrived(&error.kind) => ask().await,
                answered => answered,
            }
        });
        let silent = AskError { peer: Some(node), kind: AskErrorKind::Silent };
        let mut answered =
            tokio::time::timeout(TIMEOUT, asked).await.unwrap_or(Err(silent)).map_err(&failed)?;
        let reply = message(&answered.head.headers);
        if answered.head.status != 200 {
            answered.body.next().await;
            return Err(codec::decode(&reply)?);
        }
        let body = stream::unfold(answered.body, |mut body| async { Some((body.next().await?, body)) });
        Ok((reply, body.map_err(failed).boxed()))
    }
}

fn message(fields: &[(String, Bytes)]) -> Bytes {
    fields.iter().find(|(name, _)| name == FIELD).map(|(_, value)| value.clone()).unwrap_or_default()
}

fn may_have_arrived(error: &AskErrorKind) -> bool {
    use AskErrorKind::{Broken, Protocol, Refused, Silent};
    matches!(error, Silent | Broken | Protocol(_) | Refused(Refusal::Failed(_)))
}
