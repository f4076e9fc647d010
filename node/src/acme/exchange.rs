//! Records and answers go from node to node, sealed with the cluster's secret.
//!
//! Whoever orders tells all others, and waits for them, before the authority is asked to look. What a node missed, since
//! it was away or nobody reached it, it is given when it compares what it has with another: at its start, from time to time,
//! and always before it orders. So it matters to nobody which node ordered, or whether that one is still there.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{
    StreamExt as _,
    future::{BoxFuture, ready},
    stream,
};
use serde::{Deserialize, Serialize};
use starling_proto::{NodeId, UnixMs};

use super::{
    Acme, StoredRecord,
    answers::Answer,
    records::{self, Record},
};
use crate::secret::ClusterSecret;

/// What is told of a node, or by it, that cannot open what was sealed here.
pub const OTHER_SECRET: &str = "it has another mesh.secret_file";
/// What these messages are sealed for.
const PURPOSE: &str = "certificates";
/// Records in one message, in bytes; more follow when the other one compares again.
const RECORDS_BYTES_MAX: usize = 1 << 20;
/// Nodes that are told at a time.
const TOLD_MAX: usize = 32;
/// Nodes that are compared with at a time, the nearest first.
const COMPARED_MAX: usize = 5;
/// Messages in which one node gives what another lacks; the next comparison goes on.
const ROUNDS_MAX: usize = 64;
/// For a node to take a message in, and write it down.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The other nodes.
pub trait Peers: Send + Sync {
    /// Those that are alive, the nearest first, with what people call them.
    fn alive(&self) -> Vec<(NodeId, String)>;
    /// Brings a sealed message to one of them, and its answer back. The error is for people.
    fn tell(
        &self,
        node: NodeId,
        message: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Vec<u8>, String>>;
    /// Those that are not there, and may come back; what people call them.
    fn away(&self) -> Vec<String>;
    /// The place of this node's region among those that are there, if it is this node that orders for the region.
    fn place(&self) -> Option<usize>;
}

/// What this node shares with others; a cheap handle.
#[derive(Clone)]
pub struct Exchange {
    /// What is sealed with.
    pub secret: ClusterSecret,
    /// With whom.
    pub peers: Arc<dyn Peers>,
}

/// What one node tells another; also the answer.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct SyncMessage {
    answers: Vec<Answer>,
    records: BTreeMap<String, String>,
    /// What the sender has, and since when; what is later at the other side is wanted.
    has: Option<BTreeMap<String, UnixMs>>,
    /// Names for which the sender's own orders failed, and until when it lets them rest. An authority counts failures of all
    /// nodes together.
    rests: BTreeMap<String, UnixMs>,
}

impl Exchange {
    async fn send(&self, node: NodeId, message: &SyncMessage) -> Result<SyncMessage, String> {
        let plain = serde_json::to_vec(message).map_err(|error| error.to_string())?;
        let sealed = self.secret.seal(PURPOSE, &plain).ok_or("it cannot be sealed")?;
        let answer = self.peers.tell(node, sealed, CALL_TIMEOUT).await?;
        let plain = self.secret.open(PURPOSE, &answer).ok_or(OTHER_SECRET)?;
        serde_json::from_slice(&plain).map_err(|error| error.to_string())
    }
}

impl Acme {
    /// Answers what a node sent to the [`Exchange`] of this one; none when it was not sealed with the cluster's secret.
    pub async fn answer(&self, secret: &ClusterSecret, sealed: &[u8]) -> Option<Vec<u8>> {
        let message: SyncMessage = serde_json::from_slice(&secret.open(PURPOSE, sealed)?).ok()?;
        let has = message.has.clone();
        self.unpack(message).await;
        let message = match has {
            Some(has) => {
                SyncMessage { records: self.later_than(&has), rests: self.rests(), ..SyncMessage::default() }
            }
            None => SyncMessage::default(),
        };
        secret.seal(PURPOSE, &serde_json::to_vec(&message).ok()?)
    }

    /// Has all nodes know an answer before an authority asks. One that cannot be told may be the one that is asked: then
    /// the order fails, and is tried again.
    pub(super) async fn publish(&self, exchange: &Exchange, answer: Answer) {
        self.tell_all(exchange, &SyncMessage { answers: vec![answer], ..SyncMessage::default() }).await;
    }

    /// Hands a record to all nodes. Who misses it finds it by comparison; answers with their names, and why.
    pub(super) async fn hand_out(&self, exchange: &Exchange, name: &str) -> Vec<String> {
        let Some(record) = self.record(name) else { return Vec::new() };
        let records = [(name.to_owned(), record.to_string())].into();
        let mut missed = self.tell_all(exchange, &SyncMessage { records, ..SyncMessage::default() }).await;
        missed.extend(exchange.peers.away().into_iter().map(|name| format!("{name}: it is not there")));
        missed
    }

    async fn tell_all(&self, exchange: &Exchange, message: &SyncMessage) -> Vec<String> {
        let told = stream::iter(exchange.peers.alive()).map(async |(node, name)| {
            let why = exchange.send(node, message).await.err()?;
            tracing::warn!(node = name, why, "a node was not told of a certificate");
            Some(format!("{name}: {why}"))
        });
        told.buffer_unordered(TOLD_MAX).filter_map(ready).collect().await
    }

    /// Gets what other nodes have that is later than what is here. Whether any of them answered.
    pub(super) async fn compare(&self, exchange: &Exchange) -> bool {
        let nodes = exchange.peers.alive().into_iter().take(COMPARED_MAX);
        let compared = stream::iter(nodes).map(async |(node, name)| {
            for _ in 0..ROUNDS_MAX {
                let message = SyncMessage { has: Some(self.has()), ..SyncMessage::default() };
                match exchange.send(node, &message).await {
                    Ok(answer) => {
                        if !self.unpack(answer).await {
                            break;
                        }
                    }
                    Err(why) => {
                        tracing::debug!(node = name, why, "certificates were not compared");
                        return Err((why == OTHER_SECRET).then_some(name));
                    }
                }
            }
            Ok(())
        });
        let answered: Vec<Result<(), Option<String>>> =
            compared.buffer_unordered(COMPARED_MAX).collect().await;
        self.0.state.lock().stranger = answered.iter().find_map(|one| one.clone().err()?);
        answered.contains(&Ok(()))
    }

    /// Whether there was anything that was not known here.
    async fn unpack(&self, message: SyncMessage) -> bool {
        let mut is_new = false;
        {
            let mut state = self.0.state.lock();
            for (name, until) in message.rests {
                if let Some(about) = state.names.get_mut(&name) {
                    about.rests_until = about.rests_until.max(until);
                }
            }
        }
        for answer in message.answers {
            self.keep_answer(answer);
        }
        for (name, text) in message.records {
            match Record::parse(&text).filter(|_| records::is_name(&name)) {
                Some(record) => is_new |= self.take_in(&name, record).await,
                None => tracing::warn!(name, "a node gave a record that is none"),
            }
        }
        is_new
    }

    fn rests(&self) -> BTreeMap<String, UnixMs> {
        let (state, now) = (self.0.state.lock(), self.0.clock.now_ms());
        let failing = state.names.iter().filter(|(_, about)| about.failures > 0 && about.rests_until > now);
        failing.map(|(name, about)| (name.clone(), about.rests_until)).collect()
    }

    fn has(&self) -> BTreeMap<String, UnixMs> {
        let state = self.0.state.lock();
        state.records.iter().map(|(name, kept)| (name.clone(), kept.record.at_ms)).collect()
    }

    fn later_than(&self, has: &BTreeMap<String, UnixMs>) -> BTreeMap<String, String> {
        let (state, now) = (self.0.state.lock(), self.0.clock.now_ms());
        let is_later = |(name, kept): &(&String, &StoredRecord)| {
            has.get(*name).is_none_or(|at_ms| *at_ms < kept.record.at_ms) && !kept.is_forgotten(now)
        };
        let mut bytes = 0;
        let later =
            state.records.iter().filter(is_later).map(|(name, kept)| (name.clone(), kept.record.to_string()));
        later
            .take_while(|(_, text)| {
                let has_room = bytes == 0 || bytes + text.len() <= RECORDS_BYTES_MAX;
                bytes += text.len();
                has_room
            })
            .collect()
    }
}
