//! What the server knows of clients: their locations, and their round trips to the PoPs.

use std::{
    net::IpAddr,
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use ipnet::IpNet;
use parking_lot::{Mutex, RwLock};
use starling_proto::{
    places,
    traffic::{PopName, Weights},
};

use super::{
    Family, Names,
    journal::{Journal, Page},
    learned::Learned,
    steer::{block, hash_of},
};

/// A node samples for this long after a name server has read its summaries.
const WANTED_MS: u64 = 600_000;
/// The search of a subnet passes so many ranges without a location. A single address of a /24 lies behind at most eight.
const GAPS_MAX: usize = 32;

/// Returns the latitude and longitude of an address, and the prefix length for which that result holds.
pub type Locator = Box<dyn Fn(IpAddr) -> (Option<(f64, f64)>, u8) + Send + Sync>;

pub(super) struct Clients {
    pub(super) locator: OnceLock<Locator>,
    pub(super) learned: RwLock<Learned>,
    journal: Mutex<Journal>,
    /// The node samples its clients until then.
    wanted_until_ms: AtomicU64,
}

impl Default for Clients {
    fn default() -> Self {
        Self {
            locator: OnceLock::new(),
            learned: RwLock::default(),
            journal: Mutex::new(Journal::new(rand::random())),
            wanted_until_ms: AtomicU64::new(0),
        }
    }
}

impl Clients {
    pub(super) fn locate(&self, address: IpAddr) -> (Option<(f64, f64)>, u8) {
        self.locator.get().map_or((None, 0), |locate| locate(address))
    }

    /// The first location within a subnet, and the prefix length for which that result holds.
    pub(super) fn locate_subnet(&self, subnet: IpNet) -> (Option<(f64, f64)>, u8) {
        let mut address = subnet.network();
        let mut scope = 0;
        for _ in 0..GAPS_MAX {
            let (location, bits) = self.locate(address);
            scope = bits.max(scope);
            match address_after(block(address, bits)) {
                Some(next) if location.is_none() && subnet.contains(&next) => address = next,
                _ => return (location, scope),
            }
        }
        (None, scope)
    }
}

fn address_after(range: IpNet) -> Option<IpAddr> {
    Some(match range.broadcast() {
        IpAddr::V4(last) => IpAddr::V4(last.to_bits().checked_add(1)?.into()),
        IpAddr::V6(last) => IpAddr::V6(last.to_bits().checked_add(1)?.into()),
    })
}

impl Names {
    /// Sets the source of locations. Only the first call counts.
    pub fn locate_with(&self, locator: Locator) {
        self.0.responder.clients.locator.get_or_init(|| locator);
    }

    /// Whether any name server reads this node's summaries.
    pub fn wants_round_trips(&self) -> bool {
        self.0.now_ms() < self.0.responder.clients.wanted_until_ms.load(Relaxed)
    }

    /// Summarises round trips of this node's own clients.
    pub fn record_round_trips(&self, samples: &[(IpAddr, Duration)]) {
        self.0.responder.clients.journal.lock().add(samples);
    }

    /// A page of this node's summaries, for [`Self::learn`] at any node. The first position is arbitrary.
    pub fn round_trips(&self, position: u64) -> Vec<u8> {
        let clients = &self.0.responder.clients;
        clients.wanted_until_ms.store(self.0.now_ms() + WANTED_MS, Relaxed);
        clients.journal.lock().page(position)
    }

    /// Takes a page from a node of this PoP. Returns the position of its next page, or `None` if it is unreadable.
    pub fn learn(&self, pop: &PopName, page: &[u8]) -> Option<u64> {
        let (Page { next, summaries }, responder) = (Page::decode(page)?, &self.0.responder);
        let mut learned = responder.clients.learned.write();
        learned.add(hash_of(pop), &summaries, self.0.now_ms());
        responder.counters.networks.set(learned.networks() as u64);
        responder.counters.samples.add(summaries.iter().map(|summary| u64::from(summary.samples)).sum());
        Some(next)
    }

    /// Gives each PoP without written coordinates those of its name, or else of one of its addresses.
    pub(crate) fn locate_pops(&self, weights: &mut Weights) {
        for pop in weights.pops.iter_mut().filter(|pop| pop.location.is_none()) {
            let mut addresses = Family::V4.of(pop).into_iter().chain(Family::V6.of(pop));
            let by_address = || addresses.find_map(|address| self.0.responder.clients.locate(address).0);
            pop.location = places::city(&pop.name.pop).map(|city| city.location).or_else(by_address);
        }
    }
}
