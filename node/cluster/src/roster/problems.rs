//! The states of the mesh that need an operator.

use std::time::Duration;

use starling_base::{
    metrics::{By, Collector, Scrape, expose},
    problem::Problem,
};
use starling_link::{Carrier, Peer};
use starling_proto::{
    NodeId,
    members::{Addresses, MEMBERS_MAX, Status, View},
    purge::Region,
    roster::Roster,
};
use tokio::time::Instant;

use super::{Parts, RosterManager, has_live_node};
use crate::{gossip::silent_pops, relay::RELAYS_MAX};

/// Starts, elections and reloads cause these states briefly, so they are reported only after this time.
const LASTING: Duration = Duration::from_secs(8);
const SKEW_MAX_MS: u64 = 5_000;
/// The limit of problems of one kind, and of names in one problem.
const LISTED_MAX: usize = 10;

/// A leader pushes to two relays in each of so many PoPs at once.
const POPS_MAX: usize = 500;

const NODE_DOWN: &str = "NodeDown";
const NODE_UNREACHABLE: &str = "NodeUnreachable";
const NODE_ISOLATED: &str = "NodeIsolated";
const REGION_UNAVAILABLE: &str = "RegionUnavailable";
const FILES_DIFFER: &str = "FilesDiffer";
const CLOCKS_DIFFER: &str = "ClocksDiffer";
pub(super) const NODE_LAGGING: &str = "NodeLagging";
const POP_SILENT: &str = "PopSilent";
const REGION_SLOW: &str = "RegionSlow";
const MESH_NEARLY_FULL: &str = "MeshNearlyFull";
const KINDS: [&str; 10] = [
    NODE_DOWN,
    NODE_UNREACHABLE,
    NODE_ISOLATED,
    REGION_UNAVAILABLE,
    FILES_DIFFER,
    CLOCKS_DIFFER,
    NODE_LAGGING,
    POP_SILENT,
    REGION_SLOW,
    MESH_NEARLY_FULL,
];

impl RosterManager {
    pub fn diagnosis(&self) -> Vec<Problem> {
        let problems = self.0.problems.lock();
        problems
            .iter()
            .filter(|(_, since)| since.elapsed() >= LASTING)
            .map(|(problem, _)| problem.clone())
            .collect()
    }

    pub(super) async fn find_problems(&self) {
        let (view, roster) = (self.view(), self.roster());
        let unleased = self.0.parts.replication.leases.held().into_iter().filter(|(_, is_held)| !is_held);
        let mut found: Vec<Problem> =
            unleased.take(LISTED_MAX).map(|(region, _)| self.of_region(&view, &roster, &region)).collect();
        found.extend(self.isolation(&view, &roster));
        found.extend(of_nodes(&view, Status::Dead).chain(of_nodes(&view, Status::Suspect)));
        found.extend(self.of_lag(&view).into_iter().take(LISTED_MAX));
        // A node without any connection has reported that.
        if self.0.parts.gossip.is_connected() {
            found.extend(of_silent_pops(&view));
        }
        found.extend(self.slow_regions().into_iter().map(of_slow_region));
        found.extend(of_files(&view, &roster));
        found.extend(of_sizes(&view));
        found.extend(self.of_clocks(&view).await);
        let mut problems = self.0.problems.lock();
        let with_start = |new: Problem| {
            let known = problems.iter().find(|(old, _)| (old.code, &old.subject) == (new.code, &new.subject));
            let since = known.map_or_else(Instant::now, |(_, since)| *since);
            (new, since)
        };
        *problems = found.into_iter().map(with_start).collect();
    }

    fn of_region(&self, view: &View, roster: &Roster, region: &Region) -> Problem {
        let Parts { replication, settings, .. } = &self.0.parts;
        let voters = roster.voters_of(region);
        let is_absent =
            |voter: &&NodeId| view.members.get(voter).is_none_or(|member| !member.status.is_in_ring());
        let absent: Vec<NodeId> = voters.iter().filter(is_absent).copied().collect();
        let waiting =
            replication.group.status().borrow().problem.clone().filter(|_| *region == settings.region);
        let unfenced = format!("region {region} grants no lease, so {} is unfenced", view.name_of(&view.me));
        let because =
            |why: &str, remedy| Problem::failure(REGION_UNAVAILABLE, format!("{unfenced}: {why}"), remedy);
        let recover = format!("run `starling regions recover {region}`");
        let problem = if !has_live_node(view, region.as_str()) {
            because(
                if view.members.values().any(|member| !member.is_durable()) {
                    "none of its durable nodes is alive"
                } else {
                    "none of its nodes is alive"
                },
                format!("start one, or run `starling regions retire {region}`"),
            )
        } else if !absent.is_empty() && 2 * absent.len() >= voters.len() {
            because(
                &format!("it has no quorum without {}", names(view, &absent)),
                format!("start them, or {recover}"),
            )
        } else if *region == settings.region && replication.group.is_stalled() {
            because(
                "the disk of this node does not answer",
                "check that disk, and the kernel's log".to_owned(),
            )
        } else if let Some(waiting) = waiting {
            because(
                &waiting,
                "start the other nodes of the region, and see `starling status` there".to_owned(),
            )
            .terse()
        } else {
            let remedy = format!(
                "look for closed ports in `starling status` at its nodes; if its voters have lost their disks, {recover}"
            );
            because("it has no leader that this node reaches", remedy)
        };
        problem.about("region", region.as_str()).in_check("nodes")
    }

    fn isolation(&self, view: &View, roster: &Roster) -> Option<Problem> {
        let Parts { replication, gossip, seeds, .. } = &self.0.parts;
        let (name, is_alone) = (view.name_of(&view.me), view.reachable().next().is_none());
        let is_caught_up = replication.trust.is_caught_up();
        let misses_any = view.members.with_status(Status::Dead).any(|(_, member)| member.is_expected());
        let unreached_by = replication.group.unreached_by();
        let (text, remedy) = if roster.revoked.contains(&view.me) {
            (format!("the ticket of {name} is revoked"), "give it a new key and ticket".to_owned())
        } else if is_alone && (!is_caught_up || misses_any) {
            let effect = if is_caught_up { "serves what it last knew" } else { "revalidates its cache" };
            let seeds = if seeds.is_empty() { "none".to_owned() } else { seeds.join(", ") };
            (
                format!("{name} reaches no other node, so it {effect}"),
                format!("check its peers ({seeds}), their TCP ports and the tickets; its log has the errors"),
            )
        } else if !unreached_by.is_empty() {
            let Addresses { mesh, link_quic } = view.members.get(&view.me)?.profile.addresses;
            (
                format!("{name} reaches {}, but cannot be called from there", names(view, &unreached_by)),
                format!(
                    "open TCP and UDP {mesh} and UDP {link_quic}; if that is no longer its address, restart it or correct `mesh.advertise`"
                ),
            )
        } else if !is_alone && !gossip.is_connected() {
            let address = view.members.get(&view.me)?.profile.addresses.mesh;
            (
                format!("{name} has no gossip connection"),
                format!("open UDP {address}, and the same port of its peers"),
            )
        } else {
            return None;
        };
        Some(Problem::failure(NODE_ISOLATED, text, remedy).about("node", name).in_check("nodes"))
    }

    async fn of_clocks(&self, view: &View) -> Option<Problem> {
        let replicator = &self.0.parts.replication.replicator;
        let mut skewed = replicator.skews_ms();
        skewed.retain(|(_, skew_ms)| skew_ms.unsigned_abs() > SKEW_MAX_MS);
        let seconds = skewed.iter().map(|(_, skew_ms)| skew_ms.unsigned_abs() / 1_000).max()?;
        let nodes: Vec<NodeId> = skewed.into_iter().map(|(node, _)| node).collect();
        // In a large mesh the next comparison with one of them may be far off.
        replicator.compare(nodes[rand::random_range(0..nodes.len())]).await;
        let text = format!(
            "the clock of {} differs by up to {seconds} s from that of {}",
            view.name_of(&view.me),
            names(view, &nodes)
        );
        Some(
            Problem::warning(CLOCKS_DIFFER, text, "set the wrong one, for example by NTP").in_check("clocks"),
        )
    }
}

/// A node stays suspect only while others reach it and this node does not.
fn of_nodes(view: &View, status: Status) -> impl Iterator<Item = Problem> {
    let members = view.members.with_status(status).filter(|(_, member)| member.is_expected());
    members.take(LISTED_MAX).filter_map(move |(id, member)| {
        let (name, claim) = (member.profile.name(), &member.profile.ticket.claim);
        let problem = if status == Status::Dead {
            let place = format!("{}/{}, {}", claim.region, claim.pop, member.profile.addresses.mesh);
            let remedy =
                format!("start it, replace it under the same name, or run `starling peers remove {name}`");
            Problem::failure(NODE_DOWN, format!("the node {name} ({place}) is dead"), remedy)
        } else {
            let Peer { address, carrier, .. } = Peer::of(view, *id)?;
            let (protocol, me) =
                (if carrier == Carrier::Tcp { "TCP" } else { "UDP" }, view.name_of(&view.me));
            let text = format!("the node {name} does not answer {me} at {protocol} {address}");
            Problem::failure(NODE_UNREACHABLE, text, "if it runs, open that port")
        };
        Some(problem.about("node", name).in_check("nodes"))
    })
}

fn of_silent_pops(view: &View) -> impl Iterator<Item = Problem> {
    silent_pops(view).into_iter().take(LISTED_MAX).map(|(pop, nodes)| {
        let text = format!(
            "the PoP {pop} lives, but its reports do not reach {}, whose DNS leaves it out",
            view.name_of(&view.me)
        );
        let remedy = format!(
            "open UDP {}, and the same port of its peers",
            view.members[&nodes[0]].profile.addresses.mesh
        );
        Problem::failure(POP_SILENT, text, remedy).about("pop", pop.to_string()).in_check("nodes")
    })
}

fn of_slow_region(region: String) -> Problem {
    let text = format!("region {region} commits slowly, so other regions take its purges and changes");
    Problem::warning(REGION_SLOW, text, "check the disks of its voters, and the network between them")
        .about("region", region)
        .in_check("nodes")
}

/// Warns at four fifths of the sizes that a mesh is made for. The catalog has its own warning, which covers the roster.
fn of_sizes(view: &View) -> Vec<Problem> {
    let warning = |subject: String, count: usize, what: &str, limit: usize, remedy: &str| {
        let text = format!("{subject} has {count} {what}, and is made for {limit} at most");
        (5 * count >= 4 * limit).then(|| Problem::warning(MESH_NEARLY_FULL, text, remedy).in_check("nodes"))
    };
    let of_mesh = |count, what, limit| {
        Some(warning("the mesh".to_owned(), count, what, limit, "start a second mesh")?.about("limit", what))
    };
    let largest = view.members.pops().max_by_key(|pop| pop.live.len()).and_then(|pop| {
        let (subject, remedy) = (format!("the PoP {}", pop.name), "give further nodes another PoP");
        Some(
            warning(subject, pop.live.len(), "nodes", RELAYS_MAX, remedy)?.about("pop", pop.name.to_string()),
        )
    });
    let sizes = [
        largest,
        of_mesh(view.members.len(), "nodes", MEMBERS_MAX),
        of_mesh(view.members.pops().len(), "PoPs", POPS_MAX),
    ];
    sizes.into_iter().flatten().collect()
}

fn of_files(view: &View, roster: &Roster) -> Option<Problem> {
    let own = roster.nodes.get(&view.me)?.services;
    let is_live = |id: &NodeId| view.members.get(id).is_some_and(|member| member.status.is_in_ring());
    let differing = roster.nodes.iter().filter(|(_, node)| node.services != own);
    let others: Vec<NodeId> = differing.map(|(id, _)| *id).filter(is_live).collect();
    if others.is_empty() {
        return None;
    }
    let text = format!(
        "the services in the configuration of {} differ from those of {}",
        view.name_of(&view.me),
        names(view, &others)
    );
    let remedy = "give all nodes the same, and run `starling reload`";
    Some(Problem::warning(FILES_DIFFER, text, remedy).in_check("configuration"))
}

fn names(view: &View, nodes: &[NodeId]) -> String {
    let mut names: Vec<String> = nodes.iter().take(LISTED_MAX).map(|node| view.name_of(node)).collect();
    names.sort();
    names.extend((nodes.len() > LISTED_MAX).then(|| format!("{} more", nodes.len() - LISTED_MAX)));
    names.join(", ")
}

impl Collector for RosterManager {
    fn collect(&self, out: &mut Scrape) {
        let problems = self.diagnosis();
        let counts = KINDS.map(|kind| (kind, problems.iter().filter(|problem| problem.code == kind).count()));
        expose! { out;
            /// Problems of the mesh that this node reports, by the name of their alert.
            gauge starling_mesh_problems = By("kind", counts);
            /// Learners that [act as shields](large-meshes.md#shields) in addition to the region's voters.
            gauge starling_region_added_shields = self.added_shields().len();
        }
    }
}
