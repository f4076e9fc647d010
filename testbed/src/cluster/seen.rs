//! The nodes' views of the mesh, and the test of whether it has settled.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use anyhow::bail;
use futures_util::future::join_all;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use super::{Admin, Cluster, LOOK_TIMEOUT, Node, Progress, pause_among};

/// The interval between progress messages.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);

/// `GET /v1/peers`: the mesh as one node sees it.
#[derive(Clone, Debug, Deserialize)]
pub struct Peers {
    /// The node that answered.
    pub node: String,
    /// This includes the node itself.
    pub peers: Vec<Peer>,
}

/// A node as another one sees it.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Peer {
    pub node: String,
    pub id: String,
    pub region: String,
    pub pop: String,
    /// `alive`, `suspect`, `dead` or `left`.
    pub status: String,
    /// Whether requests avoid this peer.
    pub passed_over: bool,
    #[serde(rename = "self")]
    pub is_self: bool,
    pub in_ring: bool,
}

/// `GET /v1/ring`, with or without a key.
#[derive(Clone, Debug, Deserialize)]
pub struct Ring {
    pub pop: String,
    pub nodes: Vec<RingNode>,
    /// The cache key in hexadecimal.
    pub key: Option<String>,
    pub owner: Option<String>,
    /// The owner and its successors.
    #[serde(default)]
    pub replicas: Vec<String>,
}

impl Ring {
    /// The request target that asks for the owner of a URL.
    pub fn query(url: &str) -> String {
        format!("/v1/ring?url={}", utf8_percent_encode(url, NON_ALPHANUMERIC))
    }
}

#[derive(Clone, Debug, Deserialize)]
pub struct RingNode {
    pub node: String,
    pub share_permille: f64,
}

/// The relevant part of `GET /v1/status`.
#[derive(Clone, Debug, Deserialize)]
pub struct Status {
    /// How far each region's log is applied: `EPOCH/INDEX`.
    pub versions: BTreeMap<String, String>,
    pub caught_up: bool,
    pub fence_valid: bool,
    pub cache: Traffic,
    #[serde(default)]
    pub problems: Vec<serde_json::Value>,
    pub group: Option<Group>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
pub struct Traffic {
    pub requests: u64,
    pub hits: u64,
    pub stale: u64,
}

/// The group of a region, as one of its nodes sees it.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Group {
    /// `leader`, `follower`, `learner` and so on.
    pub role: String,
    pub epoch: String,
    pub term: u64,
    pub leader: Option<String>,
    pub voters: Vec<String>,
    pub problem: Option<String>,
}

#[derive(Clone, Debug)]
pub struct NodeView {
    pub ready: bool,
    pub peers: Peers,
    pub status: Status,
}

impl Cluster {
    /// Queries a node's readiness, peers and status.
    pub async fn look(&self, node: &Node) -> anyhow::Result<NodeView> {
        if !node.is_alive() {
            bail!("it does not run");
        }
        // A large mesh on a small machine answers late, and would never count as settled.
        let within = LOOK_TIMEOUT.max(4 * self.question_pause());
        self.admin(&node.name)?.view(within).await
    }

    /// Asks these nodes at once what they see.
    pub async fn look_at(&self, nodes: &[Node]) -> Vec<anyhow::Result<NodeView>> {
        join_all(nodes.iter().map(|node| self.look(node))).await
    }

    /// Works like `settled`, but under load: log positions may differ. A region of three members must also have three voters.
    pub async fn whole(&self, names: &[String], time_limit: Duration) -> anyhow::Result<()> {
        let nodes = names.iter().map(|name| self.node(name)).collect::<anyhow::Result<Vec<Node>>>()?;
        let members = self.state().members();
        let look = async |node: &Node| {
            let mut seen = self.look(node).await?;
            seen.status.versions.values_mut().for_each(String::clear);
            let voters = seen.status.group.as_ref().map_or(0, |group| group.voters.len());
            if !node.is_cache
                && !seen.stays_outside(node, &nodes)
                && voters < 3
                && members.iter().filter(|member| member.region == node.region).count() >= 3
            {
                bail!("it knows {voters} voters");
            }
            Ok(seen)
        };
        let poll = || async { Ok((nodes.clone(), join_all(nodes.iter().map(&look)).await)) };
        wait_until_settled(poll, time_limit, &mut |_| ()).await
    }

    /// Works like `settled`, and reports progress.
    pub(super) async fn settled_with_progress(
        &self,
        names: &[String],
        time_limit: Duration,
        tell: &mut (dyn FnMut(&str) + Send),
    ) -> anyhow::Result<()> {
        let poll = || async {
            let nodes = names.iter().map(|name| self.node(name)).collect::<anyhow::Result<Vec<Node>>>()?;
            let seen = self.look_at(&nodes).await;
            Ok((nodes, seen))
        };
        wait_until_settled(poll, time_limit, tell).await
    }
}

impl Admin {
    pub(super) async fn view(&self, within: Duration) -> anyhow::Result<NodeView> {
        let ready = self.get_in("/readyz", within).await?.status.is_success();
        let peers = self.get_in("/v1/peers", within).await?.json()?;
        let status = self.get_in("/v1/status", within).await?.json()?;
        Ok(NodeView { ready, peers, status })
    }
}

/// Calls `poll` until the nodes agree on members, leaders and log positions.
pub(super) async fn wait_until_settled<F>(
    poll: impl Fn() -> F,
    time_limit: Duration,
    tell: Progress<'_>,
) -> anyhow::Result<()>
where
    F: Future<Output = anyhow::Result<(Vec<Node>, Vec<anyhow::Result<NodeView>>)>>,
{
    let begun = Instant::now();
    let mut told = begun;
    loop {
        let (nodes, seen) = poll().await?;
        let lacks = lacks(&nodes, &seen);
        if lacks.is_empty() {
            return Ok(());
        }
        if begun.elapsed() >= time_limit {
            bail!("not settled after {time_limit:.0?}:\n  {}", lacks.join("\n  "));
        }
        if told.elapsed() >= PROGRESS_INTERVAL {
            told = Instant::now();
            let more =
                if lacks.len() > 1 { format!("; and {} more", lacks.len() - 1) } else { String::new() };
            tell(&format!("still: {}{more}", lacks[0]));
        }
        tokio::time::sleep(pause_among(nodes.len())).await;
    }
}

/// Lists the reasons why these nodes have not settled.
fn lacks(nodes: &[Node], seen: &[anyhow::Result<NodeView>]) -> Vec<String> {
    let names: BTreeSet<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
    let regions: BTreeSet<&str> = nodes.iter().map(|node| node.region.as_str()).collect();
    let mut lacks = Vec::new();
    for (node, seen) in nodes.iter().zip(seen) {
        let name = &node.name;
        let seen = match seen {
            Ok(seen) => seen,
            Err(error) => {
                lacks.push(format!("{name}: {error:#}"));
                continue;
            }
        };
        if !seen.ready {
            lacks.push(format!("{name} is not ready"));
        }
        let pop: BTreeSet<&str> =
            nodes.iter().filter(|other| other.pop == node.pop).map(|other| other.name.as_str()).collect();
        lacks.extend(seen.peers.lack(&names, &pop).map(|lack| format!("{name} {lack}")));
        if !seen.status.caught_up {
            lacks.push(format!("{name} has not caught up with another node"));
        }
        if !seen.status.fence_valid {
            lacks.push(format!("{name} has no valid fence"));
        }
        for region in regions.iter().filter(|region| !seen.status.versions.contains_key(**region)) {
            lacks.push(format!("{name} knows nothing of the log of {region}"));
        }
        match seen.status.group.as_ref() {
            _ if node.is_cache || seen.stays_outside(node, nodes) => {}
            None => lacks.push(format!("{name} is in no group")),
            Some(Group { problem: Some(problem), .. }) => lacks.push(format!("{name}: its group: {problem}")),
            Some(Group { leader: Some(leader), .. }) if names.contains(leader.as_str()) => {}
            Some(Group { leader: Some(leader), .. }) => {
                lacks.push(format!("{name} is still led by {leader}"))
            }
            Some(Group { leader: None, .. }) => {
                lacks.push(format!("{name} has no leader in {}", node.region))
            }
        }
    }
    let all = || nodes.iter().zip(seen).filter_map(|(node, seen)| Some((node, seen.as_ref().ok()?)));
    for (node, seen) in all() {
        let (first, of_first) = all().next().unwrap_or((node, seen));
        if seen.status.versions != of_first.status.versions {
            let (own, other) = (written(&seen.status.versions), written(&of_first.status.versions));
            lacks.push(format!("{} has applied {own}, but {} {other}", node.name, first.name));
        }
        if seen.stays_outside(node, nodes) && all().any(|(_, other)| other.leads_voter(&node.name)) {
            lacks.push(format!("{} is in no group, although its leader counts it as a voter", node.name));
        }
        let leader = |seen: &NodeView| seen.status.group.as_ref().and_then(|group| group.leader.clone());
        let first = all().find(|(other, _)| other.region == node.region);
        if let Some((first, of_first)) = first
            && let (Some(own), Some(other)) = (leader(seen), leader(of_first))
            && own != other
        {
            lacks.push(format!("{} is led by {own}, but {} by {other}", node.name, first.name));
        }
    }
    lacks
}

impl NodeView {
    /// Whether the node is in no group, in a region that may have more nodes than a group takes. Its fence shows whether the
    /// group works.
    fn stays_outside(&self, node: &Node, nodes: &[Node]) -> bool {
        const LEARNERS_MAX: usize = 16;
        let durable = nodes.iter().filter(|other| other.region == node.region && !other.is_cache);
        self.status.group.as_ref().is_some_and(|group| group.role == "none" && group.problem.is_none())
            && durable.count() > LEARNERS_MAX + 1
    }

    /// Whether the node leads a group in which the named one votes.
    fn leads_voter(&self, name: &str) -> bool {
        let group = self.status.group.as_ref();
        group.is_some_and(|group| group.role == "leader" && group.voters.iter().any(|voter| voter == name))
    }
}

impl Peers {
    pub fn get(&self, name: &str) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.node == name)
    }

    /// The names of the live nodes, sorted.
    pub fn alive(&self) -> Vec<String> {
        self.names(|peer| peer.status == "alive")
    }

    /// The names of the nodes in the ring, sorted.
    pub fn in_ring(&self) -> Vec<String> {
        self.names(|peer| peer.in_ring)
    }

    /// A line for messages.
    pub fn summary(&self) -> String {
        let one = |peer: &Peer| {
            let path = if peer.passed_over { ", passed over" } else { "" };
            let ring = if peer.in_ring { ", in the ring" } else { "" };
            format!("{} {}{path}{ring}", peer.node, peer.status)
        };
        format!("{} sees [{}]", self.node, self.peers.iter().map(one).collect::<Vec<_>>().join("; "))
    }

    fn names(&self, which: impl Fn(&Peer) -> bool) -> Vec<String> {
        let mut names: Vec<String> =
            self.peers.iter().filter(|peer| which(peer)).map(|peer| peer.node.clone()).collect();
        names.sort();
        names
    }

    /// Describes how this view differs from the expected live nodes and ring.
    fn lack(&self, alive: &BTreeSet<&str>, ring: &BTreeSet<&str>) -> Option<String> {
        let is_good = |peer: &&Peer| peer.status == "alive" && !peer.passed_over;
        let unknown = alive.iter().filter(|name| !self.peers.iter().any(|peer| peer.node == **name));
        let unknown = unknown.map(|name| format!("does not know {name}"));
        let wrong = self.peers.iter().filter_map(|peer| {
            let name = peer.node.as_str();
            let over = if peer.passed_over { ", passed over" } else { "" };
            match alive.contains(name) {
                true if !is_good(&peer) => Some(format!("sees {name} {}{over}", peer.status)),
                false if peer.status == "alive" || peer.status == "suspect" => {
                    Some(format!("still sees {name} {}", peer.status))
                }
                _ if peer.in_ring != ring.contains(name) => {
                    Some(format!("{} {name} in its ring", if peer.in_ring { "has" } else { "lacks" }))
                }
                _ => None,
            }
        });
        let lacks: Vec<String> = unknown.chain(wrong).collect();
        (!lacks.is_empty()).then(|| lacks.join(", "))
    }
}

/// Versions in one line.
fn written(versions: &BTreeMap<String, String>) -> String {
    let all: Vec<String> = versions.iter().map(|(region, version)| format!("{region}/{version}")).collect();
    if all.is_empty() { "nothing".to_owned() } else { all.join(" ") }
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::{super::tests::state, *};

    /// The views of a settled mesh.
    fn settled(nodes: &[Node]) -> Vec<anyhow::Result<NodeView>> {
        let seen = |node: &Node| {
            let peers = nodes
                .iter()
                .map(|other| Peer {
                    node: other.name.clone(),
                    pop: other.pop.clone(),
                    status: "alive".to_owned(),
                    passed_over: false,
                    in_ring: other.pop == node.pop,
                    ..Peer::default()
                })
                .collect();
            let leader =
                nodes.iter().find(|other| other.region == node.region).map(|other| other.name.clone());
            let versions = nodes.iter().map(|other| (other.region.clone(), "0e/7".to_owned())).collect();
            let group = Group { role: "follower".to_owned(), leader, ..Group::default() };
            let status = Status {
                versions,
                caught_up: true,
                fence_valid: true,
                cache: Traffic::default(),
                problems: Vec::new(),
                group: Some(group),
            };
            Ok(NodeView { ready: true, peers: Peers { node: node.name.clone(), peers }, status })
        };
        nodes.iter().map(seen).collect()
    }

    /// The reasons reported after one change to the third node's view.
    #[track_caller]
    fn lack_after(change: impl FnOnce(&mut NodeView)) -> String {
        let nodes = state("three-regions").nodes;
        let mut seen = settled(&nodes);
        assert_eq!(lacks(&nodes, &seen), [""; 0], "all is well before it");
        change(seen[2].as_mut().expect("it says something"));
        let lacks = lacks(&nodes, &seen);
        assert!(!lacks.is_empty(), "the change goes unnoticed");
        lacks.join("\n")
    }

    #[test]
    fn each_thing_that_is_lacking_is_named_with_its_node() {
        let cases: Vec<(&str, String)> = vec![
            ("fra-1 is not ready", lack_after(|seen| seen.ready = false)),
            ("fra-1 does not know lon-1", lack_after(|seen| drop(seen.peers.peers.remove(0)))),
            (
                "fra-1 sees lon-1 suspect",
                lack_after(|seen| seen.peers.peers[0].status = "suspect".to_owned()),
            ),
            ("passed over", lack_after(|seen| seen.peers.peers[0].passed_over = true)),
            ("fra-1 has lon-1 in its ring", lack_after(|seen| seen.peers.peers[0].in_ring = true)),
            ("fra-1 lacks fra-1 in its ring", lack_after(|seen| seen.peers.peers[2].in_ring = false)),
            ("fra-1 has not caught up", lack_after(|seen| seen.status.caught_up = false)),
            ("fra-1 has no valid fence", lack_after(|seen| seen.status.fence_valid = false)),
            (
                "fra-1 knows nothing of the log of ap",
                lack_after(|seen| drop(seen.status.versions.remove("ap"))),
            ),
            ("fra-1 is in no group", lack_after(|seen| seen.status.group = None)),
            (
                "fra-1 has applied",
                lack_after(|seen| drop(seen.status.versions.insert("ap".to_owned(), "0e/6".to_owned()))),
            ),
            (
                "fra-1 has no leader in eu",
                lack_after(|seen| seen.status.group.as_mut().expect("a group").leader = None),
            ),
            (
                "fra-1 is led by lon-2, but lon-1 by lon-1",
                lack_after(|seen| {
                    seen.status.group.as_mut().expect("a group").leader = Some("lon-2".to_owned())
                }),
            ),
            (
                "fra-1: its group: the disk",
                lack_after(|seen| {
                    seen.status.group.as_mut().expect("a group").problem = Some("the disk".to_owned())
                }),
            ),
        ];
        for (expected, told) in cases {
            assert!(told.contains(expected), "{told:?} does not say {expected:?}");
        }
    }

    #[test]
    fn only_a_node_of_a_large_region_may_stay_outside_its_group() {
        for (topology, count) in [("three-regions", 1), ("hundred-nodes", 0)] {
            let nodes = state(topology).nodes;
            let mut seen = settled(&nodes);
            let outside = Group { role: "none".to_owned(), ..Group::default() };
            seen[2].as_mut().expect("it says something").status.group = Some(outside);
            assert_eq!(lacks(&nodes, &seen).len(), count, "{topology}");
        }
    }

    #[test]
    fn no_voter_may_stay_outside_its_group() {
        let nodes = state("hundred-nodes").nodes;
        let mut seen = settled(&nodes);
        let leader = seen[0].as_mut().expect("it says something").status.group.as_mut().expect("a group");
        leader.role = "leader".to_owned();
        leader.voters = vec![nodes[2].name.clone()];
        assert_eq!(lacks(&nodes, &seen), [""; 0]);

        let outside = Group { role: "none".to_owned(), ..Group::default() };
        seen[2].as_mut().expect("it says something").status.group = Some(outside);
        assert!(lacks(&nodes, &seen).concat().contains("counts it as a voter"));
    }

    #[test]
    fn a_silent_node_and_an_unexpected_one_are_named() {
        let nodes = state("three-regions").nodes;
        let mut seen = settled(&nodes);
        seen[2] = Err(anyhow!("it does not run"));
        assert_eq!(lacks(&nodes, &seen), ["fra-1: it does not run"]);

        // The first node led its region and is now dead.
        let rest = &nodes[1..];
        let mut seen = settled(&nodes).split_off(1);
        for seen in seen.iter_mut().flatten() {
            seen.peers.peers[0].status = "dead".to_owned();
            seen.peers.peers[0].in_ring = false;
        }
        let told = lacks(rest, &seen).join("\n");
        assert!(told.contains("lon-2 is still led by lon-1"), "{told}");
        for seen in seen.iter_mut().flatten() {
            let group = seen.status.group.as_mut().expect("a group");
            group.leader = group.leader.as_ref().map(|name| name.replace("lon-1", "lon-2"));
        }
        assert_eq!(lacks(rest, &seen), [""; 0]);
        seen[7].as_mut().expect("it says something").peers.peers[0].status = "suspect".to_owned();
        assert_eq!(lacks(rest, &seen), ["sin-3 still sees lon-1 suspect"]);
    }
}
