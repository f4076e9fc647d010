//! The order of the PoPs for one client, and the winner among them.

use starling_proto::places::Point;

use super::{Client, Table, unit};
use crate::dns::{
    Family,
    clients::Clients,
    learned::Network,
    metrics::{Cause, Reason},
};

/// Makes what a ring keeps independent of who wins in it.
const KEEP_SEED: u64 = 0x6b65_6570;
/// A located network with a shorter round trip tries only the runner-up, and a slower one so many next PoPs.
const FAST_MS: u16 = 50;
const RIVALS_MAX: usize = 7;

/// Neighbours in an order that have the same value share their clients by weight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Ring {
    /// By the number of longer prefixes that match.
    Written(u32),
    /// One PoP, by its position.
    Measured(u32),
    /// By the bits of a positive float, which sort as it does.
    Distance(u32),
    Rest,
}

/// A PoP's ring and index.
pub(super) type Ranked = (Ring, usize);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    OnePop,
    SeveralPops,
    /// It makes no trial, and counts nothing.
    Explanation,
}

pub(super) struct Decision {
    pub(super) winner: usize,
    pub(super) cause: Cause,
    /// The available PoPs, the best first. It is incomplete for [`Purpose::OnePop`].
    pub(super) order: Vec<Ranked>,
    /// All clients that share so many bits have this winner; [`u8::MAX`] if chance took part.
    pub(super) scope: u8,
}

impl Table {
    /// Some PoP must be available in the family.
    pub(super) fn decide(
        &self,
        client: &Client,
        family: Family,
        clients: &Clients,
        purpose: Purpose,
    ) -> Decision {
        let address = client.block.addr();
        let written = &self.written[usize::from(address.is_ipv6())];
        let (homes, scope) = (written.homes(client.block), written.scope(address));
        let is_usable = |ranked: &Ranked| self.pops[ranked.1].is_usable[family as usize];
        if let Some(home) = homes.first().filter(|_| purpose == Purpose::OnePop) {
            let order: Vec<_> =
                home.iter().map(|&index| (Ring::Written(0), index)).filter(is_usable).collect();
            if !order.is_empty() && self.keeps(client, &order) {
                let scope = if self.is_certain(&order) { scope } else { u8::MAX };
                return Decision {
                    winner: self.highest(client, &order).1,
                    cause: Reason::Prefix.into(),
                    order,
                    scope,
                };
            }
        }
        let (location, location_bits) = match (clients.locate_subnet(client.block), client.resolver) {
            ((None, _), Some(resolver)) if homes.is_empty() => (clients.locate(resolver).0, u8::MAX),
            (found, _) => found,
        };
        let learned = clients.learned.read();
        let (network, network_bits) = learned.find(client.block);
        let mut order = self.by_map(&homes, location.map(Point::new));
        let is_drawn =
            (network.is_some() || purpose != Purpose::OnePop) && self.draw_rings(client, &mut order);
        if let Some(network) = network {
            self.promote(network, &mut order);
        }
        let preferred = order[0].0;
        order.retain(is_usable);
        let kept = order.chunk_by(|a, b| a.0 == b.0).find(|ring| self.keeps(client, ring));
        let (ring, mut winner) = self.highest(client, kept.unwrap_or(&order));
        let mut cause = match ring {
            _ if ring != preferred => Reason::Overflow.into(),
            Ring::Written(_) => Reason::Prefix.into(),
            Ring::Measured(_) => Cause::RoundTrip,
            Ring::Distance(_) => Cause::Distance,
            Ring::Rest => Reason::Weight.into(),
        };
        let mut scope = match ring {
            _ if !self.is_certain(&order) => u8::MAX,
            Ring::Written(_) => scope,
            _ if is_drawn && network.is_some() => u8::MAX,
            _ => scope.max(location_bits).max(network_bits),
        };
        if let Some(network) =
            network.filter(|_| purpose != Purpose::Explanation && !matches!(ring, Ring::Written(_)))
            && let Some(rival) = self.trial(network, winner, &order, location.is_some())
        {
            (winner, cause, scope) = (rival, Cause::Trial, u8::MAX);
        }
        Decision { winner, cause, order, scope }
    }

    /// All PoPs by prefix and distance. A client without a location counts as being at the PoPs of its prefix.
    fn by_map(&self, homes: &[&[usize]], from: Option<Point>) -> Vec<Ranked> {
        let ring = |index: usize| {
            if let Some(nested) = homes.iter().position(|home| home.contains(&index)) {
                return Some(Ring::Written(nested as u32));
            }
            let site = self.pops[index].site?;
            let distance = |from: Point| Ring::Distance(from.chord_squared(site).to_bits());
            let from_home =
                || homes.first()?.iter().filter_map(|&home| self.pops[home].site).map(distance).min();
            from.map(distance).or_else(from_home)
        };
        let mut order: Vec<_> =
            (0..self.pops.len()).map(|index| (ring(index).unwrap_or(Ring::Rest), index)).collect();
        order.sort_unstable_by_key(|ranked| ranked.0);
        order
    }

    /// Puts the highest draw of each ring first. Returns whether any ring has several PoPs.
    fn draw_rings(&self, client: &Client, order: &mut [Ranked]) -> bool {
        let mut is_drawn = false;
        for ring in order.chunk_by_mut(|a, b| a.0 == b.0).filter(|ring| ring.len() > 1) {
            ring.sort_by_cached_key(|ranked| !self.draw(client, ranked.1));
            is_drawn = true;
        }
        is_drawn
    }

    /// Moves PoPs before those that they clearly beat. No PoP overtakes one without samples alone, so a network that
    /// once strayed to a far PoP does not stay there.
    fn promote(&self, network: &Network, order: &mut [Ranked]) {
        for position in order.partition_point(|ranked| matches!(ranked.0, Ring::Written(_)))..order.len() {
            let path = |at: usize| network.path(self.pops[order[at].1].hash);
            let Some(holder) = path(position) else { continue };
            let later = (position + 1..order.len()).filter_map(|at| Some((at, path(at)?)));
            let fastest = later.filter(|(_, path)| path.is_confirmed()).min_by_key(|(_, path)| path.rtt_ms);
            match fastest {
                Some((at, path)) if path.beats(holder) => order[position..=at].rotate_right(1),
                Some((_, path)) if order[position].0 == Ring::Rest && holder.beats(path) => {}
                _ => continue,
            }
            order[position].0 = Ring::Measured(position as u32);
        }
    }

    /// The PoP that this answer tries, if any. One that sheds load is not tried.
    fn trial(&self, network: &Network, winner: usize, order: &[Ranked], is_located: bool) -> Option<usize> {
        let usual = network.path(self.pops[winner].hash)?;
        let rivals_max = match is_located {
            true if usual.rtt_ms < FAST_MS => 1,
            true => RIVALS_MAX,
            false => usize::MAX,
        };
        let rivals = order.iter().map(|ranked| ranked.1).filter(|&index| index != winner).take(rivals_max);
        let rivals = rivals.filter(|&index| self.pops[index].pop.keeps_permille >= 1_000);
        network.trial(usual, rivals.map(|index| (index, self.pops[index].hash)))
    }

    /// Whether the first PoP wins whatever the client's hash is.
    fn is_certain(&self, order: &[Ranked]) -> bool {
        self.pops[order[0].1].pop.keeps_permille >= 1_000
            && order.get(1).is_none_or(|next| next.0 != order[0].0)
    }

    fn keeps(&self, client: &Client, ring: &[Ranked]) -> bool {
        let kept: u64 = ring.iter().map(|ranked| u64::from(self.pops[ranked.1].pop.keeps_permille)).sum();
        let share = kept as f64 / ring.len() as f64 / 1_000.0;
        let seed = || ring.iter().fold(KEEP_SEED, |seed, ranked| seed ^ self.pops[ranked.1].hash);
        share >= 1.0 || unit(client.hash(seed())) < share
    }

    fn highest(&self, client: &Client, pops: &[Ranked]) -> Ranked {
        match pops {
            [only] => *only,
            _ => *pops.iter().max_by_key(|ranked| self.draw(client, ranked.1)).expect("a PoP is available"),
        }
    }

    /// The bits of a positive float.
    fn draw(&self, client: &Client, index: usize) -> u64 {
        let entry = &self.pops[index];
        (-f64::from(entry.pop.weight) / unit(client.hash(entry.hash)).ln()).to_bits()
    }
}
