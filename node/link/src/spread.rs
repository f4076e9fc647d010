//! Puts one question to many nodes, through one delegate of each large PoP.
//!
//! The asker thus needs a connection for each PoP, and not for each node. If a delegate fails, its nodes are asked directly, so
//! a question must be safe to repeat.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use starling_proto::{
    NodeId,
    members::View,
    wire::{self, Call, Refusal, Reply, SPREAD_MAX},
};

use super::{
    Caller, Peer,
    rpc::{self, CONCURRENCY, CallError, Rpc, ask_each},
};

/// So few nodes of a PoP are asked directly.
const DIRECT_MAX: usize = 2;
/// The time for the way to a delegate and back.
const WAY: Duration = Duration::from_secs(1);
/// The longest that a delegate waits.
const TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// Nodes that are asked together.
struct Group {
    /// It passes the question on. Without one, the nodes are asked directly.
    delegate: Option<NodeId>,
    nodes: Vec<NodeId>,
}

/// The replies of these nodes, in any order.
pub(crate) fn ask<'a, R: Rpc + Clone + 'a>(
    link: Option<&'a dyn Caller>,
    view: &'a View,
    nodes: Vec<NodeId>,
    request: &'a R,
    timeout: Duration,
) -> impl Stream<Item = (NodeId, Result<R::Reply, CallError>)> + 'a {
    let directly = move |node| async move {
        match link.zip(Peer::of(view, node)) {
            Some((link, peer)) => (node, rpc::call(link, peer, request.clone(), timeout).await),
            None => (node, Err(CallError::NotInMesh)),
        }
    };
    let of_group = move |Group { delegate, nodes }| async move {
        if let Some((link, delegate)) = link.zip(delegate.and_then(|delegate| Peer::of(view, delegate)))
            && let Some(replies) = through(link, delegate, &nodes, request.clone(), timeout).await
        {
            return replies;
        }
        ask_each(nodes, directly).await
    };
    stream::iter(groups(view, nodes)).map(of_group).buffer_unordered(CONCURRENCY).flat_map(stream::iter)
}

fn groups(view: &View, nodes: Vec<NodeId>) -> Vec<Group> {
    let alone = |node| Group { delegate: None, nodes: vec![node] };
    let (mut groups, mut by_pop) = (Vec::new(), BTreeMap::new());
    let own = view.members.pop_of(&view.me).map(|pop| &pop.name);
    for node in nodes {
        let pop = view.members.pop_of(&node).filter(|pop| Some(&pop.name) != own);
        let delegate = pop.and_then(|pop| view.members.delegates(pop).next()).map(|(id, _)| *id);
        match delegate.filter(|delegate| *delegate != node) {
            Some(delegate) => by_pop.entry(delegate).or_insert_with(Vec::new).push(node),
            None => groups.push(alone(node)),
        }
    }
    for (delegate, nodes) in by_pop {
        if nodes.len() <= DIRECT_MAX {
            groups.extend(nodes.into_iter().map(alone));
        } else {
            groups.extend(
                nodes
                    .chunks(SPREAD_MAX)
                    .map(|nodes| Group { delegate: Some(delegate), nodes: nodes.to_vec() }),
            );
        }
    }
    groups
}

async fn through<R: Rpc>(
    link: &dyn Caller,
    delegate: Peer,
    nodes: &[NodeId],
    request: R,
    timeout: Duration,
) -> Option<Vec<(NodeId, Result<R::Reply, CallError>)>> {
    let (call, timeout_ms) =
        (wire::encode(&request.into_call()).ok()?.into(), timeout.as_millis().try_into().ok()?);
    let spread = Call::Spread { nodes: nodes.to_vec(), timeout_ms, call };
    let Reply::Spread(replies) = link.call(delegate, spread, timeout + WAY).await.ok()? else { return None };
    let mut replies = BTreeMap::from_iter(replies);
    let read = |reply: Result<Bytes, String>| {
        let reply = wire::decode(&reply.map_err(CallError::Failed)?);
        rpc::read::<R>(Ok(reply.map_err(|error| CallError::Unreadable(error.to_string()))?))
    };
    nodes.iter().map(|node| Some((*node, read(replies.remove(node)?)))).collect()
}

/// Answers [`Call::Spread`]. It passes on only operators' questions, and only inside this node's PoP.
pub async fn answer(
    link: &dyn Caller,
    view: &View,
    nodes: Vec<NodeId>,
    timeout_ms: u32,
    call: &[u8],
) -> Reply {
    let Ok(call @ (Call::Admin(_) | Call::Analytics(_) | Call::Telemetry(_))) = &wire::decode(call) else {
        return Reply::Refused(Refusal::NotServed);
    };
    let timeout = Duration::from_millis(timeout_ms.into()).min(TIMEOUT_MAX);
    let own = view.members.pop_of(&view.me);
    let of_node = |node| async move {
        let is_near = node != view.me && own.is_some_and(|pop| pop.all.contains(&node));
        let peer =
            Peer::of(view, node).filter(|_| is_near).ok_or("the delegate of its PoP does not know it")?;
        let reply = match link.call(peer, call.clone(), timeout).await.map_err(|error| error.kind) {
            Ok(reply) => reply,
            Err(super::AskErrorKind::Refused(refusal)) => Reply::Refused(refusal),
            Err(kind) => return Err(kind.to_string()),
        };
        wire::encode(&reply).map(Bytes::from).map_err(|error| error.to_string())
    };
    Reply::Spread(ask_each(nodes, |node| async move { (node, of_node(node).await) }).await)
}
