//! A topology's anycast prefixes and transit providers.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    str::FromStr,
};

use anyhow::{Context, bail, ensure};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::{Topology, check::check_name};

/// This is the node's own limit.
const PREFIXES_MAX: usize = 32;
/// Each has two namespaces, and an uplink to every PoP.
const PROVIDERS_MAX: usize = 4;
/// A community's first half is an AS number of 16 bits (RFC 1997).
const ASN_MAX: u32 = 65_534;
/// The default gives a detection time of 300 ms.
const BFD_MS: u32 = 100;
/// This is the node's own limit.
const BFD_MS_MAX: u32 = 60_000;
/// The keys that the testbed generates for each node.
const OWN_KEYS: [&str; 4] = ["prefixes", "providers", "bgp", "communities"];
/// The addresses of nodes, routers and clients.
const OWN_RANGES: [IpNet; 2] = [
    IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 0)), 8),
    IpNet::new_assert(IpAddr::V6(Ipv6Addr::new(0xfd01, 0, 0, 0, 0, 0, 0, 0)), 16),
];

/// `[anycast]`: it needs a network of namespaces, and BIRD.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Anycast {
    pub asn: u32,
    /// The BFD interval. Three missed packets end a session, even if the whole machine stalled, so tests that do not
    /// measure detection use a longer one.
    #[serde(default = "bfd_ms")]
    pub bfd_ms: u32,
    /// The service prefixes. The first address of each is on every node. One of IPv6 makes the network dual-stack.
    pub prefixes: Vec<Prefix>,
    /// The providers; all PoPs are connected to all of them, and they to each other.
    pub providers: Vec<Provider>,
}

fn bfd_ms() -> u32 {
    BFD_MS
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Provider {
    pub name: String,
    pub asn: u32,
    /// All PoPs, the nearest to its clients first.
    pub prefers: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Prefix(IpNet);

impl Prefix {
    /// The address in the prefix on which nodes serve.
    pub fn vip(self) -> IpAddr {
        let has_room = self.0.prefix_len() < self.0.max_prefix_len();
        match self.0.network() {
            IpAddr::V4(network) => Ipv4Addr::from_bits(network.to_bits() + u32::from(has_room)).into(),
            IpAddr::V6(network) => Ipv6Addr::from_bits(network.to_bits() + u128::from(has_room)).into(),
        }
    }

    fn overlaps(self, other: Self) -> bool {
        self.0.contains(&other.0) || other.0.contains(&self.0)
    }
}

impl std::fmt::Display for Prefix {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for Prefix {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let wrong = || format!("{text:?} is not a prefix, such as 198.18.0.0/27 or 2001:db8::/48");
        let net: IpNet = text.parse().with_context(wrong)?;
        ensure!(net.prefix_len() >= 8, "{text:?}: the length must be from 8 to {}", net.max_prefix_len());
        ensure!(net == net.trunc(), "{text:?} has bits beyond its length");
        Ok(Self(net))
    }
}

impl TryFrom<String> for Prefix {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse().map_err(|error| format!("{error:#}"))
    }
}

impl From<Prefix> for String {
    fn from(prefix: Prefix) -> Self {
        prefix.to_string()
    }
}

impl Topology {
    pub(super) fn check_anycast(&self) -> anyhow::Result<()> {
        let Some(anycast) = &self.anycast else { return Ok(()) };
        let in_node = self.node.get("anycast").and_then(toml::Value::as_table);
        for key in OWN_KEYS {
            let is_said = in_node.is_some_and(|table| table.contains_key(key));
            ensure!(!is_said, "`node.anycast.{key}` is set by the testbed: see `anycast`");
        }
        let prefixes = &anycast.prefixes;
        let count = prefixes.len();
        ensure!(
            (1..=PREFIXES_MAX).contains(&count),
            "`anycast.prefixes`: {count}; 1 to {PREFIXES_MAX} are allowed"
        );
        for (at, prefix) in prefixes.iter().enumerate() {
            if let Some(own) = OWN_RANGES.into_iter().find(|own| prefix.overlaps(Prefix(*own))) {
                bail!("`anycast.prefixes[{at}]`: {prefix} lies in {own}, of which the network is made");
            }
            if let Some(other) = prefixes[..at].iter().find(|other| prefix.overlaps(**other)) {
                bail!("`anycast.prefixes[{at}]`: {prefix} overlaps {other}");
            }
        }
        let count = anycast.providers.len();
        ensure!(
            (1..=PROVIDERS_MAX).contains(&count),
            "`anycast.providers`: {count}; 1 to {PROVIDERS_MAX} are allowed"
        );
        ensure!(
            (10..=BFD_MS_MAX).contains(&anycast.bfd_ms),
            "`anycast.bfd_ms`: {} is not from 10 to {BFD_MS_MAX}",
            anycast.bfd_ms
        );
        let mut numbers = BTreeSet::from([anycast.asn]);
        let mut names: BTreeSet<&str> = self.pops.iter().map(|pop| pop.name.as_str()).collect();
        ensure!(
            (1..=ASN_MAX).contains(&anycast.asn),
            "`anycast.asn`: {} is not from 1 to {ASN_MAX}",
            anycast.asn
        );
        for (at, provider) in anycast.providers.iter().enumerate() {
            let at = |key: &str| format!("`anycast.providers[{at}].{key}`");
            check_name(&provider.name).with_context(|| at("name"))?;
            ensure!(names.insert(&provider.name), "{}: {:?} is taken", at("name"), provider.name);
            let asn = provider.asn;
            ensure!((1..=ASN_MAX).contains(&asn), "{}: {asn} is not from 1 to {ASN_MAX}", at("asn"));
            ensure!(numbers.insert(asn), "{}: {asn} is taken", at("asn"));
            let mut preferred: Vec<&str> = provider.prefers.iter().map(String::as_str).collect();
            let mut pops: Vec<&str> = self.pops.iter().map(|pop| pop.name.as_str()).collect();
            preferred.sort_unstable();
            pops.sort_unstable();
            ensure!(preferred == pops, "{}: each PoP once: {}", at("prefers"), pops.join(", "));
        }
        Ok(())
    }
}
