//! Formats peers, regions, rings and the mesh's status.

use starling_api::{
    mesh::{PeerState, PeerStatus, PeersReport, RingReport},
    regions::{Order, Recovery, RegionList, RegionReport, RegionState},
    status::{MeshStatus, PathStatus, RegionStatus, StatusReport},
};
use starling_portable::text::size;

use super::{
    doctor::counted,
    table::{Left, Right, table},
};

/// Every node, one line each; `*` marks the one that was asked.
pub(crate) fn peers(report: PeersReport) -> String {
    let row = |node: &PeerStatus| {
        peer(node, report.caches.contains(&node.id), report.paths.iter().find(|path| path.id == node.id))
    };

    let columns = [
        Left("NODE"),
        Left("REGION/POP"),
        Left("STATUS"),
        Left("RING"),
        Left("ADDRESS"),
        Right("HEARD"),
        Right("RTT"),
        Right("CPU"),
        Right("REQ/S"),
        Right("SENT/S"),
        Left("ID"),
        Right("LOSS"),
        Right("IN/S"),
        Right("OUT/S"),
    ];
    table(columns, report.peers.iter().map(row))
}

/// The first paths of a status, one line each.
pub(super) fn path_lines(paths: &[PathStatus]) -> impl Iterator<Item = String> {
    const SHOWN_MAX: usize = 5;
    paths.iter().take(SHOWN_MAX).map(|path| {
        format!(
            "{}: {}, {} loss, {}/s in, {}/s out{}",
            path.node,
            rtt(path.rtt_us),
            loss(path),
            size(path.in_bytes_per_s),
            size(path.out_bytes_per_s),
            if path.fallback { ", over QUIC because TCP fails" } else { "" }
        )
    })
}

fn rtt(us: Option<u32>) -> String {
    us.map_or_else(|| "-".to_owned(), |us| format!("{:.1} ms", f64::from(us) / 1000.0))
}

fn loss(path: &PathStatus) -> String {
    format!("{:.1} %", 100.0 * path.loss_ratio)
}

fn peer(peer: &PeerStatus, is_cache: bool, path: Option<&PathStatus>) -> [String; 14] {
    let none = || "-".to_owned();
    let status = match (peer.status, peer.passed_over) {
        (PeerState::Alive, true) => "alive, passed over",
        (state, _) => state.as_str(),
    };
    let load =
        |render: fn(&starling_proto::members::Load) -> String| peer.load.as_ref().map_or_else(none, render);
    [
        format!("{}{}", peer.node, if peer.is_self { " *" } else { "" }),
        format!("{}/{}", peer.region, peer.pop),
        format!("{status}{}", if is_cache { ", cache" } else { "" }),
        if peer.in_ring { "yes" } else { "-" }.to_owned(),
        peer.address.map_or_else(none, |address| address.to_string()),
        if peer.is_self { none() } else { ago(peer.heard_ms_ago) },
        rtt(path.map_or(peer.rtt_us, |path| path.rtt_us)),
        load(|load| format!("{:.0} %", f64::from(load.cpu_permille) / 10.0)),
        load(|load| load.requests_per_s.to_string()),
        load(|load| size(load.bytes_per_s)),
        peer.id.clone(),
        path.map_or_else(none, loss),
        path.map_or_else(none, |path| size(path.in_bytes_per_s)),
        path.map_or_else(none, |path| size(path.out_bytes_per_s)),
    ]
}

fn ago(ms: u64) -> String {
    match ms {
        0..1_000 => format!("{ms} ms"),
        1_000..120_000 => format!("{:.1} s", ms as f64 / 1000.0),
        _ => format!("{} min", ms / 60_000),
    }
}

pub(crate) fn regions(list: RegionList) -> String {
    let row = |region: RegionReport| {
        let state = match region.state {
            RegionState::Available => "available",
            RegionState::Unavailable => "unavailable",
            RegionState::Retired => "retired",
        };
        let applied = region.applied.as_deref().map_or_else(|| "-".to_owned(), entry);
        [
            region.region,
            state.to_owned(),
            format!("{} of {}", region.alive, region.nodes),
            applied,
            region.voters.join(", "),
        ]
    };
    let columns = ["REGION", "STATE", "ALIVE", "LOG", "VOTERS"].map(Left);
    let text = table(columns, list.regions.into_iter().map(row));
    text + "\n" + &list.order.as_ref().map(order).unwrap_or_default()
}

/// Which region orders changes, and why.
pub(crate) fn order(Order { region, chosen, slow }: &Order) -> String {
    let mut text = match (region, chosen) {
        (None, _) => "no region that this node reaches orders changes".to_owned(),
        (Some(region), None) => format!("region {region} orders changes"),
        (Some(region), Some(chosen)) if region == chosen => {
            format!("region {region} orders changes, as chosen")
        }
        (Some(region), Some(chosen)) => format!("region {region} orders changes in place of {chosen}"),
    };
    if !slow.is_empty() {
        text.push_str(&format!("; slow: {}", slow.join(", ")));
    }
    text
}

/// Says what a recovery may have lost.
pub(crate) fn recovery(Recovery { before }: Recovery) -> String {
    match before {
        Some(RegionReport { region, voters, applied: Some(applied), .. }) => format!(
            "region {region} has a new group, and all nodes revalidate their caches once\n\
             its former voters were {}, and its log is kept up to {applied}\n\
             later changes of services, tokens and buckets that only absent voters had are missing until one of them returns\n\
             if a node is gone for good, run `starling peers remove NAME`: until then, pushes, functions and keys may need a copy there",
            voters.join(", ")
        ),
        _ => "the region has a new group".to_owned(),
    }
}

/// The PoP's ring, and the owner of the requested object.
pub(crate) fn ring(report: RingReport) -> String {
    let rows = report.nodes.iter().map(|node| {
        let share = format!("{:.1} %", f64::from(node.share_permille) / 10.0);
        [node.node.clone(), node.weight.to_string(), share, node.id.clone()]
    });
    let columns = [Left("NODE"), Right("WEIGHT"), Right("SHARE"), Left("ID")];
    let mut text = format!("the ring of {}, as {} sees it", report.pop, report.node);
    if report.previous {
        text.push_str("; it changed recently, and previous owners are still asked");
    }
    text.push('\n');
    text.push_str(&table(columns, rows));
    if let Some(key) = report.key {
        let owner = report.owner.as_deref().unwrap_or("nobody");
        text.push_str(&format!("{key} is owned by {owner}"));
        let others = report.replicas.unwrap_or_default();
        if let Some(others) = others.get(1..).filter(|others| !others.is_empty()) {
            text.push_str(&format!(", then {}", others.join(", then ")));
        }
    }
    text
}

/// A position in a log without its epoch, which `--json` shows.
pub(super) fn entry(position: &str) -> String {
    format!("entry {}", position.rsplit('/').next().unwrap_or(position))
}

/// The line of `starling status` about the mesh.
pub(super) fn line(mesh: &MeshStatus) -> String {
    let mut text = format!("{} alive", mesh.alive);
    for (count, what) in [(mesh.suspect, "suspect"), (mesh.dead, "dead"), (mesh.left, "left")] {
        if count > 0 {
            text.push_str(&format!(", {count} {what}"));
        }
    }
    let ring = counted(mesh.ring_nodes, "node");
    let open = if mesh.open { "open" } else { "by ticket" };
    format!("{text}; {ring} in the ring; {} ({open})", mesh.address)
}

/// The lines of `starling status` about the region's group.
pub(super) fn group(group: &RegionStatus, added_shields: &[String]) -> Vec<String> {
    let role = match (group.role.as_str(), &group.leader) {
        ("none", None) => "not in the group".to_owned(),
        ("none", Some(leader)) => format!("not in the group, whose leader is {leader}"),
        ("leader", _) => "leader".to_owned(),
        (role, Some(leader)) => format!("{role}, the leader is {leader}"),
        (role, None) => format!("{role}, no leader is known"),
    };
    let committed =
        group.committed.as_deref().map_or_else(|| "nothing".to_owned(), |at| format!("up to {}", entry(at)));
    let mut lines = vec![format!("{role}; term {}, committed {committed}", group.term)];
    let named = |nodes: &[String]| if nodes.is_empty() { "none".to_owned() } else { nodes.join(", ") };
    let mut members = format!("voters {}", named(&group.voters));
    if !group.learners.is_empty() {
        members.push_str(&format!("; learners {}", named(&group.learners)));
    }
    lines.push(members);
    lines.extend(
        (!added_shields.is_empty()).then(|| format!("learners that shield too: {}", named(added_shields))),
    );
    lines.extend(group.problem.as_ref().map(|problem| format!("problem: {problem}")));
    lines
}

/// The line of `starling status` that says whether the node trusts its cache.
pub(super) fn trust(status: &StatusReport) -> String {
    if !status.caught_up {
        return "catching up: everything stored is revalidated before it is served".to_owned();
    }
    if status.fence_valid {
        format!("caught up, fence valid for {}", ago(status.fence_remaining_ms))
    } else {
        "caught up, no fence: services with freshness = \"strict\" revalidate every hit".to_owned()
    }
}
