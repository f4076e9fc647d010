//! Gives the DNS server the locations of clients, and the round trips that all nodes measure.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use starling_anycast::dns::Names;
use starling_base::{clock::ticks, tasks::Tasks};
use starling_front as front;
use starling_link::{Link, Peer, rpc};
use starling_proto::{
    NodeId,
    members::{Status, View},
    traffic::PopName,
};

use super::core::{Core, ReadView};

const TICK: Duration = Duration::from_millis(500);
/// In each tick a node samples so many connections, and a name server calls so many nodes.
const SAMPLES_MAX: usize = 256;
const CALLS_MAX: usize = 8;
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn start(core: &Core, view: &ReadView, front: Arc<front::Counters>, names: &Names) {
    let (edge, own) = (core.edge.clone(), names.clone());
    names.locate_with(Box::new(move |address| edge.locate(address)));
    core.tasks.keep_until("samples of round trips", &core.stop, async move {
        let mut ticks = ticks(TICK);
        loop {
            ticks.tick().await;
            own.record_round_trips(&front.take_round_trips(if own.wants_round_trips() {
                SAMPLES_MAX
            } else {
                0
            }));
        }
    });
    core.tasks.keep_until(
        "round trips of all nodes",
        &core.stop,
        learn(names.clone(), Arc::clone(view), core.link()),
    );
}

/// Reads the summaries of the living nodes in turn, while this one serves DNS.
async fn learn(names: Names, view: ReadView, link: Option<Link>) {
    let (mut ticks, mut positions, mut turn) = (ticks(TICK), BTreeMap::<NodeId, u64>::new(), 0);
    loop {
        ticks.tick().await;
        if !names.is_serving() {
            continue;
        }
        let view = view();
        positions.retain(|node, _| view.members.contains_key(node));
        turn = if turn + CALLS_MAX < view.members.len() { turn + CALLS_MAX } else { 0 };
        let nodes: Vec<_> = view.members.keys().copied().skip(turn).take(CALLS_MAX).collect();
        let read =
            |node| read(&names, &view, link.as_ref(), node, positions.get(&node).copied().unwrap_or(0));
        let reached = join_all(nodes.into_iter().map(read)).await;
        positions.extend(reached.into_iter().flatten());
    }
}

/// Returns the node's next position. After a failure, its next turn begins at the same one.
async fn read(
    names: &Names,
    view: &View,
    link: Option<&Link>,
    node: NodeId,
    position: u64,
) -> Option<(NodeId, u64)> {
    let member = view.members.get(&node).filter(|member| member.status == Status::Alive)?;
    let page = if node == view.me {
        names.round_trips(position).into()
    } else {
        rpc::call(link?, Peer::of(view, node)?, rpc::RoundTrips { position }, CALL_TIMEOUT).await.ok()?
    };
    Some((node, names.learn(&PopName::of(&member.profile.ticket.claim), &page)?))
}
