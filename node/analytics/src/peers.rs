//! Calls to the other nodes of the mesh.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use starling_link::{AskErrorKind, Link, Peer};
use starling_proto::{
    NodeId,
    members::{Member, View},
    wire::{Call, Refusal, Reply},
};

use super::{Error, database::Source};

/// Nodes that one query asks at a time.
const CONCURRENCY: usize = 64;

pub const EARLIER_RELEASE: &str = "it runs an earlier release";

/// This node and the others.
pub struct Peers {
    pub(super) me: NodeId,
    pub(super) source: Source,
    view: Arc<dyn Fn() -> Arc<View> + Send + Sync>,
    link: Option<Link>,
}

impl Peers {
    /// A standalone node has no link.
    pub fn new(view: Arc<dyn Fn() -> Arc<View> + Send + Sync>, link: Option<Link>) -> Self {
        let now = view();
        let source = now.members.get(&now.me).map(Source::from).unwrap_or_default();
        Self { me: now.me, source, view, link }
    }

    pub fn link(&self) -> Option<&Link> {
        self.link.as_ref()
    }

    /// Asks another node. A refusal is an error.
    pub async fn call(&self, node: NodeId, call: Call, timeout: Duration) -> Result<Reply, Error> {
        let way = self.link.as_ref().zip(Peer::of(&self.view(), node));
        let (link, peer) = way.ok_or_else(|| Error::Unavailable("it is not in the mesh".to_owned()))?;
        let failure = match link.call(peer, call, timeout).await {
            Ok(Reply::Refused(refusal)) => AskErrorKind::Refused(refusal),
            Ok(reply) => return Ok(reply),
            Err(error) => error.kind,
        };
        Err(Error::Unavailable(match failure {
            AskErrorKind::Refused(Refusal::Failed(why)) => why,
            AskErrorKind::Refused(Refusal::NotServed) => EARLIER_RELEASE.to_owned(),
            other => other.to_string(),
        }))
    }

    /// Runs `ask` for each node, for a bounded number at a time. The results come in any order.
    pub async fn each<F: Future>(nodes: Vec<NodeId>, ask: impl FnMut(NodeId) -> F) -> Vec<F::Output> {
        stream::iter(nodes).map(ask).buffer_unordered(CONCURRENCY).collect().await
    }

    pub(super) fn view(&self) -> Arc<View> {
        (self.view)()
    }

    pub(super) fn is_in_mesh(&self) -> bool {
        self.link.is_some()
    }
}

impl From<&Member> for Source {
    fn from(member: &Member) -> Self {
        let claim = &member.profile.ticket.claim;
        Self { name: claim.name.clone(), region: claim.region.clone(), pop: claim.pop.clone() }
    }
}
