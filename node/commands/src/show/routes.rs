//! Formats routes and drains.

use std::fmt::Write;

use serde::Deserialize;
use serde_json::{Value, json};
use starling_api::{
    route_aliases::add_route_aliases,
    routes::{BlackholeStatus, Blackholes, DrainState, DrainStatus, FlowsReport, PassingState, RoutesReport},
};
use starling_proto::traffic::{Advert, Attributes, Fitness};

use super::{
    cell, read,
    table::{Left, table},
};

pub(crate) fn routes(mut answer: Value) -> String {
    add_route_aliases(&mut answer);
    read(&answer, |report: RoutesReport| {
        let mut text = String::new();
        if report.adverts.is_empty() {
            let _ = writeln!(text, "{} announces no prefixes: it has no `anycast.prefixes`", report.node);
        }
        for advert in &report.adverts {
            let _ = writeln!(text, "{}", line(advert));
        }
        if !report.decider.is_empty() {
            let ago = report.decided_ago_ms;
            let _ = writeln!(text, "decided by {} for the PoP, {ago} ms ago", report.decider);
        }
        for note in &report.notes {
            let _ = writeln!(text, "note    {note}");
        }
        if let Some(rpki) = &report.rpki {
            for one in &rpki.prefixes {
                let validity = one.validity.as_str().replace('_', " ");
                let _ = writeln!(text, "rpki    {} {validity}: {}", one.prefix, one.reason);
            }
            let age = rpki.age_s.map(|age| format!(", confirmed {age} s ago")).unwrap_or_default();
            let source = rpki.fault.as_ref().unwrap_or(&rpki.validator);
            let _ = writeln!(text, "rtr     {source}{age}");
        }
        for router in report.routers.iter().flatten() {
            let phase = cell(&json!(router.phase));
            let _ = write!(text, "router  {} {phase}, advertised {}", router.router, router.advertised.len());
            if !router.withheld.is_empty() {
                let _ = write!(text, ", {} more exceed prefixes_max", router.withheld.len());
            }
            text.extend(router.fault.as_ref().map(|fault| format!(": {fault}")));
            text.push('\n');
        }
        // An earlier release reports none.
        if let Ok(flows) = FlowsReport::deserialize(&answer["flows"]) {
            write_flows(&mut text, &flows);
        }
        for pop in &report.pops {
            let (load, what) = pop.report.pressure.tightest();
            let _ = writeln!(
                text,
                "pop     {} {}, {}, {} nodes, capacity {}, {} % ({what})",
                pop.name,
                health(pop.report.fitness),
                if pop.report.is_announced { "announced" } else { "not announced" },
                pop.report.nodes,
                pop.report.capacity,
                load / 10,
            );
        }
        for pop in &report.weights.pops {
            let _ = writeln!(text, "dns     {} weight {}: {}", pop.name, pop.weight, pop.reason);
        }
        text
    })
}

fn write_flows(text: &mut String, flows: &FlowsReport) {
    if flows.quic.state != PassingState::Off {
        let (own, moved) = (flows.own_connections, flows.moved_connections);
        let _ = writeln!(text, "flows   {own} own connections, {moved} TCP connections of other nodes");
    }
    for (protocol, passing) in [("TCP", &flows.tcp), ("QUIC", &flows.quic)] {
        let (passed, received) = (passing.passed, passing.received);
        let _ = match passing.state {
            PassingState::Off => Ok(()),
            PassingState::On => {
                writeln!(text, "flows   {protocol}: {passed} packets passed on, {received} received")
            }
            PassingState::Failed => writeln!(text, "flows   {protocol}: moved connections break"),
        };
    }
    if flows.banned_networks > 0 || flows.banned_packets > 0 {
        let (networks, packets) = (flows.banned_networks, flows.banned_packets);
        let _ = writeln!(text, "bans    {networks} networks in the kernel, {packets} packets dropped");
    }
    if let Some(problem) = &flows.problem {
        let _ = writeln!(text, "note    {problem}");
    }
}

pub(crate) fn blackholes(Blackholes { blackholes }: Blackholes) -> String {
    if blackholes.is_empty() {
        return "there are no blackholes".to_owned();
    }
    let names = |nodes: Vec<String>| if nodes.is_empty() { "-".to_owned() } else { nodes.join(", ") };
    let row = |BlackholeStatus { address, pop, until, announced, lacking }| {
        [
            address.to_string(),
            pop.unwrap_or_else(|| "all".to_owned()),
            until,
            names(announced),
            names(lacking),
        ]
    };
    table(
        ["ADDRESS", "POP", "UNTIL", "ANNOUNCED BY", "LACKING AT"].map(Left),
        blackholes.into_iter().map(row),
    )
}

fn health(fitness: Fitness) -> &'static str {
    match fitness {
        Fitness::Failed => "unhealthy",
        Fitness::Degraded => "degraded",
        Fitness::Draining => "draining",
        Fitness::Healthy => "healthy",
    }
}

fn line(advert: &Advert) -> String {
    let Some(Attributes { prepends, local_preference, med, communities, large_communities, .. }) =
        &advert.attributes
    else {
        return format!("{}  {}", advert.prefix, advert.reason);
    };
    let mut text = format!("{}  med {med} prepends {prepends} pref {local_preference}", advert.prefix);
    for community in communities {
        let _ = write!(text, " {community}");
    }
    for community in large_communities {
        let _ = write!(text, " {community}");
    }
    let _ = write!(text, "\n    {}", advert.reason);
    text
}

pub(crate) fn drain(status: DrainStatus, is_pop: bool) -> String {
    let what = if is_pop { "the PoP" } else { "the node" };
    let mut text = match status.state {
        DrainState::Off => format!("{what} is ready for clients"),
        DrainState::Staged => {
            format!("{what} is not drained yet: it begins by itself when the neighbours have room")
        }
        DrainState::Draining => format!("{what} is draining"),
        DrainState::Drained => format!("{what} is drained"),
    };
    for note in &status.notes {
        let _ = write!(text, "\n    {note}");
    }
    text
}
