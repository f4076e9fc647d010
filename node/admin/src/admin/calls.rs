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
use starling_link::rpc::{CallError, Rpc};
use starling_proto::{
    NodeId,
    members::{Member, Status, View},
    roster::Lagging,
    text::span,
    ticket::Claim,
    wire::{Call, Reply},
};

use super::{AdminState, Answer};

/// A node reads its cache within five seconds.
const CACHE_TIMEOUT: Duration = Duration::from_secs(7);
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
    ) -> BTreeMap<NodeId, Result<C::Reply, CallError>> {
        let mut replies = BTreeMap::new();
        self.for_each_reply(nodes, call, limit, |node, reply| drop(replies.insert(node, reply))).await;
        replies
    }

    /// Asks all live nodes. The other members count as missing.
    pub(super) async fn ask_all<C: NodeCall>(&self, call: C) -> Replies<C::Reply> {
        let view = (self.view)();
        let ids = view.expected().map(|(id, _)| *id).collect();
        self.ask_members(&view, ids, call, |status| status == Status::Alive).await
    }

    /// Asks the nodes after a change. As for a purge, suspect nodes count, and absent and lagging ones catch up later.
    pub(super) async fn ask_present<C: NodeCall>(&self, call: C) -> Replies<C::Reply> {
        let view = (self.view)();
        let lagging = Lagging::of(&self.records.catalog());
        let present = view
            .expected()
            .filter(|(id, member)| (member.status.is_in_ring() && !lagging.contains(id)) || **id == view.me);
        self.ask_members(&view, present.map(|(id, _)| *id).collect(), call, |_| true).await
    }

    async fn ask_members<C: NodeCall>(
        &self,
        view: &View,
        ids: Vec<NodeId>,
        call: C,
        is_asked: fn(Status) -> bool,
    ) -> Replies<C::Reply> {
        let asked = ids.iter().copied().filter(|id| *id == view.me || is_asked(view.members[id].status));
        let mut replies = self.relay_to_all(asked.collect(), call, CACHE_TIMEOUT).await;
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

fn read<C: NodeCall>(json: Result<Bytes, CallError>) -> Result<C::Reply, CallError> {
    match json {
        Ok(json) => serde_json::from_slice(&json).map_err(|error| CallError::Unreadable(error.to_string())),
        Err(CallError::Failed(why)) if why == UNKNOWN_REQUEST => Err(CallError::EarlierRelease),
        Err(error) => Err(error),
    }
}
