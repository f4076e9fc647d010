//! Keeps the members for the next view. The work for a change is in proportion to the PoP that it concerns.
//!
//! A node's own record comes first, then what its PoP lists, then the roster.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Member, MemberMap, Members, Status, record::Record};
use crate::{NodeId, UnixMs, roster::Roster, traffic::PopName};

#[derive(Clone, Debug, Default)]
pub(super) struct Directory {
    pub(super) known: MemberMap,
    /// The absent nodes that views leave out.
    unexpected: Vec<NodeId>,
    /// The nodes that had a record at the last update.
    recorded: Vec<NodeId>,
    /// The roster of the last update.
    roster: Arc<Roster>,
}

impl Directory {
    /// Returns whether a node has come, gone, or changed its status or profile.
    fn set(&mut self, id: NodeId, member: Option<Member>) -> bool {
        let (old, expected) = (self.known.get(&id), self.roster.nodes.get(&id));
        let member = match (member, expected) {
            (None, Some(node)) => Some(node.absent()),
            (Some(member), Some(node)) if node.has_left && member.status == Status::Left => {
                Some(node.absent())
            }
            (member, _) => member,
        };
        let standing = |member: &Member| (member.status, member.profile.incarnation);
        let has_turned = old.map(standing) != member.as_ref().map(standing);
        match member {
            Some(member) if old != Some(&member) => self.known.insert(id, member),
            Some(_) => {}
            None => self.known.remove(&id),
        }
        has_turned
    }
}

impl Members {
    /// The members of the view at `now`.
    pub(super) fn shown_members(&self, now: UnixMs) -> MemberMap {
        let mut members = self.directory.known.clone();
        if self.is_stale || self.has_changed {
            for (id, record) in self.records().filter(|(_, record)| !record.is_out()) {
                members.insert(*id, record.member());
            }
        }
        members.has_delegates = self.following.has_delegates;
        members.insert(self.me(), self.own_member(now));
        for id in &self.directory.unexpected {
            members.remove(id);
        }
        for (name, heard_ms) in self.remote_pops.heard() {
            members.set_heard_ms(name, heard_ms);
        }
        members
    }

    pub(super) fn update_directory(&mut self, now: UnixMs) {
        let mut directory = std::mem::take(&mut self.directory);
        let earlier = std::mem::replace(&mut directory.roster, Arc::clone(&self.expected));
        let is_new_roster = !Arc::ptr_eq(&earlier, &self.expected);
        let mut has_turned = is_new_roster;

        let mut stale =
            BTreeMap::from_iter(self.remote_pops.take_changed().into_iter().map(|pop| (pop, Vec::new())));
        let published = self.records().filter(|(_, record)| record.published.is_some()).count();
        let has_lost_any = published < directory.recorded.len();
        let unrecorded = directory.recorded.iter().filter(|id| has_lost_any && self.record(id).is_none());
        let mut enrolled = self.expected.nodes.changed_since(&earlier.nodes);
        // The roster says nothing about a live node.
        enrolled.retain(|id| directory.known.get(id).is_none_or(|member| !member.status.is_in_ring()));
        for id in unrecorded.chain(&enrolled) {
            let known = directory.known.get(id).map(|member| &member.profile.ticket.claim);
            if let Some(claim) = known.or_else(|| self.expected.nodes.get(id).map(|node| &node.claim)) {
                stale.entry(PopName::of(claim)).or_default().push(*id);
            }
        }
        for (pop, ids) in stale {
            has_turned |= self.update_pop(&mut directory, &pop, ids, now);
        }

        directory.recorded.clear();
        for (records, is_near) in [(&mut self.met, false), (&mut self.near, true)] {
            for (id, record) in records {
                directory.recorded.push(*id);
                let edition = Some(record.edition(is_near));
                if std::mem::replace(&mut record.published, edition) != edition
                    || (is_new_roster && record.is_out())
                {
                    has_turned |= directory.set(*id, Some(record.member()));
                }
            }
        }
        directory.known.insert(self.me(), self.own_member(now));
        if has_turned {
            directory.unexpected = self.expected.unexpected(&directory.known, self.me());
        }
        self.directory = directory;
    }

    /// Updates the nodes of a PoP that have no record, with these further ones. Returns whether any has turned.
    fn update_pop(&self, directory: &mut Directory, pop: &PopName, more: Vec<NodeId>, now: UnixMs) -> bool {
        let listing = self.remote_pops.listing(pop, now);
        let shown = directory.known.pop(&pop.region, &pop.pop).into_iter().flat_map(|pop| &pop.all);
        let ids = BTreeSet::from_iter(shown.chain(listing.keys()).copied().chain(more));
        let mut has_turned = false;
        for id in ids.into_iter().filter(|id| *id != self.me() && self.record(id).is_none()) {
            let listed = listing.get(&id);
            // The PoP from which a node has moved may still list it.
            let has_moved = directory.known.get(&id).is_some_and(|known| {
                !known.profile.stands_in(pop)
                    && listed.is_none_or(|listed| listed.profile.incarnation < known.profile.incarnation)
            });
            if !has_moved {
                let member = listed.map(|listed| Member {
                    heard_ms: listed.heard_ms,
                    ..Member::new(listed.profile.clone(), listed.status)
                });
                has_turned |= directory.set(id, member);
            }
        }
        has_turned
    }

    fn records(&self) -> impl Iterator<Item = (&NodeId, &Record)> {
        self.met.iter().chain(&self.near)
    }
}
