//! Calls from this node's API to those of other nodes.
//!
//! The node that is asked checks the token, and relays the request over the link, whose peers hold tickets. The messages
//! are JSON, so that neighbouring releases can add fields.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use futures_util::FutureExt;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use starling_analytics::Missing;
use starling_base::access_log::timestamp;
use starling_link::{
    AskErrorKind,
    rpc::{CallError, Rpc},
};
use starling_proto::{
    NodeId,
    members::{Member, Status, View},
    roster::Lagging,
    text::span,
    ticket::Claim,
    wire::{Call, Reply},
};
use tokio::time::{Instant, sleep};

use super::{AdminState, Answer};

/// A node reads its cache within five seconds.
const CACHE_TIMEOUT: Duration = Duration::from_secs(7);
const PAUSE_BEFORE_ASKING_AGAIN: Duration = Duration::from_millis(100);
/// Refusals travel between nodes as text, so these words are a part of the protocol.
pub(super) const UNKNOWN_REQUEST: &str = "it does not know this request";

/// A request that any node can answer. It needs a row in [`answers`](super::answers).
pub(super) trait NodeCall: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The names around its arguments in a message: `{"a": {"b": ARGUMENTS}}`, or `{"a": "b"}` if it has no arguments.
    const PATH: &[&str];
    type Reply: Serialize + DeserializeOwned + Send;

    /// Answers it at this node.
    fn run(self, state: &AdminState) -> impl Future<Output = Answer<Self::Reply>> + Send;

    /// It writes text at once, since every purge sends its audit entry this way. No name needs escaping.
    fn encode(&self) -> String {
        let arguments = serde_json::to_string(self).expect("the arguments of a call are JSON");
        Self::PATH.iter().rev().fold(arguments, |inner, name| match inner.as_str() {
            "{}" => format!(r#""{name}""#),
            _ => format!(r#"{{"{name}":{inner}}}"#),
        })
    }

    fn decode(message: &Value) -> Option<Self> {
        let no_arguments = json!({});
        let mut inner = message;
        for name in Self::PATH {
            inner = if inner == name { &no_arguments } else { inner.get(name)? };
        }
        Self::deserialize(inner).ok()
    }
}

/// Asks what a node has made of a change, such as rules to compile. A busy node may need longer for that than one call lasts.
pub(super) trait ChangeCall: NodeCall {
    /// How long such nodes are asked again. The commands and the dashboard wait longer.
    const PATIENCE: Duration = Duration::from_secs(60);

    /// Whether the reply says that the node still works on the change.
    fn is_unfinished(_: &Self::Reply) -> bool {
        false
    }
}

#[derive(Clone)]
struct Message(String);

impl Rpc for Message {
    type Reply = Bytes;

    fn into_call(self) -> Call {
        Call::Admin(self.0.into())
    }

    fn read(reply: Reply) -> Result<Bytes, CallError> {
        if let Reply::Admin(json) = reply { Ok(json) } else { Err(CallError::OtherReply) }
    }
}

/// The replies of several nodes, this node's first, and the nodes that gave none.
type Replies<T> = (Vec<(Claim, T)>, Vec<Missing>);
type Outcomes<T> = BTreeMap<NodeId, Result<T, CallError>>;

impl AdminState {
    /// Calls one node, which may be this one.
    pub(super) async fn relay<C: NodeCall>(
        &self,
        node: NodeId,
        call: C,
        limit: Duration,
    ) -> Result<C::Reply, CallError> {
        if node == (self.view)().me {
            return call.run(self).boxed().await.map_err(|error| CallError::Failed(error.message));
        }
        read::<C>(self.nodes.call(node, Message(call.encode()), limit).boxed().await)
    }

    /// Puts a question to these nodes, through the delegates of large PoPs, and passes each reply on as it arrives. A node may
    /// get the question twice.
    pub(super) async fn for_each_reply<C: NodeCall>(
        &self,
        mut nodes: Vec<NodeId>,
        call: C,
        limit: Duration,
        each: impl FnMut(NodeId, Result<C::Reply, CallError>) + Send,
    ) {
        let (me, message, each) = ((self.view)().me, Message(call.encode()), parking_lot::Mutex::new(each));
        let is_asked_too = nodes.extract_if(.., |node| *node == me).count() > 0;
        let here = async {
            if is_asked_too {
                let reply = self.relay(me, call, limit).await;
                each.lock()(me, reply);
            }
        };
        let elsewhere =
            self.nodes.for_each_reply(nodes, message, limit, |node, json| each.lock()(node, read::<C>(json)));
        tokio::join!(here, elsewhere.boxed());
    }

    /// The same, with all replies at the end.
    pub(super) async fn relay_to_all<C: NodeCall>(
        &self,
        nodes: Vec<NodeId>,
        call: C,
        limit: Duration,
    ) -> Outcomes<C::Reply> {
        let mut replies = BTreeMap::new();
        self.for_each_reply(nodes, call, limit, |node, reply| drop(replies.insert(node, reply))).await;
        replies
    }

    /// Asks all live nodes. The other members count as missing.
    pub(super) async fn ask_all<C: NodeCall>(&self, call: C) -> Replies<C::Reply> {
        let view = (self.view)();
        let ids = Vec::from_iter(view.expected().map(|(id, _)| *id));
        let asked = ids.iter().filter(|id| **id == view.me || view.members[id].status == Status::Alive);
        let replies = self.relay_to_all(asked.copied().collect(), call, CACHE_TIMEOUT).await;
        self.by_name(&view, &ids, replies)
    }

    /// Asks the nodes after a change, and waits for those that still work on it.
    pub(super) async fn ask_present<C: ChangeCall>(&self, call: C) -> Replies<C::Reply> {
        let view = (self.view)();
        let ids = self.present(&view);
        let ask = |nodes| self.relay_to_all(nodes, call.clone(), CACHE_TIMEOUT);
        let replies = until_done::<C, _>(ids.clone(), ask, || self.present(&(self.view)())).await;
        self.by_name(&view, &ids, replies)
    }

    /// As for a purge, suspect nodes count, and absent and lagging ones catch up later.
    fn present(&self, view: &View) -> Vec<NodeId> {
        let lagging = Lagging::of(&self.records.catalog());
        let present = view
            .expected()
            .filter(|(id, member)| (member.status.is_in_ring() && !lagging.contains(id)) || **id == view.me);
        present.map(|(id, _)| *id).collect()
    }

    fn by_name<T>(&self, view: &View, ids: &[NodeId], mut replies: Outcomes<T>) -> Replies<T> {
        let mut all = Vec::from_iter(ids.iter().map(|id| {
            let member = &view.members[id];
            (
                *id != view.me,
                member.profile.ticket.claim.clone(),
                self.reply_or_reason(replies.remove(id), id, member),
            )
        }));
        all.sort_by(|one, other| (one.0, &one.1.name).cmp(&(other.0, &other.1.name)));

        let mut replies = Vec::new();
        let mut missing = Vec::new();
        for (_, claim, reply) in all {
            match reply {
                Ok(reply) => replies.push((claim, reply)),
                Err(reason) => missing.push(Missing { node: claim.name, reason }),
            }
        }
        (replies, missing)
    }

    /// The reply of a node, or why there is none. `None` means that it was not asked.
    pub(super) fn reply_or_reason<T>(
        &self,
        reply: Option<Result<T, CallError>>,
        id: &NodeId,
        member: &Member,
    ) -> Result<T, String> {
        reply.ok_or_else(|| self.absence(id, member))?.map_err(|why| why.to_string())
    }

    /// Why a node that is not alive is not asked.
    pub(super) fn absence(&self, id: &NodeId, member: &Member) -> String {
        let silent_ms = self.silent_ms(id, member);
        let since = timestamp(self.clock.wall_ms().saturating_sub(silent_ms));
        let state = if member.status == Status::Left { "it has stopped, and is" } else { "it has been" };
        format!("{state} silent since {} UTC ({} ago)", since[..16].replace('T', " "), span(silent_ms))
    }
}

/// Asks the nodes, and then again those that have not finished or answered in time, while they are `present`.
async fn until_done<C: ChangeCall, F: Future<Output = Outcomes<C::Reply>>>(
    mut nodes: Vec<NodeId>,
    ask: impl Fn(Vec<NodeId>) -> F,
    present: impl Fn() -> Vec<NodeId>,
) -> Outcomes<C::Reply> {
    let (deadline, mut outcomes) = (Instant::now() + C::PATIENCE, Outcomes::new());
    loop {
        outcomes.extend(ask(nodes).await);
        nodes = present();
        nodes.retain(|node| match outcomes.get(node) {
            Some(Ok(reply)) => C::is_unfinished(reply),
            Some(Err(error)) => *error == CallError::Link(AskErrorKind::Silent),
            None => false,
        });
        if nodes.is_empty() || Instant::now() >= deadline {
            return outcomes;
        }
        sleep(PAUSE_BEFORE_ASKING_AGAIN).await;
    }
}

fn read<C: NodeCall>(json: Result<Bytes, CallError>) -> Result<C::Reply, CallError> {
    match json {
        Ok(json) => serde_json::from_slice(&json).map_err(|error| CallError::Unreadable(error.to_string())),
        Err(CallError::Failed(why)) if why == UNKNOWN_REQUEST => Err(CallError::EarlierRelease),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::waf::SettleWaf;

    const SILENT: CallError = CallError::Link(AskErrorKind::Silent);

    #[tokio::test(start_paused = true)]
    async fn a_change_waits_for_a_busy_node_while_it_is_present_and_asks_no_other_again() {
        let all @ [quick, busy, dying, refusing, stuck] =
            [1, 2, 3, 4, 5].map(|n| NodeId::from_bytes([n; 32]));
        let asked = &parking_lot::Mutex::new(BTreeMap::<NodeId, u32>::new());
        let times = |node| asked.lock()[&node];
        let answer = |node| {
            *asked.lock().entry(node).or_default() += 1;
            match node {
                _ if node == quick || (node == busy && times(node) == 3) => Ok(Vec::new()),
                _ if node == refusing => Err(CallError::EarlierRelease),
                _ => Err(SILENT),
            }
        };
        let ask = async |nodes: Vec<NodeId>| {
            sleep(CACHE_TIMEOUT).await;
            Outcomes::from_iter(nodes.into_iter().map(|node| (node, answer(node))))
        };
        let present = || all.into_iter().filter(|node| *node != dying || times(dying) < 2).collect();

        let outcomes = until_done::<SettleWaf, _>(all.to_vec(), ask, present).await;
        let expected =
            [Ok(Vec::new()), Ok(Vec::new()), Err(SILENT), Err(CallError::EarlierRelease), Err(SILENT)];
        assert_eq!(outcomes, all.into_iter().zip(expected).collect());
        assert_eq!([quick, busy, dying, refusing, stuck].map(times), [1, 3, 2, 1, 9]);
    }
}
