//! The message that carries written URLs to the other nodes.
//!
//! The writer's node sends it to the nodes of its PoP, and to one node of each other PoP, which passes it on. The reply has
//! one byte for each URL: 1 if that node, or one that it has notified, may have stored the URL.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, future::join_all};
use serde::{Deserialize, Serialize};
use starling_base::trust::Trust;
use starling_link::Peer;
use starling_proto::{
    NodeId,
    codec::{Codec, Trailing},
    members::{Status, View},
    purge::Versions,
    ring::Hop,
    wire::{Answer, Fetch, HttpRequest},
};
use tokio::time::timeout;

use super::marks::WrittenUrl;
use crate::{mesh::Mesh, metrics::WriteCounters};

/// The method of a fetch whose last field is a [`Notice`]. Earlier releases refuse it.
pub const METHOD: &str = "WRITTEN";
const CODEC: Codec<{ 4 << 20 }> = Codec { version: 1, bytes_max: 192 << 10, trailing: Trailing::Skipped };
/// The link gives up on a silent node earlier. One that is only busy is worth the wait, or all URLs would be logged.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// A node that passes the notice on waits for replies itself.
const RELAY_TIMEOUT: Duration = Duration::from_secs(15);
/// So many nodes of another PoP are tried, one after the other.
const RELAYS_MAX: usize = 2;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Notice {
    /// The purges that the writer's node has applied. None of them covers these writes.
    pub stamp: Versions,
    /// The receiver passes the notice on to its PoP.
    pub is_for_pop: bool,
    pub urls: Vec<WrittenUrl>,
}

/// For each URL of a notice, whether it may be stored. `None` if a node has not replied, which counts as yes for all.
type Stored = Option<Vec<bool>>;

/// One way to notify some nodes.
struct Route {
    /// The nodes to try. There are none if nobody there can be reached.
    candidates: Vec<NodeId>,
    /// They lie in another PoP, and pass the notice on.
    is_relayed: bool,
    /// Writers wait for the reply, since it comes from a healthy node of this region.
    is_near: bool,
}

pub(super) struct Notifier {
    pub mesh: Arc<Mesh>,
    pub trust: Trust,
    pub counters: Arc<WriteCounters>,
}

impl Notice {
    pub fn of(fetch: &Fetch) -> Option<Self> {
        CODEC.decode(&fetch.request.headers.last()?.1).ok()
    }

    fn to_fetch(&self) -> Option<Fetch> {
        let request = HttpRequest {
            method: METHOD.to_owned(),
            is_https: false,
            authority: String::new(),
            path_and_query: String::new(),
            version: 11,
            headers: vec![(String::new(), CODEC.encode(self).ok()?.into())],
            client: ([0; 4], 0).into(),
        };
        Some(Fetch {
            request,
            hop: Hop::Owner,
            stored_only: true,
            until: None,
            versions: Versions::default(),
            deadline_ms: 0,
            trace: 0,
        })
    }
}

/// Adds what other nodes may have stored.
pub(super) fn merge(is_stored: &mut [bool], elsewhere: Stored) {
    match elsewhere {
        Some(elsewhere) => {
            for (here, there) in is_stored.iter_mut().zip(elsewhere) {
                *here |= there;
            }
        }
        None => is_stored.fill(true),
    }
}

/// One route for each other node of this PoP, and one for each other PoP.
fn routes(view: &View) -> Option<Vec<Route>> {
    let own = &view.members.get(&view.me)?.profile.ticket.claim;
    let mut routes = Vec::new();
    let mut pops = BTreeMap::<_, Vec<(Status, NodeId)>>::new();
    for (id, member) in view.expected().filter(|(id, _)| **id != view.me) {
        let claim = &member.profile.ticket.claim;
        if claim.shares_pop(own) {
            let candidates = if member.status.is_in_ring() { vec![*id] } else { Vec::new() };
            routes.push(Route { candidates, is_relayed: false, is_near: member.status != Status::Suspect });
        } else {
            pops.entry((&claim.region, &claim.pop)).or_default().push((member.status, *id));
        }
    }

    for ((region, _), mut nodes) in pops {
        // Each node prefers another relay, and keeps its connection to that one.
        let first = usize::from(view.me.as_bytes()[0]) % nodes.len();
        nodes.rotate_left(first);
        nodes.retain(|(status, _)| status.is_in_ring());
        nodes.sort_by_key(|(status, _)| *status);
        let is_healthy = nodes.iter().all(|(status, _)| *status == Status::Alive);
        routes.push(Route {
            candidates: nodes.iter().take(RELAYS_MAX).map(|(_, id)| *id).collect(),
            is_relayed: true,
            is_near: *region == own.region && is_healthy,
        });
    }
    Some(routes)
}

impl Notifier {
    /// Notifies the rest of this PoP, if the sender of the notice has asked for that.
    pub(super) async fn pass_on(&self, notice: &Notice) -> Stored {
        if !notice.is_for_pop {
            return Some(vec![false; notice.urls.len()]);
        }
        let view = self.mesh.view();
        let mut routes = routes(&view)?;
        routes.retain(|route| !route.is_relayed);
        // A node that has just started may not know all members.
        let knows_its_pop = self.trust.is_caught_up();
        let stored = self.notify(&view, &routes, notice).await;
        knows_its_pop.then_some(stored)
    }

    /// Notifies all other nodes. If it has to wait for distant ones, it calls `on_near_replies` before it does.
    pub(super) async fn notify_mesh(&self, notice: &Notice, on_near_replies: impl FnOnce()) -> Stored {
        let view = self.mesh.view();
        let (near, far): (Vec<_>, Vec<_>) = routes(&view)?.into_iter().partition(|route| route.is_near);
        let of_near = async {
            let stored = self.notify(&view, &near, notice).await;
            if !far.is_empty() {
                on_near_replies();
            }
            stored
        };
        let (mut stored, of_far) = tokio::join!(of_near, self.notify(&view, &far, notice));
        merge(&mut stored, Some(of_far));
        // A node that has just started may not know all members.
        self.trust.is_caught_up().then_some(stored)
    }

    async fn notify(&self, view: &View, routes: &[Route], notice: &Notice) -> Vec<bool> {
        let mut stored = vec![false; notice.urls.len()];
        if routes.is_empty() {
            return stored;
        }
        let direct = Notice { is_for_pop: false, ..notice.clone() }.to_fetch();
        let relayed = Notice { is_for_pop: true, ..notice.clone() }.to_fetch();
        let mut replies = Vec::new();
        for route in routes {
            let fetch = if route.is_relayed { &relayed } else { &direct };
            replies.push(self.notify_by(view, route, fetch.as_ref()));
        }
        for reply in join_all(replies).await {
            merge(&mut stored, reply.filter(|reply| reply.len() == notice.urls.len()));
        }
        stored
    }

    async fn notify_by(&self, view: &View, route: &Route, fetch: Option<&Fetch>) -> Stored {
        let limit = if route.is_relayed { RELAY_TIMEOUT } else { REPLY_TIMEOUT };
        for node in &route.candidates {
            let asked = self.mesh.peers.ask(Peer::of(view, *node)?, fetch?.clone(), None);
            let reply = async {
                let mut answer = asked.await.ok()?.await.ok()?;
                // Reading up to the end keeps the connection.
                answer.body.next().await;
                answer.head.answer.headers.pop()
            };
            if let Ok(Some((_, flags))) = timeout(limit, reply).await {
                self.counters.answered.increment();
                return Some(flags.iter().map(|flag| *flag != 0).collect());
            }
            self.counters.unanswered.increment();
        }
        None
    }
}

/// The reply to a notice, which says for each URL whether it may be stored.
pub(super) fn reply(stored: Vec<bool>) -> Answer {
    Answer {
        status: 200,
        headers: vec![(String::new(), stored.into_iter().map(u8::from).collect())],
        stored: None,
        range: (0, 0),
        cache_status: String::new(),
        source: String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_keeps_its_encoding() {
        let urls = vec![WrittenUrl { service: "s".to_owned(), url: "h/".to_owned() }];
        let notice = Notice { stamp: Versions::default(), is_for_pop: true, urls };
        let written = b"\x01\x00\x01\x01\x01s\x02h/";
        assert_eq!(CODEC.encode(&notice).unwrap(), written);
        assert_eq!(CODEC.decode::<Notice>(&[&written[..], b"later"].concat()).unwrap(), notice);
    }
}
