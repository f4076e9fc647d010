//! Anycast in a network: every PoP's router runs BIRD, and so do providers with clients behind them.
//!
//! ```text
//!        clients of transit-a 10.B.240.1          clients of transit-b 10.B.241.1
//!                 |                                        |
//!        transit-a 10.B.240.254 ------ peering ----- transit-b 10.B.241.254
//!              |        |    \________________    _________/   |
//!              |        |                     \  /             |
//!           router of lon 10.B.1.254       router of ams 10.B.2.254
//!              |        |                     |
//!            lon-1    lon-2                 ams-1          each with all service addresses on `lo`
//! ```
//!
//! Nodes speak BGP to the router of their PoP, inside one AS; routers to all providers. All have BFD. A provider
//! prefers PoPs in the order of the topology, obeys its communities (and graceful shutdown, RFC 8326) with its local
//! preference, and prefers any PoP to its peers. Mesh traffic still uses the WAN emulator.
//!
//! With an IPv6 service prefix, each link above also has [IPv6 addresses](ipv6), and each BGP session carries both families.

pub mod bird;
mod config;
pub mod counters;
mod create;
mod ipv6;
mod provider;
pub mod trace;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

pub(super) use self::create::create;
use super::{Router, State, ip};
use crate::topology::{self, Prefix};

/// `10.B.240.0/24` is the first provider's.
pub const SUBNETS_FROM: u8 = 240;
/// Communities of a provider: from `ASN:101` on, each is a level; the mildest first.
pub const LEVELS: u16 = 3;
/// A drained node sends the community `ASN:900` along with graceful shutdown.
pub const DRAIN: u16 = 900;

/// The number of missed BFD packets that ends a session.
const BFD_MULTIPLIER: u8 = 3;
/// A node detects its own stalled runtime after this many BFD intervals.
const BFD_STALL: u32 = 20;

const BIRD_TIMEOUT: Duration = Duration::from_secs(20);
const STEP: Duration = Duration::from_millis(50);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Anycast {
    pub asn: u32,
    /// The BFD interval.
    pub bfd_ms: u32,
    pub prefixes: Vec<Prefix>,
    pub providers: Vec<Provider>,
    /// The control sockets of BIRD, by PoP and provider.
    pub birds: BTreeMap<String, PathBuf>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Provider {
    pub name: String,
    pub asn: u32,
    /// All PoPs, the nearest first.
    pub prefers: Vec<String>,
    /// The namespace of its router.
    pub namespace: String,
    /// The namespace of its clients.
    pub clients: String,
    /// Its addresses: a /24.
    pub subnet: Ipv4Addr,
}

impl Provider {
    pub fn router(&self) -> Ipv4Addr {
        last(self.subnet, 254)
    }

    pub fn client(&self) -> Ipv4Addr {
        last(self.subnet, 1)
    }

    /// The address from which its clients reach a service address.
    pub fn client_of(&self, vip: IpAddr) -> IpAddr {
        match vip {
            IpAddr::V4(_) => self.client().into(),
            IpAddr::V6(_) => ipv6::on_link(self.client(), self.router()).into(),
        }
    }

    /// The sources of floods towards a service address. The provider announces this range, and discards what is sent to it.
    pub fn crowd_of(&self, vip: IpAddr) -> IpNet {
        match vip {
            // 100.64.0.0/10 is for the customers of providers (RFC 6598).
            IpAddr::V4(_) => {
                let number = self.subnet.octets()[2] - SUBNETS_FROM;
                IpNet::new_assert(Ipv4Addr::new(100, 64 + number, 0, 0).into(), 16)
            }
            IpAddr::V6(_) => ipv6::spare_range(self.subnet),
        }
    }

    /// The community that lowers a route's preference. Levels start at 1.
    pub fn level(&self, level: u16) -> String {
        format!("{}:{}", self.asn, 100 + level)
    }
}

impl Anycast {
    /// Assigns names and addresses.
    pub(super) fn plan(
        anycast: &topology::Anycast,
        prefix: &str,
        second: u8,
        pops: &[Router],
        dir: &Path,
    ) -> Self {
        let provider = |(provider, number): (&topology::Provider, u8)| Provider {
            name: provider.name.clone(),
            asn: provider.asn,
            prefers: provider.prefers.clone(),
            // No name of a topology has a dot.
            namespace: format!("{prefix}{}.router", provider.name),
            clients: format!("{prefix}{}.clients", provider.name),
            subnet: Ipv4Addr::new(10, second, number, 0),
        };
        let providers: Vec<Provider> = anycast.providers.iter().zip(SUBNETS_FROM..).map(provider).collect();
        let names =
            pops.iter().map(|router| &router.pop).chain(providers.iter().map(|provider| &provider.name));
        let birds = names.map(|name| (name.clone(), dir.join("bird").join(format!("{name}.ctl")))).collect();
        let (asn, bfd_ms, prefixes) = (anycast.asn, anycast.bfd_ms, anycast.prefixes.clone());
        Self { asn, bfd_ms, prefixes, providers, birds }
    }

    /// Checks that this machine has namespaces, BIRD and `tc`.
    pub fn is_possible() -> Result<()> {
        ip::is_possible()?;
        for (program, version, package) in [("bird", "--version", "bird2"), ("tc", "-V", "iproute2")] {
            let answer = Command::new(program).arg(version).output();
            ensure!(answer.is_ok(), "the command {program} (package {package}) is not available");
        }
        Ok(())
    }

    /// All namespaces of providers.
    pub(super) fn namespaces(&self) -> impl Iterator<Item = String> {
        self.providers.iter().flat_map(|provider| [provider.namespace.clone(), provider.clients.clone()])
    }

    /// The service addresses.
    pub fn vips(&self) -> Vec<IpAddr> {
        self.prefixes.iter().map(|prefix| prefix.vip()).collect()
    }

    /// The first service address of each family that has one.
    pub fn vip_of_each_family(&self) -> Vec<IpAddr> {
        let first = |is_of_family: fn(&IpAddr) -> bool| self.vips().into_iter().find(is_of_family);
        [first(IpAddr::is_ipv4), first(IpAddr::is_ipv6)].into_iter().flatten().collect()
    }

    fn has_ipv6(&self) -> bool {
        self.vips().iter().any(IpAddr::is_ipv6)
    }

    /// The BFD detection time.
    pub fn silence(&self) -> Duration {
        Duration::from_millis(self.bfd_ms.into()) * BFD_MULTIPLIER.into()
    }

    /// The routes that a router has, by PoP or provider.
    pub fn routes(&self, of: &str) -> Result<Vec<bird::Route>> {
        let socket = self.birds.get(of).with_context(|| format!("there is no router of {of:?}"))?;
        bird::routes(socket)
    }

    /// The part of a node's `[anycast]` section that the testbed generates.
    pub fn node(&self, address: Ipv4Addr) -> toml::Table {
        let list = |texts: Vec<String>| toml::Value::from(texts);
        let table = |pairs: Vec<(&str, toml::Value)>| -> toml::Table {
            pairs.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
        };
        let provider = |provider: &Provider| {
            let levels = (1..=LEVELS).map(|level| provider.level(level)).collect();
            toml::Value::from(table(vec![("name", provider.name.clone().into()), ("levels", list(levels))]))
        };
        let bfd = table(vec![
            ("interval_ms", self.bfd_ms.into()),
            ("multiplier", BFD_MULTIPLIER.into()),
            ("stall_ms", self.bfd_ms.saturating_mul(BFD_STALL).clamp(500, 600_000).into()),
        ]);
        let mut peer = table(vec![
            ("address", last(address, 254).to_string().into()),
            ("local", address.to_string().into()),
            ("asn", self.asn.into()),
            ("bfd", bfd.into()),
        ]);
        if self.has_ipv6() {
            let next_hop = ipv6::on_link(address, last(address, 254));
            peer.insert("next_hop_v6".to_owned(), next_hop.to_string().into());
        }
        let bgp = table(vec![
            ("asn", self.asn.into()),
            ("router_id", address.to_string().into()),
            ("peers", vec![toml::Value::from(peer)].into()),
        ]);
        table(vec![
            ("prefixes", list(self.prefixes.iter().map(Prefix::to_string).collect())),
            ("communities", list(vec![format!("{}:1", self.asn)])),
            ("providers", self.providers.iter().map(provider).collect::<Vec<_>>().into()),
            ("bgp", bgp.into()),
            ("drain", table(vec![("community", format!("{}:{DRAIN}", self.asn).into())]).into()),
        ])
    }

    /// Waits until the PoP routers have every prefix from each node, and the providers have it from each PoP.
    pub async fn announced(&self, nodes: &[(String, IpAddr)], time_limit: Duration) -> Result<()> {
        let mut wanted: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (pop, address) in nodes {
            let IpAddr::V4(address) = address else { bail!("{address} is not an address of this network") };
            wanted.entry(pop.clone()).or_default().insert(config::node(*address));
            for provider in &self.providers {
                wanted.entry(provider.name.clone()).or_default().insert(config::named(pop));
            }
        }
        let anycast = self.clone();
        spawn_blocking(move || {
            let began = Instant::now();
            wanted.iter().try_for_each(|(router, by)| {
                loop {
                    let lacking = anycast.lacking(router, by)?;
                    if lacking.is_empty() {
                        return Ok(());
                    }
                    if began.elapsed() > time_limit {
                        bail!("after {time_limit:.0?} the router of {router} has no {}", lacking.join(", "));
                    }
                    std::thread::sleep(STEP);
                }
            })
        })
        .await?
    }

    /// Describes a missing BFD session, or a provider that does not prefer its nearest PoP.
    pub fn amiss(&self, nodes: &[(String, IpAddr)]) -> Result<Option<String>> {
        for (pop, address) in nodes {
            let socket = self.birds.get(pop).with_context(|| format!("there is no router of {pop:?}"))?;
            let sessions = bird::ask(socket, "show bfd sessions")?;
            let is_up = |line: &str| {
                let mut words = line.split_whitespace();
                words.next() == Some(&address.to_string()) && words.nth(1) == Some("Up")
            };
            if !sessions.lines().any(is_up) {
                return Ok(Some(format!("{pop} has no BFD with {address}")));
            }
        }
        for provider in &self.providers {
            let nearest = provider.prefers.first().map(|pop| config::named(pop));
            let routes = self.routes(&provider.name)?;
            for prefix in self.prefixes.iter().map(Prefix::to_string) {
                let best = routes.iter().find(|route| route.prefix == prefix && route.is_best);
                if best.map(|route| &route.by) != nearest.as_ref() {
                    return Ok(Some(format!("{} has {prefix} by {best:?}", provider.name)));
                }
            }
        }
        Ok(None)
    }

    /// Whether the router of a PoP has any route from this node.
    pub fn is_announcing(&self, pop: &str, node: IpAddr) -> Result<bool> {
        let IpAddr::V4(node) = node else { bail!("{node} is not an address of this network") };
        Ok(self.routes(pop)?.iter().any(|route| route.by == config::node(node)))
    }

    /// The routes that a router is missing.
    fn lacking(&self, router: &str, by: &BTreeSet<String>) -> Result<Vec<String>> {
        let routes = self.routes(router)?;
        let has: BTreeSet<(&str, &str)> =
            routes.iter().map(|route| (route.prefix.as_str(), route.by.as_str())).collect();
        let prefixes: Vec<String> = self.prefixes.iter().map(Prefix::to_string).collect();
        let wanted = by.iter().flat_map(|by| prefixes.iter().map(move |prefix| (prefix, by)));
        let lacking = wanted.filter(|(prefix, by)| !has.contains(&(prefix.as_str(), by.as_str())));
        Ok(lacking.map(|(prefix, by)| format!("{prefix} of {by}")).collect())
    }
}

impl State {
    pub fn anycast(&self) -> Result<&Anycast> {
        self.anycast.as_ref().context("the topology has no `anycast`")
    }

    /// Sets the carrier of an uplink. Both ends notice at once.
    pub async fn carrier(&self, pop: &str, provider: &str, has: bool) -> Result<()> {
        let [(router, veth), _] = self.veth(pop, provider)?;
        let to = if has { "up" } else { "down" };
        spawn_blocking(move || ip::run(&["-n", &router, "link", "set", &veth, to]).map(drop)).await?
    }

    /// Starts or stops silently dropping all packets on an uplink.
    pub async fn blackhole(&self, pop: &str, provider: &str, drops: bool) -> Result<()> {
        let ends = self.veth(pop, provider)?;
        spawn_blocking(move || {
            ends.iter().try_for_each(|(namespace, veth)| {
                if drops {
                    tc(&["-n", namespace, "qdisc", "replace", "dev", veth, "root", "blackhole"])
                } else {
                    tc(&["-n", namespace, "qdisc", "del", "dev", veth, "root"])
                }
            })
        })
        .await?
    }

    /// Restores all uplinks.
    pub(super) fn heal_uplinks(&self) -> Result<()> {
        let Some(anycast) = &self.anycast else { return Ok(()) };
        for router in self.routers.iter().enumerate() {
            for provider in anycast.providers.iter().enumerate() {
                let [(near, up), (far, down)] = create::veth(router, provider);
                ip::run(&["-n", &near, "link", "set", &up, "up"])?;
                tc(&["-n", &near, "qdisc", "del", "dev", &up, "root"])?;
                tc(&["-n", &far, "qdisc", "del", "dev", &down, "root"])?;
            }
        }
        Ok(())
    }

    /// Finds the ends of an uplink by name.
    fn veth(&self, pop: &str, provider: &str) -> Result<[(String, String); 2]> {
        let providers = &self.anycast()?.providers;
        let names = || providers.iter().map(|provider| provider.name.as_str()).collect::<Vec<_>>().join(", ");
        let found = self.routers.iter().enumerate().find(|(_, router)| router.pop == pop);
        let router = found.with_context(|| format!("there is no PoP {pop:?}"))?;
        let found = providers.iter().enumerate().find(|(_, known)| known.name == provider);
        let provider =
            found.with_context(|| format!("there is no provider {provider:?}; there are {}", names()))?;
        Ok(create::veth(router, provider))
    }
}

fn tc(arguments: &[&str]) -> Result<()> {
    let output = Command::new("tc").args(arguments).output().context("tc")?;
    let said = String::from_utf8_lossy(&output.stderr);
    // Deleting a qdisc that does not exist is harmless.
    let is_harmless = arguments.contains(&"del") && said.contains("handle of zero");
    ensure!(output.status.success() || is_harmless, "tc {}: {}", arguments.join(" "), said.trim());
    Ok(())
}

fn last(network: Ipv4Addr, last: u8) -> Ipv4Addr {
    let [first, second, third, _] = network.octets();
    Ipv4Addr::new(first, second, third, last)
}
