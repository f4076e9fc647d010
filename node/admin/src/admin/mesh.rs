//! The handlers for `/v1/peers` and `/v1/ring`.

use std::net::SocketAddr;

use axum::Json;
use schemars::JsonSchema;
use serde::Deserialize;
use starling_api::mesh::{PeerStatus, PeersReport, RingNode, RingReport};
use starling_inputs::urls::target_url;
use starling_proto::{
    Key, NodeId,
    members::{Addresses, Member, View},
    ticket::Claim,
};

use super::{
    Answer, Api, ApiError, Params,
    pages::{NodesQuery, Page},
};

/// The number of nodes that are listed for a key, including its owner.
const REPLICAS: usize = 3;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RingQuery {
    /// The cache key of an object. It excludes `url`.
    #[schemars(pattern("^[0-9a-fA-F]{32}$"))]
    key: Option<String>,
    /// The URL of an object, as a plain GET names it.
    url: Option<String>,
}

pub(super) async fn ring(api: Api, Params(query): Params<RingQuery>) -> Answer<Json<RingReport>> {
    let key = match (query.key, query.url) {
        (None, None) => None,
        (Some(key), None) => Some(parse_key(&key).ok_or_else(|| {
            ApiError::field("key", format!("found {key:?}, but a key is 32 hexadecimal digits"))
        })?),
        (None, Some(url)) => {
            let target = target_url(&url).map_err(|why| ApiError::field("url", why))?;
            let key = (api.state.key_of)(&target);
            Some(key.ok_or_else(|| {
                ApiError::field("url", format!("no service has the host of {:?}", target.authority))
            })?)
        }
        (Some(_), Some(_)) => return Err(ApiError::field("url", "give `key` or `url`, not both")),
    };
    Ok(Json(ring_report(&(api.state.view)(), key)))
}

pub(super) async fn peers(api: Api, Params(query): Params<NodesQuery>) -> Answer<Json<PeersReport>> {
    let view = &*(api.state.view)();
    let mine = claim_of(view, &view.me);
    let is_mine = |claim: &Claim| mine.is_some_and(|mine| mine.shares_pop(claim));
    let status = |(id, member): (&NodeId, &Member)| {
        let claim = &member.profile.ticket.claim;
        let Addresses { mesh, link_quic } = member.profile.addresses;
        PeerStatus {
            node: claim.name.clone(),
            id: id.to_string(),
            region: claim.region.clone(),
            pop: claim.pop.clone(),
            status: member.status.into(),
            passed_over: member.passed_over,
            is_self: *id == view.me,
            address: reached(mesh),
            link_quic: reached(link_quic),
            heard_ms_ago: if *id == view.me { 0 } else { api.state.silent_ms(id, member) },
            rtt_us: member.rtt_us,
            weight: member.profile.weight,
            in_ring: view.ring.contains(*id),
            load: is_mine(claim).then_some(member.load),
            health: is_mine(claim).then_some(member.health),
            versions: member
                .versions
                .iter()
                .map(|(region, at)| (region.to_string(), at.to_string()))
                .collect(),
        }
    };
    let distance = |region: &str, pop: &str| match mine {
        Some(mine) if mine.region == region => u8::from(mine.pop != pop),
        _ => 2,
    };
    let Page { nodes, next } = query.page(view, |_, _| true, distance)?;
    let caches =
        nodes.iter().filter(|(_, member)| !member.is_durable()).map(|(id, _)| id.to_string()).collect();
    let (peers, paths) = (nodes.into_iter().map(status).collect(), api.state.paths());
    Ok(Json(PeersReport {
        node: view.name_of(&view.me),
        id: view.me.to_string(),
        peers,
        caches,
        paths,
        next,
    }))
}

/// The ring, with the owner and the replicas of `key`.
fn ring_report(view: &View, key: Option<Key>) -> RingReport {
    let node = |(id, weight): &(NodeId, u16)| RingNode {
        node: view.name_of(id),
        id: id.to_string(),
        weight: *weight,
        share_permille: view.ring.share_permille(*id),
    };
    let mut nodes: Vec<RingNode> = view.ring.nodes().iter().map(node).collect();
    nodes.sort_by(|a, b| (&a.node, &a.id).cmp(&(&b.node, &b.id)));
    let replicas: Option<Vec<String>> =
        key.map(|key| view.ring.replicas(&key, REPLICAS).iter().map(|id| view.name_of(id)).collect());
    RingReport {
        node: view.name_of(&view.me),
        pop: claim_of(view, &view.me).map(|claim| claim.pop.clone()).unwrap_or_default(),
        nodes,
        previous: view.previous.is_some(),
        key: key.map(|key| key.to_string()),
        owner: replicas.as_ref().and_then(|replicas| replicas.first().cloned()),
        replicas,
    }
}

/// Parses 32 hexadecimal digits.
fn parse_key(text: &str) -> Option<Key> {
    if text.len() != 32 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    u128::from_str_radix(text, 16).ok().map(|number| Key::from_bytes(number.to_be_bytes()))
}

fn claim_of<'a>(view: &'a View, id: &NodeId) -> Option<&'a Claim> {
    view.members.get(id).map(|member| &member.profile.ticket.claim)
}

/// A standalone node has the port 0.
fn reached(address: SocketAddr) -> Option<SocketAddr> {
    (address.port() != 0).then_some(address)
}
