//! Copies this node's history to two other nodes, so that it outlives the node and its PoP.
//!
//! A replica answers each batch with how far its copy reaches, and the next batch begins there. That one rule covers the
//! block that still grows, a new replica, and one that was away or lost its disk. An idle node sends nothing.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use starling_proto::{
    NodeId,
    members::{Status, View},
};
use tokio::time::{Instant, sleep, timeout};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    Analytics, Error, Request, blocking,
    database::{Batch, PerTable},
    table::TABLES,
};

const REPLICAS: usize = 2;
/// The choice of replicas is checked this often, and a failed one is tried again.
const RETRY: Duration = Duration::from_secs(2);
/// The pause between the batches of a long history.
const BACKFILL_PAUSE: Duration = Duration::from_millis(100);

/// By node and incarnation: a node that restarted is asked again what it has.
pub(super) type Replicas = BTreeMap<(NodeId, u64), Replica>;

#[derive(Default)]
pub(super) struct Replica {
    /// How far its copy reaches; unknown before its first answer.
    cursors: Option<PerTable>,
    /// The revision of each table that it has in full.
    revisions: [Option<u64>; TABLES.len()],
    failed: Option<Instant>,
}

impl Analytics {
    pub(super) async fn keep_replicating(&self) {
        loop {
            self.replicate().await;
            let _ = timeout(RETRY, self.0.written.notified()).await;
        }
    }

    /// Returns when each replica is up to date, or has failed.
    pub(super) async fn replicate(&self) {
        while self.0.peers.nodes.link.is_some() && self.send_batches().await {
            sleep(BACKFILL_PAUSE).await;
        }
    }

    /// Returns whether there is more to send.
    async fn send_batches(&self) -> bool {
        let mut replicas = self.0.replicas.lock().await;
        let view = self.0.peers.view();
        let chosen = choose(&view);
        *replicas = chosen.into_iter().map(|key| (key, replicas.remove(&key).unwrap_or_default())).collect();
        let mut sending = Vec::new();
        for (&(node, _), replica) in replicas.iter_mut() {
            // A suspect stays a replica, but must not hold up the other one.
            let is_alive = view.members[&node].status == Status::Alive;
            if is_alive && replica.failed.is_none_or(|at| at.elapsed() >= RETRY) {
                sending.push(async move {
                    self.send_batch(node, replica).await.unwrap_or_else(|error| {
                        tracing::debug!(%node, %error, "analytics were not replicated");
                        replica.failed = Some(Instant::now());
                        false
                    })
                });
            }
        }
        join_all(sending).await.contains(&true)
    }

    async fn send_batch(&self, node: NodeId, replica: &mut Replica) -> Result<bool, Error> {
        let revisions = self.0.database.revisions();
        let changed: Vec<usize> =
            (0..TABLES.len()).filter(|table| replica.revisions[*table] != Some(revisions[*table])).collect();
        if changed.is_empty() {
            return Ok(false);
        }
        let (inner, cursors) = (Arc::clone(&self.0), replica.cursors);
        let read = move || {
            let Some(cursors) = cursors else { return Ok(inner.database.exists().then(Vec::new)) };
            let now = inner.clock.now_ms() / 1_000;
            let runs = changed.into_iter().map(|table| {
                // A cursor lies in the future if the clock was set back before a restart.
                let from = cursors[table].min(TABLES[table].start_of(now));
                inner.database.run(inner.peers.me, table, from..now + 1)
            });
            runs.collect::<Result<_, _>>().map(Some)
        };
        let Some(runs) = blocking(&self.0.copy_threads, read).await? else {
            replica.revisions = revisions.map(Some);
            return Ok(false);
        };
        let last: Vec<_> = runs.iter().filter(|run| !run.has_more).map(|run| (run.table, run.from)).collect();
        let batch = Batch { source: self.0.peers.source.clone(), runs };
        let reached: PerTable = self.ask(node, &Request::Replicate(batch)).await?;
        for (table, from) in last {
            replica.revisions[table] = (reached[table] >= from).then_some(revisions[table]);
        }
        replica.cursors = Some(reached);
        Ok(replica.revisions != revisions.map(Some))
    }
}

/// One node of this PoP and one of another, as far as there are such. Rendezvous hashing keeps the choice stable.
fn choose(view: &View) -> Vec<(NodeId, u64)> {
    let mut others: Vec<_> =
        view.members.iter().filter(|(id, member)| **id != view.me && member.status.is_in_ring()).collect();
    others.sort_by_cached_key(|(id, _)| xxh3_64([*view.me.as_bytes(), *id.as_bytes()].as_flattened()));
    let first = |is_near: bool| others.iter().map(|(id, _)| **id).find(|id| view.is_in_ring(id) == is_near);
    let preferred = [first(true), first(false)];
    others.sort_by_key(|(id, _)| !preferred.contains(&Some(**id)));
    others.iter().take(REPLICAS).map(|(id, member)| (**id, member.profile.incarnation)).collect()
}
