//! A topology's anycast prefixes and transit providers.

use std::{collections::BTreeSet, net::Ipv4Addr, str::FromStr};

use anyhow::{Context, bail, ensure};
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

/// `[anycast]`: it needs a network of namespaces, and BIRD.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Anycast {
    pub asn: u32,
    /// The BFD interval. Three missed packets end a session, even if the whole machine stalled, so tests that do not
    /// measure detection use a longer one.
    #[serde(default = "bfd_ms")]
    pub bfd_ms: u32,
    /// The service prefixes. The first address of each is on every node.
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
pub struct Prefix {
    pub network: Ipv4Addr,
    pub length: u8,
}

impl Prefix {
    /// The address in the prefix on which nodes serve.
    pub fn vip(self) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.network.to_bits() + u32::from(self.length < 32))
    }

    fn overlaps(self, other: Self) -> bool {
        let mask = mask(self.length.min(other.length));
        self.network.to_bits() & mask == other.network.to_bits() & mask
    }
}

impl std::fmt::Display for Prefix {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.network, self.length)
    }
}

impl FromStr for Prefix {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let wrong = || format!("{text:?} is not an IPv4 prefix, such as 198.18.0.0/27");
        let (network, length) = text.split_once('/').with_context(wrong)?;
        let (network, length): (Ipv4Addr, u8) =
            (network.parse().with_context(wrong)?, length.parse().with_context(wrong)?);
        ensure!((8..=32).contains(&length), "{text:?}: the length must be from 8 to 32");
        ensure!(network.to_bits() & !mask(length) == 0, "{text:?} has bits beyond its length");
        Ok(Self { network, length })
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

fn mask(length: u8) -> u32 {
    u32::MAX.checked_shl(32 - u32::from(length)).unwrap_or(0)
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
            ensure!(
                prefix.network.octets()[0] != 10,
                "`anycast.prefixes[{at}]`: {prefix} lies in 10.0.0.0/8, of which the network is made"
            );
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
