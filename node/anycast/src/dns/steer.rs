//! Which PoP a client is sent to.
//!
//! Available PoPs (healthy, weight above 0) form rings around a client: first by longest matching prefix, then by
//! distance from the first ring if locations are known. Within a ring, weighted rendezvous hashing picks the highest
//! `-weight / ln(u)`, where `u` is a hash of the client's prefix and the PoP's name. A PoP thus gets clients in
//! proportion to its weight, and changing one weight moves clients only from or to that PoP.
//!
//! A ring keeps a share of its clients equal to its PoPs' mean `keeps_permille`, and passes the rest to the next ring.
//! Clients that no ring keeps are spread over all PoPs by weight. An overloaded PoP thus sheds even its nearest
//! clients.
//!
//! A decision is the same on every node that has the same weights: nothing here is random or remembered.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use starling_base::metrics::Counter;
use starling_proto::traffic::{PopWeight, Weights};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{
    family::Family,
    metrics::{Counters, Reason},
};

/// PoPs whose distances differ by less are equally far, in kilometres.
const RING_KM: f64 = 50.0;
const EARTH_RADIUS_KM: f64 = 6371.0;
/// The rank of the nearest ring that is ranked by distance; prefixes come before.
const DISTANCE_RANK: u32 = 1000;
/// Makes what a ring keeps independent of who wins in it.
const KEEP_SEED: u64 = 0x6b65_6570;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Client {
    block: IpNet,
}

impl Client {
    /// The first `bits` of an address; more than there are count as all.
    pub(super) fn new(address: IpAddr, bits: u8) -> Self {
        Self { block: block(address, bits) }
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
    pub(super) reason: Reason,
    /// Whether another client might have got another answer.
    pub(super) is_tailored: bool,
}

/// The weights, indexed for lookup.
#[derive(Default)]
pub(super) struct Table {
    /// Empty until the first weights are decided.
    pops: Vec<Entry>,
    /// The available PoPs by family. Each has an address in at least one.
    usable_v4: Vec<usize>,
    usable_v6: Vec<usize>,
    prefixes: HashMap<IpNet, Vec<usize>>,
    /// The lengths of prefixes there are, longest first.
    lengths_v4: Vec<u8>,
    lengths_v6: Vec<u8>,
}

struct Entry {
    pop: PopWeight,
    hash: u64,
    place: Option<[f64; 3]>,
    answers: Arc<Counter>,
}

impl Table {
    pub(super) fn new(weights: &Weights, counters: &Counters) -> Self {
        let mut names = std::collections::HashSet::new();
        let pops: Vec<PopWeight> =
            weights.pops.iter().filter(|pop| names.insert(&pop.name)).cloned().collect();
        let named: Vec<Arc<str>> = pops.iter().map(|pop| pop.name.to_string().into()).collect();
        let counters = counters.keep_pops(named.iter());
        let mut table = Self::default();
        for (index, ((pop, name), answers)) in pops.into_iter().zip(named).zip(counters).enumerate() {
            if pop.is_usable() {
                if Family::V4.is_of(&pop) {
                    table.usable_v4.push(index);
                }
                if Family::V6.is_of(&pop) {
                    table.usable_v6.push(index);
                }
            }
            for prefix in &pop.clients {
                let holders = table.prefixes.entry(prefix.trunc()).or_default();
                if !holders.contains(&index) {
                    holders.push(index);
                }
                let lengths = match prefix {
                    IpNet::V4(_) => &mut table.lengths_v4,
                    IpNet::V6(_) => &mut table.lengths_v6,
                };
                lengths.push(prefix.prefix_len());
            }
            let place = pop.location.and_then(place);
            table.pops.push(Entry { hash: xxh3_64(name.as_bytes()), place, pop, answers });
        }
        for lengths in [&mut table.lengths_v4, &mut table.lengths_v6] {
            lengths.sort_unstable_by(|a, b| b.cmp(a));
            lengths.dedup();
        }
        table
    }

    /// Whether it is known that no PoP is available.
    pub(super) fn is_down(&self) -> bool {
        !self.pops.is_empty() && !self.has_usable()
    }

    fn has_usable(&self) -> bool {
        !(self.usable_v4.is_empty() && self.usable_v6.is_empty())
    }

    /// Chooses up to `pops_max` PoPs and up to `addresses_max` of their addresses.
    pub(super) fn choose(
        &self,
        client: &Client,
        family: Family,
        pops_max: usize,
        addresses_max: usize,
    ) -> Choice {
        if !self.has_usable() {
            return self.all(client, family, addresses_max);
        }
        let usable = match family {
            Family::V4 => &self.usable_v4,
            Family::V6 => &self.usable_v6,
        };
        if usable.is_empty() {
            return Choice { addresses: Vec::new(), reason: Reason::NoFamily, is_tailored: false };
        }
        let (winner, reason, rest) = self.winner(client, usable, pops_max > 1);
        let mut addresses = Vec::new();
        let mut is_tailored = usable.len() > 1;
        let others = rest.into_iter().filter(|&index| index != winner);
        for index in std::iter::once(winner).chain(others).take(pops_max.max(1)) {
            let entry = &self.pops[index];
            entry.answers.increment();
            let mut found = family.of(&entry.pop);
            let room = addresses_max.max(1) - addresses.len();
            if found.len() > room {
                is_tailored = true;
                let turn = client.hash(entry.hash) % found.len() as u64;
                found.rotate_left(turn as usize);
                found.truncate(room);
            }
            addresses.extend(found);
            if addresses.len() >= addresses_max {
                break;
            }
        }
        Choice { addresses, reason, is_tailored }
    }

    /// The PoP for a client, why, and (if `is_ranked`) all PoPs, the best first.
    fn winner(&self, client: &Client, usable: &[usize], is_ranked: bool) -> (usize, Reason, Vec<usize>) {
        let homes = self.homes(client);
        let Some(home) = homes.first() else {
            let winner = self.highest(client, usable.iter().copied());
            let rest = if is_ranked { self.ranked(client, usable, &[], true) } else { Vec::new() };
            return (winner, Reason::Weight, rest.into_iter().map(|(_, index)| index).collect());
        };
        let at_home: Vec<usize> = home.iter().copied().filter(|index| usable.contains(index)).collect();
        if !is_ranked && !at_home.is_empty() && self.keeps(client, &at_home) {
            return (self.highest(client, at_home.into_iter()), Reason::Prefix, Vec::new());
        }
        let ranked = self.ranked(client, usable, &homes, is_ranked);
        let order: Vec<usize> = ranked.iter().map(|&(_, index)| index).collect();
        let mut rings = ranked.chunk_by(|a, b| a.0 == b.0);
        let members = |ring: &[(u32, usize)]| ring.iter().map(|&(_, index)| index).collect::<Vec<_>>();
        if let Some(ring) = rings.find(|ring| self.keeps(client, &members(ring))) {
            let reason = if ring[0].0 == 0 { Reason::Prefix } else { Reason::Overflow };
            return (self.highest(client, members(ring).into_iter()), reason, order);
        }
        let winner = self.highest(client, usable.iter().copied());
        let reason = if home.contains(&winner) { Reason::Prefix } else { Reason::Overflow };
        (winner, reason, order)
    }

    /// Returns the PoPs of each matching prefix, longest prefix first.
    fn homes(&self, client: &Client) -> Vec<&[usize]> {
        let lengths = match client.block {
            IpNet::V4(_) => &self.lengths_v4,
            IpNet::V6(_) => &self.lengths_v6,
        };
        let known = lengths.iter().filter(|&&length| length <= client.bits());
        let of = |&length: &u8| self.prefixes.get(&block(client.block.addr(), length));
        known.filter_map(of).map(Vec::as_slice).collect()
    }

    /// PoPs with the rank of their ring, the nearest first; inside a ring the highest draw first, if `is_drawn`.
    fn ranked(
        &self,
        client: &Client,
        usable: &[usize],
        homes: &[&[usize]],
        is_drawn: bool,
    ) -> Vec<(u32, usize)> {
        let places: Vec<[f64; 3]> = homes
            .first()
            .iter()
            .flat_map(|home| home.iter())
            .filter_map(|&index| self.pops[index].place)
            .collect();
        let rank = |index: usize| {
            if let Some(nested) = homes.iter().position(|home| home.contains(&index)) {
                return Some(nested as u32);
            }
            let to = self.pops[index].place?;
            let nearest = places.iter().map(|from| distance_km(from, &to)).min_by(f64::total_cmp)?;
            Some(DISTANCE_RANK + (nearest / RING_KM) as u32)
        };
        // A draw costs more than all else here.
        let draw = |index| if is_drawn { self.draw(client, index) } else { 0.0 };
        let entry = |&index: &usize| (rank(index).unwrap_or(u32::MAX), draw(index), index);
        let mut ranked: Vec<(u32, f64, usize)> = usable.iter().map(entry).collect();
        ranked.sort_unstable_by(|a, b| a.0.cmp(&b.0).then(b.1.total_cmp(&a.1)).then(a.2.cmp(&b.2)));
        ranked.into_iter().map(|(rank, _, index)| (rank, index)).collect()
    }

    /// Whether a ring keeps this client; see the head of the file.
    fn keeps(&self, client: &Client, ring: &[usize]) -> bool {
        let kept: u64 = ring.iter().map(|&index| u64::from(self.pops[index].pop.keeps_permille)).sum();
        let share = kept as f64 / ring.len() as f64 / 1_000.0;
        let seed = ring.iter().fold(KEEP_SEED, |seed, &index| seed ^ self.pops[index].hash);
        unit(client.hash(seed)) < share
    }

    /// Returns the PoP with the highest draw. `indices` must not be empty.
    fn highest(&self, client: &Client, indices: impl Iterator<Item = usize>) -> usize {
        let drawn = indices.map(|index| (self.draw(client, index), index));
        drawn.max_by(|a, b| a.0.total_cmp(&b.0).then(b.1.cmp(&a.1))).map_or(0, |(_, index)| index)
    }

    fn draw(&self, client: &Client, index: usize) -> f64 {
        let entry = &self.pops[index];
        -f64::from(entry.pop.weight) / unit(client.hash(entry.hash)).ln()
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
        let is_tailored = addresses.len() > addresses_max;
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
        Choice { addresses, reason, is_tailored }
    }
}

/// A hash as a number between 0 and 1, neither included.
fn unit(hash: u64) -> f64 {
    ((hash >> 11) as f64 + 0.5) / (1u64 << 53) as f64
}

/// A latitude and longitude in degrees as a point on the unit sphere.
fn place((latitude, longitude): (f64, f64)) -> Option<[f64; 3]> {
    let (north, east) = (latitude.to_radians(), longitude.to_radians());
    let point = [north.cos() * east.cos(), north.cos() * east.sin(), north.sin()];
    point.iter().all(|part| part.is_finite()).then_some(point)
}

fn distance_km(from: &[f64; 3], to: &[f64; 3]) -> f64 {
    let cosine: f64 = from.iter().zip(to).map(|(a, b)| a * b).sum();
    cosine.clamp(-1.0, 1.0).acos() * EARTH_RADIUS_KM
}
