//! Whether this machine answers at a prefix. A node whose prefix is on none of its addresses draws clients to itself
//! whom the kernel then drops, while its neighbours would serve them.
//!
//! A prefix is here when an interface has an address of it, or when a `local` route leads some of it to this machine
//! (`ip route add local 192.0.2.0/24 dev lo`). That it is not here is no proof that nobody answers, and routes that
//! worked are not to go with an upgrade. So, unless the operator says what to do ([`WithoutAddress`]):
//!
//! | what the node knows | what it does |
//! | --- | --- |
//! | the next hop is another machine, or the router is on this one | announces: others answer |
//! | no door leads to a router | it is all the same |
//! | the prefix was here, and is not any more | withdraws |
//! | its own BGP leads clients here, and nothing rewrites addresses | announces nothing |
//! | this kernel does NAT, or BIRD or ExaBGP speak for it, from wherever they are | announces, and says so |

use std::{collections::BTreeSet, net::IpAddr, path::Path, time::Duration};

use futures_util::TryStreamExt;
use rtnetlink::{
    Handle, RouteMessageBuilder, new_connection,
    packet_route::{address::AddressAttribute, route::RouteType},
};
use starling_proto::traffic::Prefix;
use tokio::time::timeout;

use super::{Settings, bgp};

/// The kernel answers at once; who does not is no kernel that knows the question.
const LOOK_LIMIT: Duration = Duration::from_millis(500);

/// Where a kernel tells of what may rewrite addresses, in whatever namespace. Built in, `nf_nat` has no folder of its own;
/// connection tracking has, and without the file that only a loaded module has.
fn has_nat(modules: &Path) -> bool {
    let tracking = modules.join("nf_conntrack");
    modules.join("nf_nat").exists() || (tracking.exists() && !tracking.join("initstate").exists())
}

/// What becomes of a prefix of which this machine has no address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WithoutAddress {
    /// It is announced unless the node is sure that nobody answers.
    #[default]
    Auto,
    /// It is not announced.
    Withhold,
    /// It is announced: something in front of the node answers.
    Announce,
}

/// What this machine has of the prefixes, as it was seen last.
#[derive(Clone, Debug, Default)]
pub(super) struct LocalAddresses {
    addresses: BTreeSet<IpAddr>,
    absent: BTreeSet<Prefix>,
    /// Those that were here at some time.
    had: BTreeSet<Prefix>,
    has_nat: bool,
}

/// What is to be done with a prefix that is not here, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PrefixAction {
    Announce,
    Doubt(String),
    Withhold(String),
}

impl LocalAddresses {
    /// Looks again. What the kernel does not tell stays as it was; a prefix that was never seen counts as here.
    pub async fn look(&mut self, prefixes: &[Prefix]) {
        self.has_nat = has_nat(Path::new("/sys/module"));
        match timeout(LOOK_LIMIT, look(prefixes)).await {
            Ok(Ok((addresses, here))) => {
                self.absent = prefixes.iter().filter(|prefix| !here.contains(prefix)).copied().collect();
                (self.addresses, self.had) = (addresses, self.had.union(&here).copied().collect());
            }
            Ok(Err(error)) => {
                tracing::debug!(%error, "the addresses of this machine cannot be listed")
            }
            Err(_) => tracing::debug!("listing the addresses of this machine timed out"),
        }
    }

    /// What to do with a prefix that the node would announce.
    pub fn evaluate(&self, prefix: &Prefix, settings: &Settings) -> PrefixAction {
        if !self.absent.contains(prefix) || settings.without_address == WithoutAddress::Announce {
            return PrefixAction::Announce;
        }
        let why = format!(
            "no address of {prefix} is on this machine, so nobody would answer: `ip address add {}/{} dev lo`",
            host(prefix, settings),
            prefix.max_prefix_len(),
        );
        let has_sidecar = settings.bird.is_some() || settings.exabgp.is_some();
        match settings.without_address {
            WithoutAddress::Withhold => PrefixAction::Withhold(why),
            _ if self.leads_elsewhere(prefix, settings) => PrefixAction::Announce,
            _ if self.had.contains(prefix) => PrefixAction::Withhold(why),
            _ if !has_sidecar && settings.bgp.is_none() => PrefixAction::Announce,
            _ if self.has_nat || has_sidecar => PrefixAction::Doubt(format!(
                "{why}, or `anycast.without_address = \"announce\"` where something else does"
            )),
            _ => PrefixAction::Withhold(why),
        }
    }

    /// Whether clients that follow the route come to another machine, or nobody follows it but this one.
    fn leads_elsewhere(&self, prefix: &Prefix, settings: &Settings) -> bool {
        let is_ipv4 = prefix.addr().is_ipv4();
        let of_peer = |peer: &bgp::PeerSettings| {
            let next_hop =
                if is_ipv4 { peer.next_hop_v4.map(IpAddr::V4) } else { peer.next_hop_v6.map(IpAddr::V6) };
            peer.address.is_loopback() || next_hop.is_some_and(|next_hop| !self.addresses.contains(&next_hop))
        };
        let of_bird = settings.bird.as_ref().is_some_and(|bird| match is_ipv4 {
            true => bird.via_v4.is_some_and(|via| !self.addresses.contains(&via.into())),
            false => bird.via_v6.is_some_and(|via| !self.addresses.contains(&via.into())),
        });
        of_bird || settings.bgp.iter().flat_map(|speaker| &speaker.peers).any(of_peer)
    }
}

/// An address of a prefix that clients may be sent to: one that DNS answers with, or the first.
fn host(prefix: &Prefix, settings: &Settings) -> IpAddr {
    let places = settings.routes.places.values();
    let mut told = places.flat_map(|places| {
        let v4 = places.ipv4.iter().copied().map(IpAddr::V4);
        v4.chain(places.ipv6.iter().copied().map(IpAddr::V6))
    });
    told.find(|address| prefix.contains(address)).unwrap_or_else(|| samples(prefix)[1])
}

/// The ends of a prefix, and what follows the first and the middle: a `local` route covers all of it, or a half.
fn samples(prefix: &Prefix) -> [IpAddr; 4] {
    match prefix {
        Prefix::V4(v4) => {
            let (first, last) = (u32::from(v4.network()), u32::from(v4.broadcast()));
            let middle = first + (last - first) / 2;
            [first, (first + 1).min(last), middle.saturating_add(1).min(last), last]
                .map(|bits| IpAddr::V4(bits.into()))
        }
        Prefix::V6(v6) => {
            let (first, last) = (u128::from(v6.network()), u128::from(v6.broadcast()));
            let middle = first + (last - first) / 2;
            [first, (first + 1).min(last), middle.saturating_add(1).min(last), last]
                .map(|bits| IpAddr::V6(bits.into()))
        }
    }
}

/// The addresses of this machine, and the prefixes that are here.
async fn look(prefixes: &[Prefix]) -> std::io::Result<(BTreeSet<IpAddr>, BTreeSet<Prefix>)> {
    let (connection, kernel, _) = new_connection()?;
    let asked = async {
        let addresses = addresses(&kernel).await?;
        let mut here = BTreeSet::new();
        for prefix in prefixes {
            if addresses.iter().any(|address| prefix.contains(address))
                || is_routed_here(&kernel, prefix).await
            {
                here.insert(*prefix);
            }
        }
        Ok::<_, rtnetlink::Error>((addresses, here))
    };
    tokio::select! {
        found = asked => found.map_err(std::io::Error::other),
        () = connection => Err(std::io::Error::other("the connection to the kernel has ended")),
    }
}

async fn addresses(kernel: &Handle) -> Result<BTreeSet<IpAddr>, rtnetlink::Error> {
    let mut found = BTreeSet::new();
    let mut told = std::pin::pin!(kernel.address().get().execute());
    while let Some(message) = told.try_next().await? {
        found.extend(message.attributes.iter().filter_map(|attribute| match attribute {
            // Of a tunnel the former is the other end.
            AddressAttribute::Address(address) if address.is_ipv6() => Some(*address),
            AddressAttribute::Local(address) => Some(*address),
            _ => None,
        }));
    }
    Ok(found)
}

/// Whether the kernel takes packets for a part of the prefix for its own. Where it has no route at all it says so by an
/// error.
async fn is_routed_here(kernel: &Handle, prefix: &Prefix) -> bool {
    for address in samples(prefix) {
        let route = RouteMessageBuilder::<IpAddr>::new().destination_prefix(address, prefix.max_prefix_len());
        let Ok(route) = route else { continue };
        let mut told = std::pin::pin!(kernel.route().get(route.build()).execute());
        if let Ok(Some(route)) = told.try_next().await
            && route.header.kind == RouteType::Local
        {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests;
