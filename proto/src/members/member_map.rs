//! The members of a view, by id and by PoP. Successive views share all that has not changed.

use std::{ops::Deref, sync::Arc};

use super::{Member, Status, summarise::SPEAKERS};
use crate::{NodeId, NodeMap, UnixMs, codec::hash, ticket::Claim, traffic::PopName};

/// What must reach all nodes of another PoP goes to so many of them at once, and each passes it on to the rest.
pub const RELAYS_PER_POP: usize = 2;

/// It reads like a [`NodeMap`].
#[derive(Clone, Debug, Default)]
pub struct MemberMap {
    nodes: NodeMap<Member>,
    /// By name.
    pops: Vec<Pop>,
    pub(super) has_delegates: bool,
}

#[derive(Clone, Debug)]
struct Pop {
    members: Arc<PopMembers>,
    /// When its last report arrived.
    heard_ms: UnixMs,
}

#[derive(Clone, Copy)]
pub(super) enum Contacts {
    All,
    Delegates,
}

/// The nodes of one PoP.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PopMembers {
    pub name: PopName,
    /// By id.
    pub all: Vec<NodeId>,
    /// Those that are alive or suspect, by id.
    pub live: Vec<NodeId>,
    /// A hash of `live`. Two nodes that have the same one mean the same nodes, and need not name them.
    pub digest: u64,
    /// The number of durable nodes, in any status.
    pub durable: usize,
    by_status: [usize; 4],
}

impl PopMembers {
    pub fn count(&self, status: Status) -> usize {
        self.by_status[status as usize]
    }

    fn add(&mut self, id: NodeId, member: &Member) {
        let insert = |ids: &mut Vec<NodeId>| ids.insert(ids.partition_point(|other| *other < id), id);
        insert(&mut self.all);
        if member.status.is_in_ring() {
            insert(&mut self.live);
            self.digest ^= hash(&id);
        }
        self.durable += usize::from(member.is_durable());
        self.by_status[member.status as usize] += 1;
    }

    fn subtract(&mut self, id: NodeId, member: &Member) {
        self.all.retain(|other| *other != id);
        if member.status.is_in_ring() {
            self.live.retain(|other| *other != id);
            self.digest ^= hash(&id);
        }
        self.durable -= usize::from(member.is_durable());
        self.by_status[member.status as usize] -= 1;
    }
}

impl MemberMap {
    /// All PoPs, by region and name.
    pub fn pops(&self) -> impl ExactSizeIterator<Item = &Arc<PopMembers>> + Clone {
        self.pops.iter().map(|pop| &pop.members)
    }

    pub fn pop(&self, region: &str, pop: &str) -> Option<&Arc<PopMembers>> {
        self.position(region, pop).ok().map(|at| &self.pops[at].members)
    }

    /// The PoP in which a member stands.
    pub fn pop_of(&self, id: &NodeId) -> Option<&Arc<PopMembers>> {
        let Claim { region, pop, .. } = &self.get(id)?.profile.ticket.claim;
        self.pop(region, pop)
    }

    /// The members of the PoP in which `id` stands, with that one, by id.
    pub fn beside(&self, id: &NodeId) -> impl Iterator<Item = (&NodeId, &Member)> + Clone + use<'_> {
        self.pop_of(id).into_iter().flat_map(|pop| self.among(&pop.all))
    }

    /// The members of a region, PoP by PoP.
    pub fn of_region<'a>(
        &'a self,
        region: &'a str,
    ) -> impl Iterator<Item = (&'a NodeId, &'a Member)> + Clone {
        self.pops().filter(move |pop| pop.name.region == region).flat_map(|pop| self.among(&pop.all))
    }

    /// The members with this status, PoP by PoP.
    pub fn with_status(&self, status: Status) -> impl Iterator<Item = (&NodeId, &Member)> + Clone {
        let pops = self.pops().filter(move |pop| pop.count(status) > 0);
        pops.flat_map(|pop| self.among(&pop.all)).filter(move |(_, member)| member.status == status)
    }

    /// The members that have died or left.
    pub fn absent(&self) -> impl Iterator<Item = (&NodeId, &Member)> + Clone {
        self.with_status(Status::Dead).chain(self.with_status(Status::Left))
    }

    pub fn count(&self, status: Status) -> usize {
        self.pops().map(|pop| pop.count(status)).sum()
    }

    /// The nodes that speak for a PoP: those with the lowest ids among the living.
    pub fn delegates<'a>(&'a self, pop: &'a PopMembers) -> impl Iterator<Item = (&'a NodeId, &'a Member)> {
        self.among(&pop.live).filter(|(_, member)| member.status == Status::Alive).take(SPEAKERS)
    }

    /// The live nodes of a PoP, those that [may relay](Member::may_relay) first. Each sender begins at another one, so that all
    /// share the work, and keeps its connections to the same few.
    pub fn relays<'a>(&'a self, pop: &'a PopMembers, sender: NodeId) -> impl Iterator<Item = NodeId> + 'a {
        let first = (hash(&sender) as usize).checked_rem(pop.live.len()).unwrap_or(0);
        let nodes = self.among(&pop.live[first..]).chain(self.among(&pop.live[..first]));
        let usable = nodes.clone().filter(|(_, member)| member.may_relay());
        usable.chain(nodes.filter(|(_, member)| !member.may_relay())).map(|(id, _)| *id)
    }

    /// The nodes through which other PoPs reach this one, by id.
    pub(super) fn contacts(&self, pop: &PopMembers, contacts: Contacts) -> Vec<NodeId> {
        match contacts {
            Contacts::All => pop.live.clone(),
            Contacts::Delegates => self.delegates(pop).map(|(id, _)| *id).collect(),
        }
    }

    /// When a member was last heard of, be it only in its PoP's report; 0 if only the roster knows it.
    pub fn heard_ms(&self, member: &Member) -> UnixMs {
        let Claim { region, pop, .. } = &member.profile.ticket.claim;
        let at = self.position(region, pop).ok().filter(|_| member.status == Status::Alive);
        member.heard_ms.max(at.map_or(0, |at| self.pops[at].heard_ms))
    }

    pub fn insert(&mut self, id: NodeId, member: Member) {
        let claim = &member.profile.ticket.claim;
        let counts_alike = |old: &Member| {
            (old.status, old.is_durable()) == (member.status, member.is_durable())
                && old.profile.ticket.claim.shares_pop(claim)
        };
        if !self.get(&id).is_some_and(counts_alike) {
            self.remove(&id);
            let at = self.position(&claim.region, &claim.pop).unwrap_or_else(|at| {
                let members = Arc::new(PopMembers { name: PopName::of(claim), ..PopMembers::default() });
                self.pops.insert(at, Pop { members, heard_ms: 0 });
                at
            });
            Arc::make_mut(&mut self.pops[at].members).add(id, &member);
        }
        self.nodes.insert(id, member);
    }

    pub fn remove(&mut self, id: &NodeId) {
        let Some(member) = self.nodes.remove(id) else { return };
        let Claim { region, pop, .. } = &member.profile.ticket.claim;
        let at = self.position(region, pop).expect("every member is in its PoP");
        Arc::make_mut(&mut self.pops[at].members).subtract(*id, &member);
        if self.pops[at].members.all.is_empty() {
            self.pops.remove(at);
        }
    }

    /// Changes a member, if there is one with this id.
    pub fn update(&mut self, id: &NodeId, change: impl FnOnce(&mut Member)) {
        if let Some(mut member) = self.get(id).cloned() {
            change(&mut member);
            self.insert(*id, member);
        }
    }

    pub(super) fn set_heard_ms(&mut self, name: &PopName, heard_ms: UnixMs) {
        if let Ok(at) = self.position(&name.region, &name.pop) {
            self.pops[at].heard_ms = heard_ms;
        }
    }

    fn among<'a>(&'a self, ids: &'a [NodeId]) -> impl Iterator<Item = (&'a NodeId, &'a Member)> + Clone {
        ids.iter().map(|id| (id, &self.nodes[id]))
    }

    fn position(&self, region: &str, pop: &str) -> Result<usize, usize> {
        self.pops.binary_search_by(|other| {
            let name = &other.members.name;
            (name.region.as_str(), name.pop.as_str()).cmp(&(region, pop))
        })
    }
}

impl Deref for MemberMap {
    type Target = NodeMap<Member>;

    fn deref(&self) -> &Self::Target {
        &self.nodes
    }
}

impl FromIterator<(NodeId, Member)> for MemberMap {
    fn from_iter<I: IntoIterator<Item = (NodeId, Member)>>(members: I) -> Self {
        let mut map = Self::default();
        for (id, member) in members {
            map.insert(id, member);
        }
        map
    }
}

impl<const N: usize> From<[(NodeId, Member); N]> for MemberMap {
    fn from(members: [(NodeId, Member); N]) -> Self {
        Self::from_iter(members)
    }
}
