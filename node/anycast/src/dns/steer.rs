//! Which PoP a client is sent to.
//!
//! Available PoPs (healthy, weight above 0) form rings around a client: by longest matching prefix, then by measured
//! round trip, then by distance. Within a ring, weighted rendezvous hashing picks the highest
//! `-weight / ln(u)`, where `u` is a hash of the client's prefix and the PoP's name. A PoP thus gets clients in
//! proportion to its weight, and changing one weight moves clients only from or to that PoP.
//!
//! A ring keeps a share of its clients equal to its PoPs' mean `keeps_permille`, and passes the rest to the next ring.
//! Clients that no ring keeps are spread over all PoPs by weight. An overloaded PoP thus sheds even its nearest
//! clients.
//!
//! Apart from trials, a decision is the same on every node that has the same weights, GeoIP files and round trips.

mod explain;
mod rank;
mod written;

use std::{collections::HashSet, net::IpAddr, sync::Arc};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
pub use starling_api::dns::{Candidate, Explanation};
use starling_base::metrics::Counter;
use starling_proto::{
    places::Point,
    traffic::{PopName, PopWeight, Weights},
};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use self::{
    rank::{Decision, Purpose},
    written::Written,
};
use super::{
    clients::Clients,
    family::Family,
    metrics::{Cause, Counters, Reason},
};

/// PoPs that are nearer to each other are at one site, and equally far from every client.
const SITE_KM: f64 = 50.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Client {
    block: IpNet,
    /// It stands in for a subnet without a location, such as a private one (RFC 7871 section 11.3).
    resolver: Option<IpAddr>,
}

impl Client {
    /// The first `bits` of an address; more than there are count as all.
    pub(super) fn new(address: IpAddr, bits: u8) -> Self {
        Self { block: block(address, bits), resolver: None }
    }

    pub(super) fn behind(self, resolver: IpAddr) -> Self {
        Self { resolver: Some(resolver), ..self }
    }

    /// Bits of the address that are known.
    pub(super) fn bits(&self) -> u8 {
        self.block.prefix_len()
    }

    pub(super) fn hash(&self, seed: u64) -> u64 {
        let mut bytes = [0; 18];
        match self.block {
            IpNet::V4(v4) => bytes[..4].copy_from_slice(&v4.network().octets()),
            IpNet::V6(v6) => bytes[..16].copy_from_slice(&v6.network().octets()),
        }
        bytes[16] = self.bits();
        bytes[17] = u8::from(matches!(self.block, IpNet::V6(_)));
        xxh3_64_with_seed(&bytes, seed)
    }
}

/// The block of `bits` bits that holds an address.
pub(super) fn block(address: IpAddr, bits: u8) -> IpNet {
    match address {
        IpAddr::V4(v4) => IpNet::V4(Ipv4Net::new_assert(v4, bits.min(32)).trunc()),
        IpAddr::V6(v6) => IpNet::V6(Ipv6Net::new_assert(v6, bits.min(128)).trunc()),
    }
}

/// The addresses chosen for a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Choice {
    /// Empty if there is no address of this family.
    pub(super) addresses: Vec<IpAddr>,
    pub(super) cause: Cause,
    /// All clients that share so many bits get this answer. It may exceed the length of an address.
    pub(super) scope: u8,
}

/// The weights, indexed for lookup.
#[derive(Default)]
pub(super) struct Table {
    /// Empty until the first weights are decided.
    pops: Vec<Entry>,
    /// The number of available PoPs. Pairs are for IPv4 and IPv6.
    usable: [usize; 2],
    written: [Written; 2],
}

struct Entry {
    pop: PopWeight,
    hash: u64,
    site: Option<Point>,
    is_usable: [bool; 2],
    answers: Arc<Counter>,
}

impl Table {
    pub(super) fn new(weights: &Weights, counters: &Counters) -> Self {
        let mut names = HashSet::new();
        let pops: Vec<PopWeight> =
            weights.pops.iter().filter(|pop| names.insert(&pop.name)).cloned().collect();
        let named: Vec<Arc<str>> = pops.iter().map(|pop| pop.name.to_string().into()).collect();
        let counters = counters.keep_pops(named.iter());
        let written = [false, true].map(|is_ipv6| {
            let all = pops
                .iter()
                .enumerate()
                .flat_map(|(index, pop)| pop.clients.iter().map(move |one| (*one, index)));
            Written::new(all.filter(|(prefix, _)| prefix.addr().is_ipv6() == is_ipv6))
        });
        let mut entries: Vec<Entry> = Vec::new();
        for (pop, answers) in pops.into_iter().zip(counters) {
            let point = pop.location.filter(|(north, east)| (north + east).is_finite()).map(Point::new);
            let mut sites = entries.iter().filter_map(|entry| entry.site);
            let site =
                point.map(|point| sites.find(|site| site.distance_km(point) < SITE_KM).unwrap_or(point));
            let is_usable = [Family::V4, Family::V6].map(|family| pop.is_usable() && family.is_of(&pop));
            entries.push(Entry { hash: hash_of(&pop.name), site, is_usable, pop, answers });
        }
        let usable =
            [0, 1].map(|family: usize| entries.iter().filter(|entry| entry.is_usable[family]).count());
        Self { pops: entries, usable, written }
    }

    /// Whether it is known that no PoP is available.
    pub(super) fn is_down(&self) -> bool {
        !self.pops.is_empty() && !self.has_usable()
    }

    fn has_usable(&self) -> bool {
        self.usable != [0, 0]
    }

    /// Chooses up to `pops_max` PoPs and up to `addresses_max` of their addresses.
    pub(super) fn choose(
        &self,
        client: &Client,
        family: Family,
        clients: &Clients,
        pops_max: usize,
        addresses_max: usize,
    ) -> Choice {
        if !self.has_usable() {
            return self.all(client, family, addresses_max);
        }
        let purpose = if pops_max > 1 { Purpose::SeveralPops } else { Purpose::OnePop };
        let usable = self.usable[family as usize];
        if usable == 0 {
            return Choice { addresses: Vec::new(), cause: Reason::NoFamily.into(), scope: 0 };
        }
        let Decision { winner, cause, order, scope } = self.decide(client, family, clients, purpose);
        let mut scope = match purpose {
            _ if usable == 1 => 0,
            // Resolvers use an answer with scope 0 for clients of the other family too.
            Purpose::OnePop => scope.max(1),
            _ => u8::MAX,
        };
        let mut addresses = Vec::new();
        let others = order.into_iter().map(|ranked| ranked.1).filter(|&index| index != winner);
        for index in std::iter::once(winner).chain(others).take(pops_max.max(1)) {
            let entry = &self.pops[index];
            entry.answers.increment();
            let mut found = family.of(&entry.pop);
            let room = addresses_max.max(1) - addresses.len();
            if found.len() > room {
                scope = u8::MAX;
                let turn = client.hash(entry.hash) % found.len() as u64;
                found.rotate_left(turn as usize);
                found.truncate(room);
            }
            if addresses.is_empty() {
                addresses = found;
            } else {
                addresses.extend(found);
            }
            if addresses.len() >= addresses_max {
                break;
            }
        }
        Choice { addresses, cause, scope }
    }

    /// The last resort: the addresses of draining PoPs that still have a weight, or else of all PoPs.
    fn all(&self, client: &Client, family: Family, addresses_max: usize) -> Choice {
        let has_weight = self.pops.iter().any(|entry| entry.pop.weight > 0);
        let mut order: Vec<&Entry> =
            self.pops.iter().filter(|entry| entry.pop.weight > 0 || !has_weight).collect();
        order.sort_by_cached_key(|entry| client.hash(entry.hash));
        let addresses_max = addresses_max.max(1);
        let mut addresses: Vec<IpAddr> =
            order.iter().flat_map(|entry| family.of(&entry.pop)).take(addresses_max + 1).collect();
        let scope = if addresses.len() > addresses_max { u8::MAX } else { 0 };
        addresses.truncate(addresses_max);
        let reason = match addresses.is_empty() {
            false => Reason::All,
            true if self
                .pops
                .iter()
                .any(|entry| !entry.pop.ipv4.is_empty() || !entry.pop.ipv6.is_empty()) =>
            {
                Reason::NoFamily
            }
            true => Reason::Nothing,
        };
        Choice { addresses, cause: reason.into(), scope }
    }
}

/// A hash as a number between 0 and 1, neither included.
fn unit(hash: u64) -> f64 {
    ((hash >> 11) as f64 + 0.5) / (1u64 << 53) as f64
}

pub(super) fn hash_of(pop: &PopName) -> u64 {
    xxh3_64(pop.to_string().as_bytes())
}
