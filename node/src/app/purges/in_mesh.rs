//! How a proposal reaches the own region's group, or a node of another region.

use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use starling_proto::{
    NodeId,
    purge::Region,
    wire::{Call, Committed, NotCommitted, Proposal, Reply},
};

use super::{
    Replication,
    ways::{MARGIN, Proposer},
};
use crate::{
    app::mesh::nearest_of_each,
    link::{AskErrorKind, Peer},
};

impl Proposer for Replication {
    fn name(&self) -> String {
        let view = self.view.borrow();
        view.name_of(&view.me)
    }

    fn local(&self, proposal: Proposal) -> BoxFuture<'_, Result<Committed, NotCommitted>> {
        self.group.propose(proposal).boxed()
    }

    fn others(&self) -> Vec<NodeId> {
        nearest_of_each(&self.view.borrow())
    }

    fn remote(&self, node: NodeId, proposal: Proposal) -> BoxFuture<'_, Result<Committed, NotCommitted>> {
        async move {
            let (peer, name, region) = {
                let view = self.view.borrow();
                let claim = view.members.get(&node).map(|member| &member.profile.ticket.claim);
                let region = claim.map_or("", |claim| claim.region.as_str());
                (Peer::of(&view, node), view.name_of(&node), Region::new(region))
            };
            let unreached = |why: String| NotCommitted::NoQuorum { region: region.clone(), why };
            let Some(peer) = peer else { return Err(unreached(format!("{name} is gone"))) };
            let within = Duration::from_millis(proposal.deadline_ms.into()) + MARGIN;
            match self.link.call(peer, Call::Propose(proposal), within).await {
                Ok(Reply::Proposed(outcome)) => outcome,
                Ok(Reply::Refused(why)) => Err(unreached(format!("{name} says: {why}"))),
                Ok(_) => Err(NotCommitted::Unknown(format!("{name} gave an answer to something else"))),
                Err(error) => Err(match error.kind {
                    AskErrorKind::Connect | AskErrorKind::NotAdmitted(_) | AskErrorKind::Full => {
                        unreached(format!("{name} was not reached: {error}"))
                    }
                    _ => NotCommitted::Unknown(format!("{name} of {region} was asked, and then: {error}")),
                }),
            }
        }
        .boxed()
    }
}
