//! Generates BIRD configurations.

use std::{fmt::Write, net::Ipv4Addr};

use super::{Anycast, BFD_MULTIPLIER, DRAIN, LEVELS, Provider, SUBNETS_FROM};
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
        let channel = "import where net ~ SERVICE; export none;";
        text += &neighbour(&name, (own, asn), (*node, asn), "passive; direct;", channel);
    }
    for provider in &anycast.providers {
        let channel = "import where net ~ CLIENTS; export filter service; next hop self;";
        text +=
            &neighbour(&named(&provider.name), (own, asn), (provider.router(), provider.asn), "", channel);
    }
    text
}

/// The router of a provider.
pub fn provider(anycast: &Anycast, provider: &Provider, pops: &[Router]) -> String {
    let own = (provider.router(), provider.asn);
    let mut text = common(anycast, own.0, "");
    _ = writeln!(text, "protocol static own {{ ipv4; route {}/24 unreachable; }}", provider.subnet);
    for router in pops {
        let name = named(&router.pop);
        let rank = provider.prefers.iter().position(|pop| *pop == router.pop).unwrap_or(pops.len());
        let usual = USUAL - NEARER * rank;
        _ = writeln!(
            text,
            "filter from_{name} {{\n  if net !~ SERVICE then reject;\n  bgp_local_pref = {usual};"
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
        let channel = format!("import filter from_{name}; export where net ~ CLIENTS;");
        text += &neighbour(&name, own, (super::last(router.subnet, 254), anycast.asn), "", &channel);
    }
    for peer in anycast.providers.iter().filter(|peer| peer.name != provider.name) {
        // A provider exports its clients and PoPs to peers, but never other peers' routes.
        let channel = format!(
            "import filter {{ if net !~ SERVICE && net !~ CLIENTS then reject; bgp_local_pref = {PEER}; accept; }};
             export filter {{ if source = RTS_STATIC || bgp_local_pref != {PEER} then accept; reject; }};"
        );
        text += &neighbour(&named(&peer.name), own, (peer.router(), peer.asn), "", &channel);
    }
    text
}

fn common(anycast: &Anycast, own: Ipv4Addr, kernel: &str) -> String {
    let service = anycast.prefixes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let clients = anycast
        .providers
        .iter()
        .map(|provider| format!("{}/24", provider.subnet))
        .collect::<Vec<_>>()
        .join(", ");
    let bfd_ms = anycast.bfd_ms;
    // A MED goes to another AS only if an export filter sets it.
    format!(
        "router id {own};
define SERVICE = [ {service} ];
define CLIENTS = [ {clients} ];
filter service {{
  if net !~ SERVICE then reject;
  if defined(bgp_med) then bgp_med = bgp_med;
  accept;
}}
protocol device {{ scan time 1; }}
protocol bfd {{ interface \"*\" {{ interval {bfd_ms} ms; multiplier {BFD_MULTIPLIER}; }}; }}
protocol kernel {{ {kernel} ipv4 {{ import none; export where source = RTS_BGP; }}; }}
"
    )
}

/// A BGP session with timers of seconds instead of the usual minutes.
fn neighbour(name: &str, own: (Ipv4Addr, u32), other: (Ipv4Addr, u32), more: &str, channel: &str) -> String {
    format!(
        "protocol bgp {name} {{
  local {} as {};
  neighbor {} as {};
  {more}
  bfd on; hold time 9; connect retry time 2; connect delay time 1; error wait time 1,4;
  ipv4 {{ {channel} }};
}}
",
        own.0, own.1, other.0, other.1
    )
}
