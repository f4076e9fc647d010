//! The world of the simulation: PoPs, their providers and clients, and how far apart they are.

use super::super::{
    Attributes, Community, FailoverTarget, PopName, Prefix, Provider, Route, Settings, ShedLevels, best,
};
use crate::sim::{REGIONS, Rng, World};

/// Providers. All are global and peer with each other.
pub(super) const PROVIDERS: usize = 8;
/// Providers of one PoP.
pub(super) const UPLINKS: usize = 2;
/// Nearest PoPs at the client's own provider, and elsewhere, between which a client's routers choose.
const NEAR: (usize, usize) = (20, 6);
/// Levels towards a provider: MED, then one prepend more each.
const LEVELS: u16 = 4;
/// The AS of the service.
const OUR_ASN: u32 = 64_999;

/// A location: a region, and the RTT from its centre in microseconds.
#[derive(Clone, Copy, Debug)]
struct Spot {
    region: u8,
    x_us: i64,
    y_us: i64,
}

#[derive(Clone, Debug)]
pub(super) struct Pop {
    pub name: PopName,
    spot: Spot,
    /// Its providers.
    pub uplinks: [usize; UPLINKS],
    pub capacity: u64,
    /// Where its clients go without it.
    pub failover_pops: Vec<FailoverTarget>,
}

/// Clients of one provider in one place.
#[derive(Clone, Debug)]
pub(super) struct Client {
    spot: Spot,
    pub provider: usize,
    /// Peak demand.
    pub demand: u64,
    /// PoPs that it may choose, nearest first, with the RTT in microseconds.
    pub near: Vec<(usize, u32)>,
}

/// What routers of one provider hold of one prefix of one PoP.
pub(super) type Installed = Option<Attributes>;

#[derive(Debug)]
pub(super) struct Topology {
    pub pops: Vec<Pop>,
    pub clients: Vec<Client>,
    world: World,
}

impl Topology {
    /// Creates PoPs with eight client groups each. Capacity is within `headroom_permille` of normal peak demand.
    pub fn new(pops: usize, headroom_permille: (u64, u64), rng: &mut Rng) -> Self {
        let regions = REGIONS.len();
        let world = World::new(regions as u32, 1, regions as u8);
        let spot = |region: u64, rng: &mut Rng| Spot {
            region: region as u8,
            x_us: rng.below(16_000) as i64 - 8_000,
            y_us: rng.below(16_000) as i64 - 8_000,
        };
        let pop = |at: usize| {
            let region = at % regions;
            let first = rng.below(PROVIDERS as u64) as usize;
            let second = (first + 1 + rng.below(PROVIDERS as u64 - 1) as usize) % PROVIDERS;
            Pop {
                name: PopName::new(REGIONS[region], format!("{}{}", REGIONS[region], at / regions)),
                spot: spot(region as u64, rng),
                uplinks: [first, second],
                capacity: 0,
                failover_pops: Vec::new(),
            }
        };
        let pops: Vec<Pop> = (0..pops).map(pop).collect();
        let client = |_| Client {
            spot: spot(rng.below(regions.min(pops.len()) as u64), rng),
            provider: rng.below(PROVIDERS as u64) as usize,
            demand: 1_000 + rng.below(100) * rng.below(100) * 10,
            near: Vec::new(),
        };
        let clients = (0..pops.len() * 8).map(client).collect();
        let mut topology = Self { pops, clients, world };
        for at in 0..topology.clients.len() {
            topology.clients[at].near = topology.near(&topology.clients[at]);
        }
        topology.size(headroom_permille, rng);
        topology
    }

    fn near(&self, client: &Client) -> Vec<(usize, u32)> {
        let mut all: Vec<(usize, u32)> = self
            .pops
            .iter()
            .enumerate()
            .map(|(at, pop)| (at, self.rtt_us(&client.spot, &pop.spot)))
            .collect();
        all.sort_by_key(|(at, rtt_us)| (*rtt_us, *at));
        let is_own = |(at, _): &&(usize, u32)| self.pops[*at].uplinks.contains(&client.provider);
        let own = all.iter().filter(is_own).take(NEAR.0);
        let other = all.iter().filter(|near| !is_own(near)).take(NEAR.1);
        own.chain(other).copied().collect()
    }

    /// Derives each PoP's capacity and failover PoPs from fault-free client routing.
    fn size(&mut self, headroom_permille: (u64, u64), rng: &mut Rng) {
        let mut carried = vec![0_u64; self.pops.len()];
        let plain = Attributes::default();
        for client in &self.clients {
            let Some(first) = self.choose(client, |_, _| Some(&plain)) else { continue };
            carried[first] += client.demand;
            let Some(second) = self.choose(client, |at, _| (at != first).then_some(&plain)) else { continue };
            // Clients of other providers arrive through the PoP's first best uplink.
            let provider = Some(name_of(uplink(&self.pops[first], client.provider)));
            let failover = self.pops[second].name.clone();
            let share = client.demand as u32;
            let failover_pops = &mut self.pops[first].failover_pops;
            match failover_pops.iter_mut().find(|known| known.pop == failover && known.provider == provider) {
                Some(known) => known.share += share,
                None => failover_pops.push(FailoverTarget { pop: failover, provider, share }),
            }
        }
        let mean = carried.iter().sum::<u64>() / self.pops.len().max(1) as u64;
        for (pop, carried) in self.pops.iter_mut().zip(carried) {
            let (least, most) = headroom_permille;
            let permille = least + rng.below(most.saturating_sub(least) + 1);
            pop.capacity = carried.max(mean / 4) * permille / 1_000;
            pop.failover_pops.sort_by_key(|failover| u32::MAX - failover.share);
            pop.failover_pops.truncate(super::super::FAILOVER_POPS_MAX);
        }
    }

    /// The PoP that a client's routers choose, by what `installed` says of a PoP at a provider.
    pub fn choose<'a>(
        &self,
        client: &Client,
        installed: impl Fn(usize, usize) -> Option<&'a Attributes>,
    ) -> Option<usize> {
        let near = self.choose_of(client, client.near.iter().copied(), &installed);
        near.or_else(|| {
            let all = self.pops.iter().enumerate();
            let all = all.map(|(at, pop)| (at, self.rtt_us(&client.spot, &pop.spot)));
            self.choose_of(client, all, &installed)
        })
    }

    fn choose_of<'a>(
        &self,
        client: &Client,
        pops: impl Iterator<Item = (usize, u32)>,
        installed: &impl Fn(usize, usize) -> Option<&'a Attributes>,
    ) -> Option<usize> {
        let (mut routes, mut whose) = (Vec::new(), Vec::new());
        for (at, rtt_us) in pops {
            let uplink = uplink(&self.pops[at], client.provider);
            let Some(attributes) = installed(at, uplink) else { continue };
            let mut route = Route::learned(OUR_ASN, attributes, rtt_us, at as u32);
            if attributes.communities.contains(&Community::GRACEFUL_SHUTDOWN) {
                route.local_preference = 0;
            }
            if uplink != client.provider {
                // Through a peer of the provider, the path is one AS longer and has no MED.
                route.as_path.insert(0, uplink as u32 + 1);
                route.med = None;
            }
            routes.push(route);
            whose.push(at);
        }
        best(&routes).map(|at| whose[at])
    }

    fn rtt_us(&self, a: &Spot, b: &Spot) -> u32 {
        let rtt_us = if a.region == b.region {
            1_000 + (a.x_us - b.x_us).unsigned_abs() + (a.y_us - b.y_us).unsigned_abs()
        } else {
            let to_middle = |spot: &Spot| (spot.x_us.unsigned_abs() + spot.y_us.unsigned_abs()) / 2;
            self.world.one_way(u32::from(a.region), u32::from(b.region)) * 2 + to_middle(a) + to_middle(b)
        };
        rtt_us as u32
    }

    /// How busy a client is at a time of day (in thousandths of a day, in the first region): half to full.
    pub fn daytime_permille(&self, client: &Client, day_permille: u64) -> u64 {
        let local = (day_permille + u64::from(client.spot.region) * 100) % 1_000;
        500 + local.abs_diff(500)
    }

    pub fn region(&self, client: &Client) -> u8 {
        client.spot.region
    }

    /// The settings of a PoP.
    pub fn settings(&self, pop: usize, prefixes: usize) -> Settings {
        let prefix = |at: usize| format!("198.18.{at}.0/24").parse::<Prefix>().ok();
        let providers = self.pops[pop].uplinks.iter().map(|uplink| Provider {
            name: name_of(*uplink),
            levels: (1..=LEVELS).map(|level| Community(asn_of(*uplink), level)).collect(),
            large_levels: Vec::new(),
        });
        Settings {
            providers: providers.collect(),
            levels: ShedLevels { med_step: 100, prepends_max: 3, communities: Vec::new(), attributes: false },
            ..Settings::new((0..prefixes).filter_map(prefix).collect())
        }
    }
}

/// By which of its providers a PoP is reached from a provider.
pub(super) fn uplink(pop: &Pop, provider: usize) -> usize {
    if pop.uplinks.contains(&provider) { provider } else { pop.uplinks[provider % UPLINKS] }
}

pub(super) fn name_of(provider: usize) -> String {
    format!("p{provider}")
}

fn asn_of(provider: usize) -> u16 {
    65_000 + provider as u16
}

/// Converts a PoP's communities into MED and prepends, as the provider's routers do.
pub(super) fn as_received(attributes: &Attributes, provider: usize) -> Attributes {
    let mut heard = attributes.clone();
    let own = attributes.communities.iter().find(|community| community.0 == asn_of(provider));
    if let Some(Community(_, level)) = own {
        heard.med += 100 * u32::from(*level);
        heard.prepends += (*level - 1) as u8;
    }
    heard
}
