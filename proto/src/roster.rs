//! The roster: which nodes and regions the mesh expects. Gossip only says which of them are alive.
//!
//! It consists of three kinds of records in the catalog:
//!
//! | kind | key | value |
//! | --- | --- | --- |
//! | `node` | a node's id | words such as `name=lon-1`; readers skip those that they do not know |
//! | `revoked` | a node's id | its name |
//! | `retired` | a region | empty |

mod lag;
mod public;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

pub use self::{lag::Lagging, public::Public};
use crate::{
    NodeId, NodeMap,
    members::{Addresses, Member, MemberMap, Profile, Status, View},
    purge::{Catalog, Region, kinds},
    ticket::{Claim, Ticket},
};

pub const NODE: &str = kinds::NODE.name;
pub const REVOKED: &str = kinds::REVOKED.name;
pub const RETIRED: &str = kinds::RETIRED.name;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roster {
    pub nodes: NodeMap<Expected>,
    /// Whether a node runs a release that knows no delegates, and no shields but the voters.
    pub has_earlier_release: bool,
    /// Nodes that were removed and have not returned.
    pub removed: BTreeSet<NodeId>,
    /// Keys that no node admits.
    pub revoked: BTreeSet<NodeId>,
    pub retired: BTreeSet<Region>,
    /// The last known voters of every region that ever had a group.
    pub voters: BTreeMap<Region, Vec<NodeId>>,
}

/// It rises with each release whose rules have new keys or presets.
pub const RULES_LEVEL: u8 = 4;
/// The level of the first release with delegates.
const DELEGATES_LEVEL: u8 = 3;

/// A node as it last described itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expected {
    pub claim: Claim,
    pub addresses: Addresses,
    /// A hash of the services in its configuration.
    pub services: u64,
    /// It stopped gracefully, and its leases have expired.
    pub has_left: bool,
    /// The [`RULES_LEVEL`] of its release; 0 if that enforces no rules.
    pub rules_level: u8,
    /// A node of an earlier release has none.
    pub public: Option<Public>,
}

impl Expected {
    fn parse(node: NodeId, text: &str) -> Option<Self> {
        let words: BTreeMap<&str, &str> = text.split(' ').filter_map(|word| word.split_once('=')).collect();
        let word = |name: &str| words.get(name).copied();
        let claim = Claim {
            node,
            name: word("name")?.to_owned(),
            region: word("region")?.to_owned(),
            pop: word("pop")?.to_owned(),
            may_shield: word("shield")?.parse().ok()?,
            expires_ms: word("expires")?.parse().ok()?,
        };
        let addresses =
            Addresses { mesh: word("mesh")?.parse().ok()?, link_quic: word("quic")?.parse().ok()? };
        let (services, has_left) = (word("services")?.parse().ok()?, word("left")?.parse().ok()?);
        let rules_level = word("rules").map_or(0, |level| level.parse().unwrap_or(1));
        let public = Public::parse(&words);
        claim.check_names().ok().map(|()| Self { claim, addresses, services, has_left, rules_level, public })
    }

    fn is_of_earlier_release(&self) -> bool {
        self.rules_level < DELEGATES_LEVEL
    }

    /// The node as a member of which gossip knows nothing.
    pub(crate) fn absent(&self) -> Member {
        let ticket = Ticket { claim: self.claim.clone(), signature: None };
        let profile = Profile { ticket, incarnation: 0, addresses: self.addresses, weight: 100 };
        Member::new(profile, if self.has_left { Status::Left } else { Status::Dead })
    }
}

impl fmt::Display for Expected {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { claim, addresses: Addresses { mesh, link_quic }, services, has_left, rules_level, public } =
            self;
        let Claim { name, region, pop, may_shield, expires_ms, .. } = claim;
        write!(out, "name={name} region={region} pop={pop} shield={may_shield} expires={expires_ms} ")?;
        write!(out, "mesh={mesh} quic={link_quic} services={services} left={has_left}")?;
        if *rules_level > 0 {
            write!(out, " rules={rules_level}")?;
        }
        public.iter().try_for_each(|public| write!(out, " {public}"))
    }
}

impl Roster {
    pub fn of(catalog: &Catalog) -> Self {
        Self::default().next(catalog, &Catalog::default())
    }

    /// The roster of `catalog`, if this is that of `earlier`. It reads only the nodes that have changed.
    #[must_use]
    pub fn next(&self, catalog: &Catalog, earlier: &Catalog) -> Self {
        let (mut nodes, mut removed) = (self.nodes.clone(), self.removed.clone());
        let mut may_have_earlier_release = self.has_earlier_release;
        for key in catalog.changed_records(earlier, NODE) {
            let Ok(id) = key.parse::<NodeId>() else { continue };
            let node = catalog.value(NODE, key).and_then(|text| Expected::parse(id, text));
            may_have_earlier_release |= node.as_ref().is_some_and(Expected::is_of_earlier_release);
            match node {
                Some(node) => nodes.insert(id, node),
                None => nodes.remove(&id),
            };
            if catalog.record(NODE, key).is_some_and(|record| record.value.is_none()) {
                removed.insert(id);
            } else {
                removed.remove(&id);
            }
        }
        let set = |kind| catalog.records(kind).filter(|record| record.value.is_some());
        let voters = catalog.shields().map(|(region, _, shields)| {
            (region.clone(), shields.0.iter().map(|shield| shield.node).collect())
        });
        let has_earlier_release =
            may_have_earlier_release && nodes.values().any(Expected::is_of_earlier_release);
        Self {
            nodes,
            has_earlier_release,
            removed,
            revoked: set(REVOKED).filter_map(|record| record.key.parse().ok()).collect(),
            retired: set(RETIRED).map(|record| Region::new(&record.key)).collect(),
            voters: voters.collect(),
        }
    }

    /// Whether two states of a catalog may have different rosters.
    pub fn differs(now: &Catalog, earlier: &Catalog) -> bool {
        [NODE, REVOKED, RETIRED].iter().any(|kind| !now.changed_records(earlier, kind).is_empty())
            || now.shields().ne(earlier.shields())
    }

    /// Whether the log of this region can get no further entries, unless one of its nodes returns. That holds for a
    /// retired region, for one whose voters have all moved to other regions, and for the log of a standalone node.
    pub fn is_closed(&self, region: &Region) -> bool {
        let has_nodes = || self.nodes_of(region).any(|node| self.may_vote(node));
        let have_moved = || self.voters_of(region).iter().all(|voter| self.nodes.contains_key(voter));
        self.retired.contains(region) || (!has_nodes() && have_moved())
    }

    /// Whether the region has nodes, but none that could keep a log.
    pub fn has_only_caches(&self, region: &Region) -> bool {
        self.nodes_of(region).next().is_some() && !self.nodes_of(region).any(|node| self.may_vote(node))
    }

    /// A voter that gets the ticket of a pure cache keeps its vote until a durable node takes it.
    pub fn may_vote(&self, node: &Expected) -> bool {
        node.claim.may_shield || self.voters_of(&Region::new(&node.claim.region)).contains(&node.claim.node)
    }

    fn nodes_of<'a>(&'a self, region: &'a Region) -> impl Iterator<Item = &'a Expected> {
        self.nodes.values().filter(move |node| node.claim.region == region.as_str())
    }

    pub fn voters_of(&self, region: &Region) -> &[NodeId] {
        self.voters.get(region).map_or(&[], Vec::as_slice)
    }

    /// The other members that are not known to have this level of rules. A member that has no record yet is among them.
    pub fn members_below(&self, level: u8, view: &View) -> Vec<NodeId> {
        let lacks_level = |id: &NodeId| self.nodes.get(id).is_none_or(|node| node.rules_level < level);
        let others = view.expected().filter(|(id, _)| **id != view.me);
        let members = others.filter(|(id, member)| member.status.is_in_ring() || !self.removed.contains(*id));
        members.map(|(id, _)| *id).filter(lacks_level).collect()
    }

    /// The absent members that are no longer expected: those that were removed, whose region is retired, or whose name a live
    /// node of their region has taken over.
    pub fn unexpected(&self, members: &MemberMap, me: NodeId) -> Vec<NodeId> {
        let absent =
            members.absent().filter(|(id, _)| **id != me).map(|(_, member)| &member.profile.ticket.claim);
        let regions = BTreeSet::from_iter(absent.clone().map(|claim| claim.region.as_str()));
        let live = regions.into_iter().flat_map(|region| members.of_region(region));
        let live = live.filter(|(_, member)| member.status.is_in_ring());
        let live_names = BTreeSet::from_iter(live.map(|(_, member)| member.profile.ticket.claim.full_name()));
        let is_unexpected = |claim: &&Claim| {
            self.removed.contains(&claim.node)
                || self.revoked.contains(&claim.node)
                || self.retired.iter().any(|region| region.as_str() == claim.region)
                || live_names.contains(&claim.full_name())
        };
        absent.filter(is_unexpected).map(|claim| claim.node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u8) -> NodeId {
        NodeId::from_bytes([number; 32])
    }

    /// The format of `node` records, which later releases must read.
    const FIXTURE: &str = "name=lon-1 region=eu pop=lon shield=true expires=99 mesh=10.0.0.1:7000 \
                           quic=[::1]:7100 services=5 left=false";

    fn node(number: u8, name: &str, region: &str) -> Expected {
        let text = FIXTURE.replace("lon-1", name).replace("=eu", &format!("={region}"));
        Expected::parse(id(number), &text).expect("it is valid")
    }

    fn roster(nodes: &[Expected]) -> Roster {
        let nodes = nodes.iter().map(|node| (node.claim.node, node.clone())).collect();
        Roster { nodes, ..Roster::default() }
    }

    #[test]
    fn a_record_keeps_its_format_and_may_gain_words() {
        let parsed = Expected::parse(id(1), &format!("{FIXTURE} colour=blue")).expect("it is valid");
        assert_eq!(parsed.to_string(), FIXTURE);
        let public = "public=192.0.2.1,::2 http=0.0.0.0:80,[::]:80 https= dns=10.0.0.1:53 draining=true sections=acme:7";
        let text = format!("{FIXTURE} rules=2 {public}");
        assert_eq!(Expected::parse(id(1), &text).expect("it is valid").to_string(), text);
        assert_eq!(Expected::parse(id(1), "name=lon-1"), None);
    }

    #[test]
    fn an_absent_node_is_listed_until_it_is_removed_retired_or_replaced() {
        let nodes = [node(1, "me", "eu"), node(2, "a", "eu"), node(3, "b", "us"), node(4, "c", "eu")];
        let mut roster = roster(&nodes);
        let listed = |roster: &Roster, successor: &str| {
            let alive =
                |node: &Expected| (node.claim.node, Member { status: Status::Alive, ..node.absent() });
            let absent = roster.nodes.iter().map(|(id, node)| (*id, node.absent()));
            let members = absent.chain([alive(&nodes[0]), alive(&node(9, successor, "eu"))]).collect();
            let unexpected = roster.unexpected(&members, id(1));
            let dead = members
                .iter()
                .filter(|(id, member)| member.status == Status::Dead && !unexpected.contains(id));
            dead.map(|(_, member)| member.profile.name().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(listed(&roster, "b"), ["a", "b", "c"], "the name counts only inside a region");
        assert_eq!(listed(&roster, "a"), ["b", "c"]);
        roster.retired.insert(Region::new("us"));
        roster.revoked.insert(id(4));
        assert_eq!(listed(&roster, "z"), ["a"]);
    }

    #[test]
    fn a_pure_cache_keeps_a_log_open_only_while_it_votes() {
        let (mut cache, us) = (node(1, "a", "us"), Region::new("us"));
        cache.claim.may_shield = false;
        let mut roster = roster(&[cache]);
        assert!(roster.is_closed(&us) && roster.has_only_caches(&us));
        roster.voters.insert(us.clone(), vec![id(1)]);
        assert!(!roster.is_closed(&us) && !roster.has_only_caches(&us));
    }

    #[test]
    fn only_a_command_or_a_move_closes_a_region() {
        let (mut roster, us) = (roster(&[node(1, "a", "eu")]), Region::new("us"));
        assert!(roster.is_closed(&us), "a standalone node wrote that log");
        roster.voters.insert(us.clone(), vec![id(1), id(2)]);
        assert!(!roster.is_closed(&us), "one voter is unaccounted for");
        roster.voters.insert(us.clone(), vec![id(1)]);
        assert!(roster.is_closed(&us));
        roster.nodes.insert(id(3), node(3, "c", "us"));
        assert!(!roster.is_closed(&us));
        roster.retired.insert(us.clone());
        assert!(roster.is_closed(&us));
    }
}
