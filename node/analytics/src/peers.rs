//! This node and the others of its mesh.

use std::sync::Arc;

use starling_link::{Link, rpc::Nodes};
use starling_proto::{
    NodeId,
    members::{Member, View},
};

use super::database::Source;

/// This node and the others.
pub struct Peers {
    pub(super) me: NodeId,
    pub(super) source: Source,
    pub(super) nodes: Nodes,
}

impl Peers {
    /// A standalone node has no link.
    pub fn new(view: Arc<dyn Fn() -> Arc<View> + Send + Sync>, link: Option<Link>) -> Self {
        let now = view();
        let source = now.members.get(&now.me).map(Source::from).unwrap_or_default();
        Self { me: now.me, source, nodes: Nodes { view, link } }
    }

    pub(super) fn view(&self) -> Arc<View> {
        (self.nodes.view)()
    }
}

impl From<&Member> for Source {
    fn from(member: &Member) -> Self {
        let claim = &member.profile.ticket.claim;
        Self { name: claim.name.clone(), region: claim.region.clone(), pop: claim.pop.clone() }
    }
}
