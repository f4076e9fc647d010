//! Replicates records and challenge responses between nodes, sealed with the cluster secret.
//!
//! The ordering node sends the challenge response to all others, and waits for them, before it requests validation.
//! Nodes recover missed records by anti-entropy: at startup, periodically, and before each order. Nothing therefore
//! depends on the node that ordered.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{
    StreamExt as _,
    future::{BoxFuture, ready},
    stream,
};
use rand::seq::SliceRandom;
use serde::{Deserialize, Serialize};
use starling_base::secret::ClusterSecret;
use starling_proto::{NodeId, UnixMs};

use super::{
    Acme, Problem, StoredRecord,
    answers::Answer,
    records::{self, Record},
};

/// The error for a node that cannot unseal our messages.
pub const OTHER_SECRET: &str = "it has another mesh.secret_file";
/// The sealing context of these messages.
const PURPOSE: &str = "certificates";
/// Bytes of records per message. The rest follows in the next round.
const RECORDS_BYTES_MAX: usize = 1 << 20;
/// Concurrent sends.
const SENDS_MAX: usize = 32;
/// Peers per anti-entropy pass. The first ones are the nearest, and the rest are random, to reach other PoPs.
const COMPARED_MAX: usize = 5;
const NEAREST: usize = 2;
/// All nodes together compare with about so many random peers in a pass, and each with one at least.
const RANDOM_SHARE: usize = 64;
/// Rounds per peer in one pass. The next pass continues.
const ROUNDS_MAX: usize = 64;
/// Time for a peer to process and persist a message.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The other nodes.
pub trait Peers: Send + Sync {
    /// Returns the live peers and their names, nearest first.
    fn alive(&self) -> Vec<(NodeId, String)>;
    /// Sends a sealed message and returns the reply. The error is for operators.
    fn tell(
        &self,
        node: NodeId,
        message: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Vec<u8>, String>>;
    /// Returns the names of absent peers that may return.
    fn away(&self) -> Vec<String>;
    /// Returns the rank of this node's region among live regions, if this node orders for its region.
    fn place(&self) -> Option<usize>;
}

/// A cheap handle for replicating to peers.
#[derive(Clone)]
pub struct Exchange {
    pub secret: ClusterSecret,
    pub peers: Arc<dyn Peers>,
}

/// The request and the response of a sync between nodes.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct SyncMessage {
    answers: Vec<Answer>,
    /// Where the `_acme-challenge` of their name leads.
    alias: Option<String>,
    records: BTreeMap<String, String>,
    /// The timestamps of the sender's records. The receiver sends newer ones in its next message.
    has: Option<BTreeMap<String, UnixMs>>,
    /// Backoff deadlines for names whose orders failed. A CA counts the failures of all nodes together.
    rests: BTreeMap<String, UnixMs>,
    /// The causes of those failures. A deadline counts only with a cause that is new, so that it cannot undo a retry.
    problems: BTreeMap<String, Problem>,
    /// An operator asked for a retry.
    retry: bool,
    /// Names that a handshake asked for, and that the sender allowed.
    demanded: Vec<String>,
    /// A resting name for which the sender got a handshake.
    handshake: Option<String>,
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
    /// Handles a peer's [`Exchange`] message. Returns `None` if it is not sealed with the cluster secret.
    pub async fn answer(&self, secret: &ClusterSecret, sealed: &[u8]) -> Option<Vec<u8>> {
        let message: SyncMessage = serde_json::from_slice(&secret.open(PURPOSE, sealed)?).ok()?;
        let has = message.has.clone();
        self.unpack(message).await;
        let message = match has {
            Some(has) => SyncMessage {
                records: self.later_than(&has),
                has: Some(self.has()),
                ..self.failures_message()
            },
            None => SyncMessage::default(),
        };
        secret.seal(PURPOSE, &serde_json::to_vec(&message).ok()?)
    }

    /// Sends a challenge response to all nodes. If the CA contacts one that missed it, the order fails and is retried.
    pub(super) async fn publish(&self, exchange: &Exchange, answer: Answer, alias: Option<String>) {
        self.send_to_all(exchange, &SyncMessage { answers: vec![answer], alias, ..SyncMessage::default() })
            .await;
    }

    /// Passes on an operator's retry, if there was one.
    pub(super) async fn relay_retry(&self, exchange: &Exchange) {
        if std::mem::take(&mut self.0.state.lock().owes_retry) {
            self.send_to_all(exchange, &SyncMessage { retry: true, ..SyncMessage::default() }).await;
        }
    }

    /// Makes all nodes expect a certificate for this name, and one of them order it.
    pub(super) async fn relay_demand(&self, exchange: &Exchange, name: &str) {
        let message = SyncMessage { demanded: vec![name.to_owned()], ..SyncMessage::default() };
        self.send_to_all(exchange, &message).await;
    }

    /// Passes a handshake on to the node that orders.
    pub(super) async fn relay_handshake(&self, exchange: &Exchange, name: &str) {
        let message = SyncMessage { handshake: Some(name.to_owned()), ..SyncMessage::default() };
        self.send_to_all(exchange, &message).await;
    }

    /// Sends a record to all nodes. Returns those that missed it, with reasons; anti-entropy repairs them.
    pub(super) async fn hand_out(&self, exchange: &Exchange, name: &str) -> Vec<String> {
        let Some(record) = self.record(name) else { return Vec::new() };
        let records = [(name.to_owned(), record.to_string())].into();
        let mut missed = self.send_to_all(exchange, &SyncMessage { records, ..SyncMessage::default() }).await;
        missed.extend(exchange.peers.away().into_iter().map(|name| format!("{name}: it is not there")));
        missed
    }

    async fn send_to_all(&self, exchange: &Exchange, message: &SyncMessage) -> Vec<String> {
        let told = stream::iter(exchange.peers.alive()).map(async |(node, name)| {
            let why = exchange.send(node, message).await.err()?;
            tracing::warn!(node = name, why, "a node was not told of a certificate");
            Some(format!("{name}: {why}"))
        });
        told.buffer_unordered(SENDS_MAX).filter_map(ready).collect().await
    }

    /// Exchanges newer records with some peers, in both directions. Returns whether any peer replied.
    pub(super) async fn compare(&self, exchange: &Exchange) -> bool {
        let mut nodes = exchange.peers.alive();
        nodes.get_mut(NEAREST..).unwrap_or_default().shuffle(&mut rand::rng());
        // The more peers there are, the likelier a random one needs a new connection.
        nodes.truncate(NEAREST + (RANDOM_SHARE / nodes.len().max(1)).clamp(1, COMPARED_MAX - NEAREST));
        let compared = stream::iter(nodes).map(async |(node, name)| {
            let mut records = BTreeMap::new();
            for _ in 0..ROUNDS_MAX {
                let message = SyncMessage { has: Some(self.has()), records, ..SyncMessage::default() };
                match exchange.send(node, &message).await {
                    Ok(answer) => {
                        records = answer.has.as_ref().map(|has| self.later_than(has)).unwrap_or_default();
                        if !self.unpack(answer).await && (records.is_empty() || records == message.records) {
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
        let mut state = self.0.state.lock();
        state.stranger = answered.iter().find_map(|one| one.clone().err()?);
        state.awaits_peers &= answered.is_empty();
        answered.contains(&Ok(()))
    }

    /// Returns whether the message held anything new.
    async fn unpack(&self, mut message: SyncMessage) -> bool {
        let mut is_new = false;
        {
            let mut state = self.0.state.lock();
            for (name, until) in message.rests {
                let Some(about) = state.names.get_mut(&name) else { continue };
                let known_ms = about.problem.as_ref().map_or(0, |known| known.at_ms);
                match message.problems.remove(&name) {
                    Some(problem) if problem.at_ms <= known_ms => {}
                    Some(problem) => {
                        about.rests_until = until;
                        about.problem = Some(problem);
                    }
                    None => about.rests_until = about.rests_until.max(until),
                }
            }
        }
        if message.retry {
            self.retry_here();
        }
        for name in message.demanded {
            self.want(name);
        }
        if let Some(name) = &message.handshake {
            self.note_handshake(name);
        }
        for answer in message.answers {
            self.keep_answer(answer, message.alias.clone());
        }
        for (name, text) in message.records {
            match Record::parse(&text) {
                Some(record) if records::is_name(&name) => is_new |= self.take_in(&name, record).await,
                _ => tracing::warn!(name, "a node gave a record that is none"),
            }
        }
        is_new
    }

    fn failures_message(&self) -> SyncMessage {
        let state = self.0.state.lock();
        let now = self.0.clock.wall_ms();
        let mut message = SyncMessage::default();
        for (name, about) in state.names.iter().filter(|(_, about)| about.rests_until > now) {
            message.rests.insert(name.clone(), about.rests_until);
            message.problems.extend(about.problem.clone().map(|problem| (name.clone(), problem)));
        }
        message
    }

    fn has(&self) -> BTreeMap<String, UnixMs> {
        let state = self.0.state.lock();
        state.records.iter().map(|(name, kept)| (name.clone(), kept.record.at_ms)).collect()
    }

    fn later_than(&self, has: &BTreeMap<String, UnixMs>) -> BTreeMap<String, String> {
        let state = self.0.state.lock();
        let now = self.0.clock.wall_ms();
        let is_later = |(name, kept): &(&String, &StoredRecord)| {
            has.get(*name).is_none_or(|at_ms| *at_ms < kept.record.at_ms) && !kept.is_forgotten(now)
        };
        let mut later = BTreeMap::new();
        let mut bytes = 0;
        for (name, kept) in state.records.iter().filter(is_later) {
            let text = kept.record.to_string();
            bytes += text.len();
            if bytes > RECORDS_BYTES_MAX && !later.is_empty() {
                break;
            }
            later.insert(name.clone(), text);
        }
        later
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_with_and_without_dns_members_are_read() {
        let read = |text| serde_json::from_str::<SyncMessage>(text).unwrap();
        let released = read(r#"{"problems":{"a.test":{"at_ms":1,"why":"no"}}}"#);
        assert!(released.alias.is_none() && released.problems["a.test"].wait.is_none());
        let current = read(
            r#"{"alias":"b.test","problems":{"a.test":{"at_ms":1,"why":"no","wait":{"reason":"r","records":["x"]}}}}"#,
        );
        assert_eq!(current.alias.as_deref(), Some("b.test"));
        assert_eq!(current.problems["a.test"].wait.as_ref().unwrap().records, ["x"]);
    }
}
