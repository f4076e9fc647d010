//! Calls through a third node, around a bad path.
//!
//! A node is suspect while the direct path to it fails. Pings keep trying that path, so a detour ends when it works again.
//!
//! Invariants:
//! - A call passes one third node at most.
//! - A failure behind the third node does not count against the path to that node.
//! - Raft's messages pass only through nodes of their region.

use std::{collections::HashMap, time::Duration};

use parking_lot::Mutex;
use starling_proto::{
    NodeId,
    members::{Status, View},
    wire::{self, Call, Refusal, Reply},
};
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout},
};

use super::{
    AskError, AskErrorKind, Peer,
    policy::{Network, call_directly},
};

/// Calls on a detour, sent or passed on. They leave most of a peer's slots to direct calls.
const CALLS_MAX: usize = 24;
/// Any visitor can cause notices of writes, so theirs have a limit of their own.
const NOTICES_MAX: usize = 12;
/// The longest that a third node waits for a reply.
const TIMEOUT_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Detours {
    sent: Permits,
    passed: Permits,
    /// The detours to each node that have failed. Each makes the next one take another third node.
    failed: Mutex<HashMap<NodeId, usize>>,
}

struct Permits {
    notices: Semaphore,
    others: Semaphore,
}

impl Default for Permits {
    fn default() -> Self {
        Self { notices: Semaphore::new(NOTICES_MAX), others: Semaphore::new(CALLS_MAX) }
    }
}

impl Permits {
    /// The call is `None` if this release cannot read it.
    fn of(&self, call: Option<&Call>) -> &Semaphore {
        match call {
            Some(
                Call::Notice(_) | Call::NoticeToPop { .. } | Call::NoticesAfter(_) | Call::NoticeReports(_),
            ) => &self.notices,
            _ => &self.others,
        }
    }
}

/// Makes a call, through a third node if its target is suspect.
pub async fn call_by_any_path(
    network: &impl Network,
    to: Peer,
    call: Call,
    mut within: Duration,
) -> Result<Reply, AskError> {
    let detours = &network.policy().detours;
    let view = may_detour(&call).then(|| network.policy().current_view()).flatten();
    if let Some(view) = view
        && let Some((third, turn)) = detours.third_node(&view, to.id, &call)
        && let Some(detour) = wrap(view.me, to.id, &call, within)
    {
        let began = Instant::now();
        let through = async {
            let _permit = detours.sent.of(Some(&call)).acquire().await;
            send_detour(network, third, detour, within).await
        };
        let reply = timeout(within, Box::pin(through)).await.unwrap_or(Reply::Lost);
        if !matches!(reply, Reply::Lost | Reply::Refused(Refusal::NotServed)) {
            return Ok(reply);
        }
        detours.note_failure(&view, to.id, turn);
        if reply == Reply::Lost {
            return Err(AskErrorKind::Silent.of(to.id));
        }
        within = within.saturating_sub(began.elapsed());
    }
    call_directly(network, to, call, within).await.map_err(|kind| kind.of(to.id))
}

/// Answers a peer's call. One that is on a detour is passed on, or answered for its first sender.
pub async fn answer_by_any_path(network: &impl Network, sender: NodeId, call: Call) -> Reply {
    let Call::Detour { from, to, timeout_ms, call: inner } = &call else {
        return network.answer(sender, call).await;
    };
    let refused = Reply::Refused(Refusal::NotServed);
    let (Some(view), inner) = (network.policy().current_view(), wire::decode(inner).ok()) else {
        return refused;
    };
    if *to == view.me {
        let is_member = view.members.contains_key(from) && !network.is_revoked(*from);
        return match inner.filter(|inner| is_member && may_detour(inner) && may_pass(&view, &sender, inner)) {
            Some(inner) => network.answer(*from, inner).await,
            None => refused,
        };
    }
    let next = Peer::of(&view, *to).filter(|_| *from == sender && view.members[to].status == Status::Alive);
    let permits = network.policy().detours.passed.of(inner.as_ref());
    let (Some(next), Ok(_permit)) = (next, permits.try_acquire()) else { return refused };
    let within = Duration::from_millis((*timeout_ms).into()).min(TIMEOUT_MAX);
    Box::pin(send_detour(network, next, call, within)).await
}

/// A call that has certainly not arrived ends as [`Refusal::NotServed`].
async fn send_detour(network: &impl Network, next: Peer, detour: Call, within: Duration) -> Reply {
    use AskErrorKind::{Connect, Full, NotAdmitted, Refused};
    // The inner timeout would report the path as bad, so the outer one comes first.
    match timeout(within, call_directly(network, next, detour, 2 * within)).await {
        Ok(Ok(reply)) => reply,
        Ok(Err(Connect | Full | NotAdmitted(_) | Refused(_))) => Reply::Refused(Refusal::NotServed),
        _ => Reply::Lost,
    }
}

impl Detours {
    /// The node to call through, and the number of detours to `to` that have failed.
    fn third_node(&self, view: &View, to: NodeId, call: &Call) -> Option<(Peer, usize)> {
        let nodes = third_nodes(view, to, call)?;
        let turn = self.failed.lock().get(&to).copied().unwrap_or_default();
        Some((Peer::of(view, nodes[turn.checked_rem(nodes.len())?])?, turn))
    }

    fn note_failure(&self, view: &View, to: NodeId, turn: usize) {
        let mut failed = self.failed.lock();
        failed.retain(|node, _| view.members.contains_key(node));
        let count = failed.entry(to).or_default();
        *count = (turn + 1).max(*count);
    }
}

/// The nodes through which a call may go, the best first. It is `None` if the call goes directly.
fn third_nodes(view: &View, to: NodeId, call: &Call) -> Option<Vec<NodeId>> {
    let suspect = view.members.get(&to).filter(|member| member.status == Status::Suspect)?;
    let region = &suspect.profile.ticket.claim.region;
    let mut nodes: Vec<_> = view
        .reachable()
        .filter(|(id, member)| member.status == Status::Alive && may_pass(view, id, call))
        .map(|(id, member)| (member.profile.ticket.claim.region != *region, *id))
        .collect();
    nodes.sort_unstable();
    Some(nodes.into_iter().map(|(_, id)| id).collect())
}

/// A third node and the call for it, for a caller that cannot wait until `to` is suspect. The call must be safe to repeat.
///
/// A bad path between two PoPs often concerns all their nodes, so a node of a third PoP comes first. Inside a PoP, a
/// neighbour does.
pub fn early_detour(view: &View, to: NodeId, call: &Call, within: Duration) -> Option<(Peer, Call)> {
    let members = &view.members;
    let (here, there) = (members.pop_of(&view.me)?, members.pop_of(&to)?);
    let is_near = here.name == there.name;
    let mut pops = Vec::from_iter(members.pops());
    pops.sort_by_key(|pop| {
        let is_an_end = pop.name == here.name || pop.name == there.name;
        let is_on_the_way = pop.name.region == here.name.region || pop.name.region == there.name.region;
        (is_an_end != is_near, !is_on_the_way, pop.name != there.name)
    });

    let is_fit = |id: &NodeId| {
        ![view.me, to].contains(id) && members[id].status == Status::Alive && may_pass(view, id, call)
    };
    let third = pops.into_iter().flat_map(|pop| members.relays(pop, view.me)).find(is_fit)?;
    Some((Peer::of(view, third)?, wrap(view.me, to, call, within)?))
}

/// The third node gives up a little before the caller, so that its reply arrives in time.
fn wrap(from: NodeId, to: NodeId, call: &Call, within: Duration) -> Option<Call> {
    let timeout_ms = u32::try_from(within.as_millis() * 7 / 8).unwrap_or(u32::MAX);
    Some(Call::Detour { from, to, timeout_ms, call: wire::encode(call).ok()?.into() })
}

/// Probes test the direct path, and requests have other nodes to turn to.
fn may_detour(call: &Call) -> bool {
    !matches!(
        call,
        Call::Ping
            | Call::PingFor(_)
            | Call::Lookups(_)
            | Call::FullLookups(_)
            | Call::Counts(_)
            | Call::Detour { .. }
    )
}

fn may_pass(view: &View, third: &NodeId, call: &Call) -> bool {
    let region = |id: &NodeId| view.members.get(id).map(|member| &member.profile.ticket.claim.region);
    !matches!(call, Call::Group(_)) || region(third) == region(&view.me)
}
