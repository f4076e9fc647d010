//! Takes a node out of DNS while it fails a check that other nodes pass.
//!
//! Each node that serves DNS asks the mesh's first live node for the result, and that node checks while it is asked. Most of its
//! requests end at the nodes. They go on to an origin now and then, and when a node has seen that origin fail. Only two nodes of each
//! PoP then ask the origin, in turn, besides those whose own requests fail.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use starling_anycast::Routes;
use starling_api::check::CheckState::Failed;
use starling_edge::check::Depth;
use starling_origin::turns::Neighbours;
use starling_proto::{NodeId, members::Status, traffic::PopName};
use tokio::time::{Instant, sleep};

use super::survey::{CALL_TIMEOUT, Page, Seen, Survey, failing_at};
use crate::admin::{
    AdminState, Answer,
    calls::NodeCall,
    checker::{Cause, CheckerParts, Verdict},
};

const POLL: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_secs(2);
/// A node stops checking when nobody has asked for so long.
const IDLE: Duration = Duration::from_secs(10);
/// A round takes so many hosts in turn, besides those that fail somewhere.
const HOSTS_PER_ROUND: usize = 4;
/// Every so many rounds, the requests go on to the origins.
const ORIGIN_ROUNDS: u32 = 15;
/// A node leaves after so many failures in a row, and returns after as many rounds without one.
const ROUNDS: u32 = 2;
/// A failure that may be the origin's needs more rounds, since it may hit nodes at random.
const SITE_ROUNDS: u32 = 4;

type Place = (NodeId, Option<IpAddr>);

#[derive(Default)]
struct Rounds {
    count: u32,
    next_host: usize,
    /// It rises when the origins of all hosts have been asked, so that each node comes to ask each of them.
    turn: u64,
    suspects: BTreeMap<Place, Suspect>,
    /// Pages whose origin was asked lately, and singled out no node.
    cleared: BTreeSet<Page>,
}

struct Suspect {
    first: Seen,
    depth: Depth,
    failures: u32,
    passes: u32,
}

/// Gets the verdict of a node, which then keeps checking for a while.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct VerdictCall {}

impl NodeCall for VerdictCall {
    const PATH: &[&str] = &["check", "withdrawn"];
    type Reply = Option<Verdict>;

    async fn run(self, state: &AdminState) -> Answer<Self::Reply> {
        let mut withdrawal = state.checker()?.withdrawal.lock();
        withdrawal.asked = Some(Instant::now());
        Ok(withdrawal.found.clone())
    }
}

impl AdminState {
    /// Runs until it is dropped.
    #[starling_base::boxed]
    pub async fn watch_nodes(self, routes: Option<Routes>) {
        let Ok(checker) = self.checker() else { return };
        let neighbours: Arc<dyn Neighbours> = Arc::new(self.clone());
        if let Some(edge) = &self.edge {
            edge.current_services().turns.share_with(&neighbours);
        }
        tokio::join!(self.check_while_asked(checker), self.follow_verdicts(checker, routes));
    }

    async fn follow_verdicts(&self, checker: &CheckerParts, routes: Option<Routes>) {
        let Some(routes) = routes else { return };
        loop {
            sleep(POLL).await;
            let Some(verdict) = self.verdict().await else { continue };
            let before = std::mem::replace(&mut checker.withdrawal.lock().applied, verdict.clone());
            for (node, cause) in verdict.causes.iter().filter(|(node, _)| !before.causes.contains_key(*node))
            {
                tracing::warn!(node, cause = cause.text, "a node is withdrawn from DNS");
            }
            for node in before.causes.keys().filter(|node| !verdict.causes.contains_key(*node)) {
                tracing::info!(node, "a node is no longer withdrawn from DNS");
            }
            if verdict.withdrawn != before.withdrawn {
                routes.withdraw(verdict.withdrawn).await;
            }
        }
    }

    /// There is none while a node that has just taken over runs its first rounds.
    async fn verdict(&self) -> Option<Verdict> {
        if (self.public)().dns.is_empty() {
            return Some(Verdict::default());
        }
        let view = (self.view)();
        let alive = Vec::from_iter(
            view.members.iter().filter(|(_, member)| member.status == Status::Alive).map(|(id, _)| *id),
        );
        if alive.len() > 1 {
            for id in alive {
                if let Ok(verdict) = self.relay(id, VerdictCall {}, CALL_TIMEOUT).await {
                    return verdict;
                }
            }
        }
        Some(Verdict::default())
    }

    async fn check_while_asked(&self, checker: &CheckerParts) {
        let mut rounds = Rounds::default();
        loop {
            sleep(PAUSE).await;
            let is_asked = checker.withdrawal.lock().asked.is_some_and(|at| at.elapsed() < IDLE);
            let found = if is_asked {
                let verdict = self.round(&mut rounds).await;
                (rounds.count >= SITE_ROUNDS || rounds.suspects.values().all(Suspect::is_out))
                    .then_some(verdict)
            } else {
                rounds = Rounds::default();
                None
            };
            checker.withdrawal.lock().found = found;
        }
    }

    async fn round(&self, rounds: &mut Rounds) -> Verdict {
        let pages = self.pages_of_round(rounds);
        let mut survey = self.survey_of(None, &pages).await;
        let at_nodes = visit(&survey, &pages, Depth::Node).await;
        let further = rounds.pages_for_origins(&at_nodes);
        for page in &further {
            survey.take_turns_at(page, rounds.failing_at(page, &at_nodes), rounds.turn);
        }
        let at_origins = visit(&survey, &further, Depth::Origin).await;
        rounds.note(&at_nodes, &at_origins);
        verdict(&survey, rounds.out(survey.nodes.len()))
    }

    fn pages_of_round(&self, rounds: &mut Rounds) -> Vec<Page> {
        let services = self.service_views();
        let hosts = || services.iter().flat_map(|service| &service.hosts);
        let first = rounds.begin(hosts().count());
        let in_turn = hosts().skip(first).chain(hosts()).take(HOSTS_PER_ROUND).map(|host| Page::of(host));
        let failing = rounds.suspects.values().map(|suspect| suspect.first.page.clone());
        Vec::from_iter(BTreeSet::from_iter(in_turn.chain(failing)))
    }
}

impl Rounds {
    /// Begins a round, and returns the position of its first host.
    fn begin(&mut self, hosts: usize) -> usize {
        let hosts = hosts.max(1);
        self.count += 1;
        // These rounds have an order of their own, or they could always fall on the same hosts.
        if self.count.is_multiple_of(ORIGIN_ROUNDS) {
            let earlier = (self.count / ORIGIN_ROUNDS - 1) as usize;
            let groups = hosts.div_ceil(HOSTS_PER_ROUND);
            self.turn = (earlier / groups) as u64;
            return earlier % groups * HOSTS_PER_ROUND;
        }
        let first = self.next_host % hosts;
        self.next_host = first + HOSTS_PER_ROUND;
        first
    }

    /// The nodes whose own requests to the origin of this page fail: those of visitors, or those of earlier rounds.
    fn failing_at(&self, page: &Page, at_nodes: &[Seen]) -> BTreeSet<NodeId> {
        let is_of_origin = |suspect: &&Suspect| suspect.depth == Depth::Origin && suspect.first.page == *page;
        let mut failing = failing_at(page, at_nodes);
        failing.extend(self.suspects.values().filter(is_of_origin).map(|suspect| suspect.first.node));
        failing
    }

    fn pages_for_origins(&mut self, at_nodes: &[Seen]) -> Vec<Page> {
        let is_due = self.count.is_multiple_of(ORIGIN_ROUNDS);
        if is_due {
            self.cleared.clear();
        }
        let failing = self.suspects.values().filter(|suspect| suspect.depth == Depth::Origin);
        let mut pages = BTreeSet::from_iter(failing.map(|suspect| suspect.first.page.clone()));
        for Seen { page, outcome, .. } in at_nodes {
            if (outcome.code == "origin-suspect" && self.cleared.insert(page.clone()))
                || (is_due && !page.is_made_up())
            {
                pages.insert(page.clone());
            }
        }
        Vec::from_iter(pages)
    }

    fn note(&mut self, at_nodes: &[Seen], at_origins: &[Seen]) {
        let mut blamed = BTreeMap::new();
        for (all, depth) in [(at_nodes, Depth::Node), (at_origins, Depth::Origin)] {
            for seen in all.iter().filter(|seen| is_to_blame(seen, all, depth)) {
                blamed.entry((seen.node, seen.address)).or_insert((seen, depth));
            }
        }
        self.suspects.retain(|place, suspect| {
            suspect.passes += 1;
            blamed.contains_key(place) || (suspect.is_out() && suspect.passes < ROUNDS)
        });
        for (place, (seen, depth)) in blamed {
            let new = || Suspect { first: seen.clone(), depth, failures: 0, passes: 0 };
            let suspect = self.suspects.entry(place).or_insert_with(new);
            // The text of the problem stays the same while the cause does.
            if (suspect.depth, &suspect.first.outcome.code) != (depth, &seen.outcome.code) {
                (suspect.first, suspect.depth) = (seen.clone(), depth);
            }
            (suspect.failures, suspect.passes) = (suspect.failures.saturating_add(1), 0);
        }
    }

    /// Single sites withdraw at most half of the nodes together, and nothing withdraws all.
    fn out(&self, nodes: usize) -> Vec<&Seen> {
        let mut out = Vec::from_iter(
            self.suspects.values().filter(|suspect| suspect.is_out()).map(|suspect| &suspect.first),
        );
        let count = |out: &[&Seen]| BTreeSet::from_iter(out.iter().map(|seen| seen.node)).len();
        if 2 * count(&out) > nodes {
            out.retain(|seen| is_closed(seen));
        }
        if count(&out) < nodes { out } else { Vec::new() }
    }
}

impl Suspect {
    fn is_out(&self) -> bool {
        self.failures >= if self.depth == Depth::Node { ROUNDS } else { SITE_ROUNDS }
    }
}

/// Leaves out the ports that may admit only a proxy.
async fn visit(survey: &Survey<'_>, pages: &[Page], depth: Depth) -> Vec<Seen> {
    let has_proxy = |node| survey.nodes.iter().any(|(id, own)| *id == node && own.is_behind_proxy());
    let mut all = survey.everywhere(pages, depth).await;
    all.retain(|seen| !(seen.outcome.is_unreachable() && has_proxy(seen.node)));
    all
}

/// Whether the node takes no visitors of any site at this port. One that accepts connections may only be overloaded.
fn is_closed(seen: &Seen) -> bool {
    matches!(&*seen.outcome.code, "port-closed" | "port-silent" | "loopback")
}

/// A closed port needs one node that passes. Any other failure needs as many as fail.
///
/// A node that has left the origin to others counts as passing if a node of its PoP has passed, and otherwise as failing if one has failed.
/// The majority is thus that of all nodes, and not that of the few that were asked.
fn is_to_blame(seen: &Seen, all: &[Seen], depth: Depth) -> bool {
    if seen.outcome.state != Failed || (seen.page.is_made_up() && seen.outcome.code == "unknown-host") {
        return false;
    }
    let is_ipv6 = |seen: &Seen| seen.address.is_some_and(|address| address.is_ipv6());
    let alike = || all.iter().filter(|other| other.url == seen.url && is_ipv6(other) == is_ipv6(seen));
    let is_unasked = |other: &&Seen| depth == Depth::Origin && other.outcome.ends_at_node();
    let passing = || {
        alike()
            .filter(|other| other.outcome.works() && other.outcome.ends_at_node() == (depth == Depth::Node))
    };
    let failing = || alike().filter(|other| other.outcome.state == Failed && !is_closed(other));
    if is_closed(seen) {
        return passing().next().is_some();
    }

    let passing_pops = BTreeSet::from_iter(passing().map(|other| &other.pop));
    let failing_pops = &BTreeSet::from_iter(failing().map(|other| &other.pop)) - &passing_pops;
    let unasked_in = |pops: &BTreeSet<&PopName>| {
        alike().filter(is_unasked).filter(|other| pops.contains(&other.pop)).count()
    };
    passing().count() + unasked_in(&passing_pops) >= failing().count() + unasked_in(&failing_pops)
}

fn verdict(survey: &Survey<'_>, mut out: Vec<&Seen>) -> Verdict {
    let mut verdict = Verdict::default();
    out.retain(|seen| survey.view.members.get(&seen.node).is_some_and(|member| member.status.is_in_ring()));
    let addresses = |node: &NodeId| {
        survey.nodes.iter().find(|(id, _)| id == node).map_or(&[][..], |(_, own)| &own.addresses)
    };
    let stays = |node: &NodeId, address: &IpAddr| {
        !out.iter().any(|seen| seen.node == *node && seen.address == Some(*address))
    };
    let serves = |node: &NodeId| {
        out.iter().all(|seen| seen.node != *node)
            || addresses(node).iter().any(|address| stays(node, address))
    };
    let live =
        || survey.view.members.iter().filter(|(_, member)| member.status.is_in_ring()).map(|(id, _)| id);
    for Seen { node, address, url, outcome, .. } in &out {
        let claim = survey.claim(node);
        let is_needed =
            |address: &IpAddr| live().any(|id| addresses(id).contains(address) && stays(id, address));
        verdict.withdrawn.addresses.extend(address.filter(|address| !is_needed(address)));
        // A load balancer may still reach a port that is closed to other nodes.
        if !outcome.is_unreachable() && !live().any(|id| survey.claim(id).shares_pop(claim) && serves(id)) {
            verdict.withdrawn.pops.insert(PopName::of(claim));
        }
        let cause = Cause {
            text: format!("{url}: {}", outcome.text()),
            remedy: outcome.remedy().unwrap_or_default().to_owned(),
        };
        verdict.causes.insert(claim.name.clone(), cause);
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::{super::outcome::Outcome, *};

    /// A word is a site, with a letter for each node: it serves (`.`), is closed (`c`), is busy (`b`), gets a 502 (`e`) or a 404 (`n`),
    /// or leaves the origin to others (`-`). Each PoP has six nodes.
    fn withdrawn(history: &[&str]) -> Vec<u8> {
        let (mut rounds, nodes) = (Rounds::default(), history[0].split(' ').next().unwrap().len());
        for round in history {
            let [at_nodes, at_origins] = [Depth::Node, Depth::Origin].map(|depth| {
                let letters = round
                    .split(' ')
                    .enumerate()
                    .flat_map(|(site, word)| (0..).zip(word.chars()).map(move |one| (site, one)));
                Vec::from_iter(letters.map(|(site, (node, letter))| Seen {
                    node: NodeId::from_bytes([node; _]),
                    pop: PopName { pop: (node / 6).to_string(), ..PopName::default() },
                    address: Some([192, 0, 2, node].into()),
                    page: Page::of(&site.to_string()),
                    url: site.to_string(),
                    outcome: match (letter, depth) {
                        ('c', _) => Outcome::new(Failed, "port-closed", ""),
                        ('b', _) => Outcome::new(Failed, "connection-lost", ""),
                        ('-', _) | (_, Depth::Node) => Outcome::of_response(204, "reached"),
                        ('e', _) => Outcome::of_response(502, "connect"),
                        ('n', _) => Outcome::of_response(404, "origin"),
                        _ => Outcome::of_response(200, "origin"),
                    },
                }))
            });
            rounds.note(&at_nodes, &at_origins);
        }
        rounds.out(nodes).iter().map(|seen| seen.node.as_bytes()[0]).collect()
    }

    #[test]
    fn only_a_lasting_failure_that_others_lack_withdraws_a_node() {
        let cases: [(&[&str], &[u8]); _] = [
            (&["c.."], &[]),
            (&["c.."; 2], &[0]),
            (&["c..", "...", "c.."], &[]),
            (&["c..", "c..", "..."], &[0]),
            (&["c..", "c..", "...", "..."], &[]),
            (&["cc."; 2], &[0, 1]),
            (&["b.."; 2], &[0]),
            (&["bb."; 4], &[]),
            (&["ccc"; 4], &[]),
            (&["c. .c"; 4], &[]),
            (&[".e"; 3], &[]),
            (&[".e"; 4], &[1]),
            (&["nne"; 4], &[2]),
            (&["eee ..."; 4], &[]),
            (&["cee"; 4], &[0]),
            (&["ee."; 4], &[]),
            (&["e.. .e."; 4], &[]),
            (&["e..", ".e.", "e..", "..e", "e..", "e.."], &[]),
            (&["eee..-"; 4], &[0, 1, 2]),
            (&["eeee.."; 4], &[]),
            (&["ee----.."; 4], &[]),
            (&["eeeeee..----"; 4], &[0, 1, 2, 3, 4, 5]),
            (&["ee----------"; 4], &[]),
        ];
        for (history, expected) in cases {
            assert_eq!(withdrawn(history), expected, "{history:?}");
        }
    }

    #[test]
    fn the_origin_of_each_host_is_asked_in_each_turn() {
        for hosts in 1..=24 {
            let mut rounds = Rounds::default();
            let mut asked = BTreeSet::new();
            while rounds.turn < 3 {
                let first = rounds.begin(hosts);
                if rounds.count.is_multiple_of(ORIGIN_ROUNDS) && rounds.turn < 3 {
                    asked.extend((first..first + HOSTS_PER_ROUND).map(|host| (rounds.turn, host % hosts)));
                }
            }
            assert_eq!(asked.len(), 3 * hosts, "{hosts} hosts");
        }
    }
}
