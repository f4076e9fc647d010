//! Generates BIRD configurations.

use std::{
    fmt::Write,
    net::{IpAddr, Ipv4Addr},
};

use ipnet::IpNet;

use super::{Anycast, BFD_MULTIPLIER, DRAIN, LEVELS, Provider, SUBNETS_FROM, ipv6};
use crate::net::Router;

/// The step in local preference between PoPs of adjacent rank.
const NEARER: usize = 10;
/// The local preference that each community level subtracts.
const LEVEL: usize = 3_000;
/// The local preference of the nearest healthy PoP.
const USUAL: usize = 20_000;
/// A peer's route ranks below every PoP except a drained one (0).
const PEER: usize = 100;

// A level outweighs all distances, and a PoP at the last level is still better than a peer.
const _: () = {
    let distance = NEARER * SUBNETS_FROM as usize;
    assert!(LEVEL > distance && USUAL - LEVEL * LEVELS as usize - distance > PEER);
};

/// The name of the protocol with a PoP or provider.
pub fn named(name: &str) -> String {
    format!("with_{}", name.replace(['-', '.'], "_"))
}

/// The name of the protocol with a node.
pub fn node(address: Ipv4Addr) -> String {
    format!("node{}", address.octets()[3])
}

/// The router of a PoP; its nodes have these addresses.
pub fn pop(anycast: &Anycast, router: &Router, nodes: &[Ipv4Addr]) -> String {
    let (own, asn) = (super::last(router.subnet, 254), anycast.asn);
    // Nodes with equal routes share traffic by ECMP.
    let mut text = common(anycast, own, "merge paths on;");
    for node in nodes {
        let name = self::node(*node);
        let channel = "import where is_service(); export none;";
        text += &neighbour(anycast, &name, (own, asn), (*node, asn), "passive; direct;", channel);
    }
    for provider in &anycast.providers {
        let channel = "import where is_of_clients(); export filter service; next hop self;";
        text += &neighbour(
            anycast,
            &named(&provider.name),
            (own, asn),
            (provider.router(), provider.asn),
            "",
            channel,
        );
    }
    text
}

/// The router of a provider.
pub fn provider(anycast: &Anycast, provider: &Provider, pops: &[Router]) -> String {
    let own = (provider.router(), provider.asn);
    let mut text = common(anycast, own.0, "");
    for family in families(anycast) {
        let ranges = ranges(provider).into_iter().filter(|range| family_of(range.addr()) == family);
        let routes: String = ranges.map(|range| format!(" route {range} unreachable;")).collect();
        _ = writeln!(text, "protocol static own_{family} {{ {family};{routes} }}");
    }
    for router in pops {
        let name = named(&router.pop);
        let rank = provider.prefers.iter().position(|pop| *pop == router.pop).unwrap_or(pops.len());
        let usual = USUAL - NEARER * rank;
        _ = writeln!(
            text,
            "filter from_{name} {{\n  if !is_service() then reject;\n  bgp_local_pref = {usual};"
        );
        for level in 1..=LEVELS {
            let less = usual - LEVEL * usize::from(level);
            let community = provider.level(level).replace(':', ",");
            _ = writeln!(text, "  if ({community}) ~ bgp_community then bgp_local_pref = {less};");
        }
        for gone in ["65535,0".to_owned(), format!("{},{DRAIN}", anycast.asn)] {
            _ = writeln!(text, "  if ({gone}) ~ bgp_community then bgp_local_pref = 0;");
        }
        text.push_str("  accept;\n}\n");
        let channel = format!("import filter from_{name}; export where is_of_clients();");
        text += &neighbour(anycast, &name, own, (super::last(router.subnet, 254), anycast.asn), "", &channel);
    }
    for peer in anycast.providers.iter().filter(|peer| peer.name != provider.name) {
        // A provider exports its clients and PoPs to peers, but never other peers' routes.
        let channel = format!(
            "import filter {{ if !is_service() && !is_of_clients() then reject; bgp_local_pref = {PEER}; accept; }};
             export filter {{ if source = RTS_STATIC || bgp_local_pref != {PEER} then accept; reject; }};"
        );
        text += &neighbour(anycast, &named(&peer.name), own, (peer.router(), peer.asn), "", &channel);
    }
    text
}

fn common(anycast: &Anycast, own: Ipv4Addr, kernel: &str) -> String {
    let is_service = is_one_of(anycast.prefixes.iter());
    let is_of_clients = is_one_of(anycast.providers.iter().flat_map(ranges));
    let bfd_ms = anycast.bfd_ms;
    // A MED goes to another AS only if an export filter sets it.
    let mut text = format!(
        "router id {own};
function is_service() {{ return {is_service}; }}
function is_of_clients() {{ return {is_of_clients}; }}
filter service {{
  if !is_service() then reject;
  if defined(bgp_med) then bgp_med = bgp_med;
  accept;
}}
protocol device {{ scan time 1; }}
protocol bfd {{ interface \"*\" {{ interval {bfd_ms} ms; multiplier {BFD_MULTIPLIER}; }}; }}
"
    );
    for family in families(anycast) {
        let channel = "import none; export where source = RTS_BGP;";
        _ = writeln!(text, "protocol kernel {{ {kernel} {family} {{ {channel} }}; }}");
    }
    text
}

/// A condition on a route's prefix. A set of BIRD cannot hold both families.
fn is_one_of(prefixes: impl Iterator<Item = impl std::fmt::Display>) -> String {
    prefixes.map(|prefix| format!("net = {prefix}")).collect::<Vec<_>>().join(" || ")
}

/// What a provider announces. The IPv6 range includes its IPv6 crowd.
fn ranges(provider: &Provider) -> [IpNet; 3] {
    let subnet = IpAddr::from(provider.subnet);
    [IpNet::new_assert(subnet, 24), provider.crowd_of(subnet), ipv6::range(provider.subnet)]
}

fn families(anycast: &Anycast) -> Vec<&'static str> {
    anycast.vip_of_each_family().into_iter().map(family_of).collect()
}

fn family_of(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "ipv4" } else { "ipv6" }
}

/// A BGP session over IPv4 for all families, with timers of seconds instead of the usual minutes.
fn neighbour(
    anycast: &Anycast,
    name: &str,
    own: (Ipv4Addr, u32),
    other: (Ipv4Addr, u32),
    more: &str,
    channel: &str,
) -> String {
    let mut channels = String::new();
    for vip in anycast.vip_of_each_family() {
        let next_hop = if vip.is_ipv4() { own.0.into() } else { IpAddr::from(ipv6::on_link(own.0, other.0)) };
        _ = writeln!(channels, "  {} {{ {channel} next hop address {next_hop}; }};", family_of(vip));
    }
    format!(
        "protocol bgp {name} {{
  local {} as {};
  neighbor {} as {};
  {more}
  bfd on; hold time 9; connect retry time 2; connect delay time 1; error wait time 1,4;
{channels}}}
",
        own.0, own.1, other.0, other.1
    )
}
