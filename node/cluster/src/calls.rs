//! The answers to those calls of peers that concern the cluster.

use starling_proto::{
    NodeId,
    wire::{Call, Refusal, Reply},
};

use crate::{adapters::Prober, purges::Replication};

/// Answers a call that needs no task, and refuses any other.
pub fn answer_now(replication: &Replication, call: &Call) -> Reply {
    match call {
        Call::Ping => Reply::Pong,
        Call::Leases => replication.leases.answer(),
        Call::Load => {
            let view = replication.view.borrow();
            Reply::Load(view.members.get(&view.me).map(|me| me.load).unwrap_or_default())
        }
        _ => Reply::Refused(Refusal::Busy),
    }
}

#[starling_base::boxed]
pub async fn answer(replication: &Replication, prober: &Prober, from: NodeId, call: Call) -> Reply {
    let Replication { group, replicator, acks, .. } = replication;
    match call {
        Call::PingFor(node) => prober.answer(node).await,
        Call::Group(_) | Call::Propose(_) | Call::Head => group.answer(from, call).await,
        Call::Push { .. }
        | Call::Missing(_)
        | Call::PushToPop { .. }
        | Call::Compare(..)
        | Call::Catalog
        | Call::CatalogPart(_) => replicator.answer(from, call).await,
        Call::Enter { incarnation } => replication.answer_enter(from, incarnation).await,
        Call::Receipt { id, wait_ms } => acks.answer(from, id, wait_ms).await,
        Call::PopReceipt { id, wait_ms } => acks.answer_by_pop(from, id, wait_ms).await,
        Call::Notice(_) | Call::NoticeToPop { .. } | Call::NoticesAfter(_) | Call::NoticeReports(_) => {
            replication.notices.answer(from, call).await
        }
        Call::News(request) => {
            replication.gossip.news(request).await.map_or(Reply::Refused(Refusal::Busy), Reply::News)
        }
        Call::Spread { nodes, timeout_ms, call } => {
            let view = replication.view.borrow().clone();
            starling_link::spread::answer(&*replication.link, &view, nodes, timeout_ms, &call).await
        }
        _ => answer_now(replication, &call),
    }
}
