//! The handlers for `/v1/peers` and `/v1/ring`.

use std::{collections::BTreeMap, net::SocketAddr};

use axum::Json;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_proto::{
    Key, NodeId,
    members::{Addresses, Health, Load, Member, Status, View},
    ticket::Claim,
};

use super::{
    Answer, Api, ApiError, Params, PathStatus,
    pages::{NodesQuery, Page},
    target_url,
};

/// The number of nodes that are listed for a key, including its owner.
const REPLICAS: usize = 3;

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Peers")]
pub struct PeersReport {
    /// The name of the node that was asked.
    pub node: String,
    pub id: String,
    /// All known nodes, including this one. Its own PoP and region come first.
    pub peers: Vec<PeerStatus>,
    /// The ids of the pure caches. All other nodes are durable.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub caches: Vec<String>,
    /// The paths to the live peers with which the node has been in contact lately. Those that fall back come first, and
    /// then the busiest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<PathStatus>,
    /// The `after` of the next page. It is absent on the last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A node as another sees it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Peer")]
pub struct PeerStatus {
    pub node: String,
    pub id: String,
    pub region: String,
    pub pop: String,
    pub status: PeerState,
    /// Whether requests go elsewhere now.
    pub passed_over: bool,
    /// Whether it is the node that was asked.
    #[serde(rename = "self")]
    pub is_self: bool,
    /// The address for other nodes. A standalone node has none.
    pub address: Option<SocketAddr>,
    /// The address for nodes of other PoPs.
    pub link_quic: Option<SocketAddr>,
    /// The time since the last direct or relayed message from the node, or since this node began to miss it.
    pub heard_ms_ago: u64,
    /// The latest round-trip time over the link.
    pub rtt_us: Option<u32>,
    /// The node's relative share of its ring.
    pub weight: u16,
    /// Whether it is in the ring of the PoP of the node that was asked.
    pub in_ring: bool,
    /// The load is known only inside a PoP.
    pub load: Option<Load>,
    /// The node's own health report, which is known only inside a PoP.
    pub health: Option<Health>,
    /// The applied position in each region's log, as `epoch/index`.
    pub versions: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum PeerState {
    /// The node was heard from recently.
    Alive,
    /// The node is silent or unreachable. Requests skip it, but it stays in the ring.
    Suspect,
    /// The node is out of the ring.
    Dead,
    /// The node left gracefully.
    Left,
}

impl PeerState {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Dead => "dead",
            Self::Left => "left",
        }
    }
}

impl From<Status> for PeerState {
    fn from(status: Status) -> Self {
        match status {
            Status::Alive => Self::Alive,
            Status::Suspect => Self::Suspect,
            Status::Dead => Self::Dead,
            Status::Left => Self::Left,
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Ring")]
pub struct RingReport {
    /// The name of the node that was asked.
    pub node: String,
    pub pop: String,
    pub nodes: Vec<RingNode>,
    /// Whether the ring changed recently, so that new owners still fill from the previous ones.
    pub previous: bool,
    /// The key that was asked about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The node that owns it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The owner and its replicas, in order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<Vec<String>>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RingNode {
    pub node: String,
    pub id: String,
    pub weight: u16,
    /// The share of all keys that it owns, in thousandths.
    pub share_permille: u16,
}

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
