//! The copies of blocks in the mesh: writing them, counting them, and reading from any of them.

use std::{
    collections::BTreeMap,
    ops::{Range, RangeInclusive},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    FutureExt, StreamExt, TryStreamExt,
    future::{BoxFuture, join_all},
    stream::{self, FuturesUnordered},
};
use starling_proto::NodeId;
use tokio::time::{Instant, sleep, timeout};

use super::{
    BlockId, Bucket, BucketError, ByteStream, Holder,
    block::{Block, Kind},
    placement::Topology,
    rpc::IDS_MAX,
    service_of,
};

/// Blocks that one operation copies at a time.
pub(super) const COPYING_MAX: usize = 4;
/// An error names at most this many nodes.
const NAMED_MAX: usize = 8;
/// A read also asks the next node after this. The link's default timeouts are shorter, so it still reports a bad path.
const HEDGE_AFTER: Duration = Duration::from_millis(2_500);

/// A write with too few copies is repeated for this long, in which gossip reports a node that stops or returns.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(3);
const SETTLE_PAUSE: Duration = Duration::from_millis(200);

/// The known copies of one block. Nodes are positions in a [`Topology`].
pub(super) struct Located {
    pub id: BlockId,
    pub holders: Vec<usize>,
    /// The nodes that should have it, and have room for it.
    pub targets: Vec<usize>,
    /// The nodes that are full or do not answer.
    pub skipped: Vec<usize>,
}

/// Where a set of blocks is on disk.
#[derive(Default)]
pub(super) struct Durability {
    /// The fewest copies, and the fewest PoPs, that any block has.
    pub least: Option<(usize, usize)>,
    pub holders: BTreeMap<String, Holder>,
    /// The blocks that no node has.
    pub missing: Vec<BlockId>,
}

impl Durability {
    fn add(&mut self, topology: &Topology, id: BlockId, holders: &[usize]) {
        if holders.is_empty() {
            return self.missing.push(id);
        }
        let (copies, pops) = self.least.unwrap_or((usize::MAX, usize::MAX));
        self.least = Some((copies.min(holders.len()), pops.min(topology.pops(holders))));
        for node in holders.iter().map(|at| &topology.live[*at]) {
            let new = || Holder { node: node.name.clone(), pop: node.pop.clone(), bytes: 0 };
            self.holders.entry(node.name.clone()).or_insert_with(new).bytes += id.bytes();
        }
    }
}

impl Bucket {
    /// Writes the promised number of copies, or at least a majority of them.
    pub(super) fn store(&self, block: Block, kind: Kind) -> BoxFuture<'_, Result<BlockId, BucketError>> {
        async move {
            let write = || async {
                let topology = self.shared.topology();
                self.spread(&topology, &block, kind, Vec::new(), topology.written(self.settings.copies)).await
            };
            while_members_settle(write).await.map(|_| block.id)
        }
        .boxed()
    }

    /// Adds copies to those on `holders` up to the end of `counts`, and fails below its start. The next node stands in for
    /// one that fails.
    #[starling_base::boxed]
    pub(super) async fn spread(
        &self,
        topology: &Topology,
        block: &Block,
        kind: Kind,
        mut holders: Vec<usize>,
        counts: RangeInclusive<usize>,
    ) -> Result<Vec<usize>, BucketError> {
        let (required, count) = counts.into_inner();
        let (mut failed, mut errors) = (Vec::new(), Vec::new());
        while holders.len() < count {
            let done = holders.len();
            for _ in done..count {
                holders.extend(topology.next(&block.id, &holders, &failed));
            }
            let targets = holders.split_off(done);
            if done >= required && targets.iter().all(|at| topology.suspects.contains(at)) {
                break;
            }
            if targets.is_empty() {
                let mut text =
                    format!("{done} of {required} copies could be written: {}", reasons(topology, &errors));
                if !topology.down.is_empty() {
                    text.push_str("; start a node that is down, or run `starling peers remove NAME` if it is gone for good");
                }
                let is_full = errors.iter().any(|error| matches!(error, BucketError::Full(_)));
                return Err(if is_full { BucketError::Full(text) } else { BucketError::Unavailable(text) });
            }
            let writes = join_all(targets.iter().map(|at| self.store_at(topology.live[*at].id, block, kind)));
            for (written, at) in writes.await.into_iter().zip(targets) {
                match written {
                    Ok(()) => holders.push(at),
                    Err(error) => {
                        failed.push(at);
                        errors.push(error);
                    }
                }
            }
        }
        Ok(holders)
    }

    /// Makes sure that each block that exists has the required copies, and that they stay for the grace period.
    #[starling_base::boxed]
    pub(super) async fn secure(
        &self,
        ids: &[BlockId],
        kind: Kind,
        found: &mut Durability,
    ) -> Result<(), BucketError> {
        for ids in ids.chunks(IDS_MAX) {
            let (topology, blocks) = while_members_settle(|| self.secure_once(ids, kind)).await?;
            blocks.iter().for_each(|block| found.add(&topology, block.id, &block.holders));
        }
        Ok(())
    }

    async fn secure_once(
        &self,
        ids: &[BlockId],
        kind: Kind,
    ) -> Result<(Topology, Vec<Located>), BucketError> {
        let topology = self.shared.topology();
        let (nodes, counts) = (&topology, &topology.written(self.settings.copies));
        let located = self.locate(nodes, ids, kind, *counts.end()).await;
        let copies = stream::iter(located).map(|mut block| async move {
            if (1..*counts.start()).contains(&block.holders.len()) {
                let bytes = self.load(block.id).await?;
                block.holders = self.spread(nodes, &bytes, kind, block.holders, counts.clone()).await?;
            }
            Ok::<_, BucketError>(block)
        });
        let blocks = copies.buffer_unordered(COPYING_MAX).boxed().try_collect().await?;
        Ok((topology, blocks))
    }

    /// Finds `count` copies of each block, wherever they are. At most [`IDS_MAX`] blocks may be named.
    #[starling_base::boxed]
    pub(super) async fn locate(
        &self,
        topology: &Topology,
        ids: &[BlockId],
        kind: Kind,
        count: usize,
    ) -> Vec<Located> {
        let mut blocks = self.survey(topology, ids, kind, count).await;
        let rest = |block: &Located| match block.holders.len() < count {
            true => {
                let asked = [&block.holders[..], &block.targets, &block.skipped].concat();
                (0..topology.live.len()).filter(|at| !asked.contains(at)).collect()
            }
            false => Vec::new(),
        };
        self.poll(topology, &mut blocks, kind, rest).await;
        blocks
    }

    /// Asks the `count` nodes that should hold each block whether they do.
    pub(super) async fn survey(
        &self,
        topology: &Topology,
        ids: &[BlockId],
        kind: Kind,
        count: usize,
    ) -> Vec<Located> {
        let unknown = |id| Located { id, holders: Vec::new(), targets: Vec::new(), skipped: Vec::new() };
        let mut blocks: Vec<Located> = ids.iter().copied().map(unknown).collect();
        let next = |block: &Located| {
            let mut chosen = [&block.holders[..], &block.targets].concat();
            let known = chosen.len();
            for _ in known..count {
                chosen.extend(topology.next(&block.id, &chosen, &block.skipped));
            }
            chosen.split_off(known)
        };
        while self.poll(topology, &mut blocks, kind, next).await {}
        blocks
    }

    /// Asks the nodes that `whom` names for each block, with one request for each node. Returns whether it asked any.
    async fn poll(
        &self,
        topology: &Topology,
        blocks: &mut [Located],
        kind: Kind,
        whom: impl Fn(&Located) -> Vec<usize>,
    ) -> bool {
        let mut by_node: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for (position, block) in blocks.iter().enumerate() {
            whom(block).into_iter().for_each(|node| by_node.entry(node).or_default().push(position));
        }
        let answers = join_all(by_node.iter().map(|(node, positions)| {
            self.confirm_at(
                topology.live[*node].id,
                positions.iter().map(|at| blocks[*at].id).collect(),
                kind,
            )
        }));
        for (answer, (node, positions)) in answers.await.into_iter().zip(&by_node) {
            let (present, room) = answer.unwrap_or_default();
            for (nth, position) in positions.iter().enumerate() {
                let block = &mut blocks[*position];
                match present.get(nth) {
                    Some(true) => block.holders.push(*node),
                    Some(false) if room >= block.id.bytes() => block.targets.push(*node),
                    _ => block.skipped.push(*node),
                }
            }
        }
        !by_node.is_empty()
    }

    /// Refuses an upload that cannot fit before it fills the disks. In a large mesh the writes find that out.
    #[starling_base::boxed]
    pub async fn check_room(&self, bytes: u64) -> Result<(), BucketError> {
        // The upload may replace all files, so this refuses only what cannot fit even then.
        self.check_grant(self.tree().await?.bytes, bytes)?;
        let topology = self.shared.topology();
        let count = topology.required(self.settings.copies);
        if !(count..=2 * NAMED_MAX).contains(&topology.live.len()) {
            return Ok(());
        }
        let answers =
            join_all(topology.live.iter().map(|node| self.confirm_at(node.id, Vec::new(), Kind::Data)));
        let rooms: Vec<u64> = answers
            .await
            .into_iter()
            .map(|answer| answer.map_or(bytes, |(_, room)| room.min(bytes)))
            .collect();
        if rooms.iter().sum::<u64>() >= bytes * count as u64 {
            return Ok(());
        }
        let short = topology.live.iter().zip(rooms).filter(|(_, room)| *room < bytes);
        let short: Vec<_> = short
            .map(|(node, room)| format!("the disk of {} is full after {room} bytes", node.name))
            .collect();
        Err(BucketError::Full(format!(
            "{bytes} bytes do not fit into the share of the service {}, the free space or `buckets.disk_bytes_max`: {}",
            service_of(&self.name),
            short.join("; ")
        )))
    }

    /// A whole block, from any node.
    #[starling_base::boxed]
    pub(super) async fn load(&self, id: BlockId) -> Result<Block, BucketError> {
        let buffer = self.shared.transfers.loading.buffer(id.bytes()).await;
        buffer.receive(id, self.read_block(id, 0..id.bytes())).await
    }

    /// A range of a block. If a node fails, the next one continues where it stopped.
    pub(super) fn read_block(&self, id: BlockId, range: Range<u64>) -> ByteStream {
        let topology = self.shared.topology();
        let nodes = topology
            .read_order(&id, self.settings.copies, self.me())
            .iter()
            .rev()
            .map(|node| node.id)
            .collect();
        let reader = Reader { bucket: self.clone(), id, range, nodes, body: None };
        stream::try_unfold(reader, |mut reader| async {
            Ok(reader.next().await?.map(|bytes| (bytes, reader)))
        })
        .boxed()
    }
}

struct Reader {
    bucket: Bucket,
    id: BlockId,
    range: Range<u64>,
    /// The nodes that are left, the best last.
    nodes: Vec<NodeId>,
    body: Option<ByteStream>,
}

impl Reader {
    async fn next(&mut self) -> Result<Option<Bytes>, BucketError> {
        let mut errors = Vec::new();
        loop {
            if let Some(mut body) = self.body.take() {
                match body.next().await {
                    Some(Ok(bytes)) if bytes.len() as u64 <= self.range.end - self.range.start => {
                        self.range.start += bytes.len() as u64;
                        self.body = Some(body);
                        return Ok(Some(bytes));
                    }
                    Some(Err(error)) => errors.push(error),
                    _ => {}
                }
            }
            if self.range.is_empty() {
                return Ok(None);
            }
            self.body = self.open(&mut errors).await;
            if self.body.is_none() {
                let (id, name) = (self.id, Arc::clone(&self.bucket.name));
                let why = reasons(&self.bucket.shared.topology(), &errors);
                return Err(BucketError::Unavailable(format!(
                    "the block {id} of {name} cannot be read: {why}"
                )));
            }
        }
    }

    /// The body of the first node that has the block. Nodes that have not answered by then can be asked again.
    async fn open(&mut self, errors: &mut Vec<BucketError>) -> Option<ByteStream> {
        let (mut unasked, mut asked) = (self.nodes.clone(), FuturesUnordered::new());
        loop {
            if let Some(node) = unasked.pop() {
                let read = self.bucket.read_at(node, self.id, self.range.clone());
                asked.push(read.map(move |answer| (node, answer)));
            }
            let Ok(next) = timeout(HEDGE_AFTER, asked.next()).await else { continue };
            let (node, answer) = next?;
            self.nodes.retain(|other| *other != node);
            match answer {
                Ok(body) => return Some(body),
                Err(error) => errors.push(error),
            }
        }
    }
}

async fn while_members_settle<T, F: Future<Output = Result<T, BucketError>>>(
    write: impl Fn() -> F,
) -> Result<T, BucketError> {
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    loop {
        match write().await {
            Err(BucketError::Unavailable(_)) if Instant::now() < deadline => {}
            written => return written,
        }
        sleep(SETTLE_PAUSE).await;
    }
}

fn reasons(topology: &Topology, errors: &[BucketError]) -> String {
    let down = topology
        .down
        .iter()
        .chain(&topology.left)
        .take(NAMED_MAX)
        .map(|node| format!("{} is down", node.name));
    let all: Vec<String> = errors.iter().take(NAMED_MAX).map(ToString::to_string).chain(down).collect();
    if all.is_empty() { "no other node is reachable".to_owned() } else { all.join("; ") }
}
