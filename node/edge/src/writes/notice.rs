//! The message that carries written URLs to the other nodes.
//!
//! The writer's node sends it to the nodes of its PoP, and to one node of each other PoP, which passes it on. The reply has
//! one byte for each URL: 1 if that node, or one that it has notified, may have stored the URL.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, future::join_all, stream};
use serde::{Deserialize, Serialize};
use starling_link::Peer;
use starling_proto::{
    NodeId,
    codec::{Codec, Trailing},
    members::{Status, View},
    purge::Versions,
    ring::Hop,
    wire::{Answer, Fetch, HttpRequest, Refusal},
};
use tokio::time::timeout;

use super::WrittenUrl;
use crate::{Shared, mesh::Mesh, peer::PeerReply};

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

impl Notice {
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

impl Shared {
    /// Notifies all other nodes. If it has to wait for distant ones, it calls `on_near_replies` before it does.
    pub(super) async fn notify_mesh(
        &self,
        mesh: &Mesh,
        notice: &Notice,
        on_near_replies: impl FnOnce(),
    ) -> Stored {
        let view = mesh.view();
        let (near, far): (Vec<_>, Vec<_>) = routes(&view)?.into_iter().partition(|route| route.is_near);
        let of_near = async {
            let stored = self.notify(mesh, &view, &near, notice).await;
            if !far.is_empty() {
                on_near_replies();
            }
            stored
        };
        let (mut stored, of_far) = tokio::join!(of_near, self.notify(mesh, &view, &far, notice));
        merge(&mut stored, Some(of_far));
        // A node that has just started may not know all members.
        self.trust.is_caught_up().then_some(stored)
    }

    async fn notify(&self, mesh: &Mesh, view: &View, routes: &[Route], notice: &Notice) -> Vec<bool> {
        let mut stored = vec![false; notice.urls.len()];
        if routes.is_empty() {
            return stored;
        }
        let direct = Notice { is_for_pop: false, ..notice.clone() }.to_fetch();
        let relayed = Notice { is_for_pop: true, ..notice.clone() }.to_fetch();
        let mut replies = Vec::new();
        for route in routes {
            let fetch = if route.is_relayed { &relayed } else { &direct };
            replies.push(self.notify_by(mesh, view, route, fetch.as_ref()));
        }
        for reply in join_all(replies).await {
            merge(&mut stored, reply.filter(|reply| reply.len() == notice.urls.len()));
        }
        stored
    }

    async fn notify_by(&self, mesh: &Mesh, view: &View, route: &Route, fetch: Option<&Fetch>) -> Stored {
        let limit = if route.is_relayed { RELAY_TIMEOUT } else { REPLY_TIMEOUT };
        for node in &route.candidates {
            let asked = mesh.peers.ask(Peer::of(view, *node)?, fetch?.clone());
            let reply = async {
                let mut answer = asked.await.ok()?.await.ok()?;
                // Reading up to the end keeps the connection.
                answer.body.next().await;
                answer.head.headers.pop()
            };
            if let Ok(Some((_, flags))) = timeout(limit, reply).await {
                self.writes.counters.answered.increment();
                return Some(flags.iter().map(|flag| *flag != 0).collect());
            }
            self.writes.counters.unanswered.increment();
        }
        None
    }
}

/// Answers a peer's notice. A node that drains does so too, since it still serves clients.
pub async fn answer(shared: &Arc<Shared>, fetch: &Fetch) -> Result<PeerReply, Refusal> {
    let (_, encoded) = fetch.request.headers.last().ok_or(Refusal::NotServed)?;
    let notice: Notice = CODEC.decode(encoded).map_err(|_| Refusal::NotServed)?;

    let (sender, reply) = tokio::sync::oneshot::channel();
    let node = Arc::clone(shared);
    // The notice holds even if its sender gives up.
    shared.spawn(async move {
        let pass_on = async {
            let mesh = node.mesh.as_ref()?;
            let view = mesh.view();
            let mut routes = if notice.is_for_pop { routes(&view)? } else { Vec::new() };
            routes.retain(|route| !route.is_relayed);
            let knows_its_pop = !notice.is_for_pop || node.trust.is_caught_up();
            let stored = node.notify(mesh, &view, &routes, &notice).await;
            knows_its_pop.then_some(stored)
        };
        let (mut stored, in_pop) = tokio::join!(node.note_writes(&notice.urls, &notice.stamp), pass_on);
        merge(&mut stored, in_pop);
        // A fetch in the millisecond of a write counts as preceding it, so the writer's next request must come later.
        tokio::time::sleep(Duration::from_millis(1)).await;
        let _ = sender.send(stored);
    });

    let flags: Bytes = reply.await.map_err(|_| Refusal::Draining)?.into_iter().map(u8::from).collect();
    let head = Answer {
        status: 200,
        headers: vec![(String::new(), flags)],
        stored: None,
        range: (0, 0),
        cache_status: String::new(),
        source: String::new(),
    };
    Ok(PeerReply { head, body: stream::empty().boxed() })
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
