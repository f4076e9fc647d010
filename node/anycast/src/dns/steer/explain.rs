//! Says which PoP a client gets and why, by the decision that answers its queries.

use ipnet::IpNet;
use starling_api::{
    dns::{Candidate, Explanation},
    report,
};
use starling_proto::places::Point;

use super::{Client, Table, block, rank::Purpose};
use crate::dns::{Family, Names, Reason, clients::Clients, metrics::Cause};

impl Names {
    /// Explains the choice for a client subnet, in its own family if a PoP is available in that.
    pub fn explain(&self, subnet: IpNet) -> Explanation {
        let responder = &self.0.responder;
        let client =
            Client::new(subnet.addr(), subnet.prefix_len().min(responder.client_bits(subnet.addr())));
        let table = responder.table.read().clone();
        table.explain(&client, &responder.clients)
    }
}

impl Table {
    fn explain(&self, client: &Client, clients: &Clients) -> Explanation {
        let address = client.block.addr();
        let families = if address.is_ipv4() { [Family::V4, Family::V6] } else { [Family::V6, Family::V4] };
        let family = families.into_iter().find(|&family| self.usable[family as usize] > 0);
        let decision = family.map(|family| self.decide(client, family, clients, Purpose::Explanation));
        let order: Vec<_> =
            decision.iter().flat_map(|decision| &decision.order).map(|ranked| ranked.1).collect();
        let (location, learned) = (clients.locate_subnet(client.block).0, clients.learned.read());
        let candidate = |index: usize| {
            let entry = &self.pops[index];
            let path = learned.find(client.block).0.and_then(|network| network.path(entry.hash));
            let matching = entry.pop.clients.iter().filter(|prefix| prefix.contains(&client.block));
            report!(Candidate {
                name: entry.pop.name.to_string(),
                addresses: families.iter().flat_map(|family| family.of(&entry.pop)).collect(),
                prefix: matching.max_by_key(|prefix| prefix.prefix_len()).map(ToString::to_string),
                rtt_ms: path.map(|path| path.rtt_ms),
                samples: path.map_or(0, |path| path.samples),
                distance_km: location
                    .zip(entry.site)
                    .map(|(from, to)| Point::new(from).distance_km(to) as u32),
                is_available: order.contains(&index),
                state: match order.contains(&index) {
                    true if entry.site.is_none() && location.is_some() => {
                        format!("{}; no coordinates", entry.pop.reason)
                    }
                    true => entry.pop.reason.clone(),
                    false if entry.pop.is_usable() => "not available: no address of this family".to_owned(),
                    false => format!("not available: {}", entry.pop.reason),
                },
            })
        };
        let others = (0..self.pops.len()).filter(|index| !order.contains(index));
        let scope = decision.as_ref().filter(|_| order.len() > 1).map_or(0, |decision| decision.scope);
        let scope = block(address, scope.min(client.bits())).to_string();
        let summary = decision.as_ref().map_or("No PoP is available.".to_owned(), |decision| {
            let (pop, why) =
                (&self.pops[decision.winner].pop.name, because(decision.cause, location.is_some()));
            format!("{} gets {pop}, {why}. The choice holds for {scope}.", client.block)
        });
        report!(Explanation {
            summary,
            client: client.block.to_string(),
            location,
            pop: decision.as_ref().map(|decision| self.pops[decision.winner].pop.name.to_string()),
            reason: decision.map(|decision| decision.cause.as_str().to_owned()),
            scope,
            pops: order.iter().copied().chain(others).map(candidate).collect(),
        })
    }
}

fn because(cause: Cause, is_located: bool) -> &'static str {
    match cause {
        Cause::Other(Reason::Prefix) => "whose `clients` contain it",
        Cause::RoundTrip => "which has the shortest measured round trip",
        Cause::Distance => "the nearest PoP by GeoIP",
        Cause::Other(Reason::Overflow) => "because the better PoPs are not available or shed load",
        _ if is_located => "by weight, because no PoP has coordinates",
        _ => "by weight, because no GeoIP file locates it (a resolver with a location would decide)",
    }
}
