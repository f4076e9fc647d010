//! Remotely triggered blackholes (RFC 7999): host routes that ask neighbours to drop the traffic for an address of ours.
//!
//! A blackhole is a record of the catalog, so it reaches every node and outlives restarts. A node announces it only beside
//! a prefix that covers it. A router that ignores the community then sends the node no traffic that it would not get anyway.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use starling_base::access_log::timestamp;
use starling_proto::{
    UnixMs,
    purge::{Catalog, kinds},
    traffic::{Advert, Attributes, Community, LargeCommunity, PopName},
};

/// The kind of the records, whose keys are addresses. The reason of such a route begins with it too.
pub const KIND: &str = kinds::BLACKHOLE.name;
/// A node announces no more.
pub const BLACKHOLES_MAX: usize = 64;

starling_proto::settings! {
    /// These keys shape the routes of [`starling blackhole`](peering.md#blackholes).
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Settings {
        /// A blackhole route carries these communities, and none of the usual ones.
        communities: Vec<Community> = parsed("a community, such as \"64500:666\"").list_or(&["65535:666"]),
        /// It carries these large communities too.
        large_communities: Vec<LargeCommunity> = parsed("a large community, such as \"64500:0:666\"").list(),
    }
}

/// The value of a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blackhole {
    pub until_ms: UnixMs,
    /// Only this PoP announces it: `pop` or `region/pop`.
    pub pop: Option<String>,
}

impl Blackhole {
    /// All blackholes, the oldest first, with those that have ended.
    pub fn all(catalog: &Catalog) -> Vec<(IpAddr, Self)> {
        let mut records: Vec<_> = catalog.records(KIND).filter(|record| record.value.is_some()).collect();
        records.sort_by_key(|record| record.at);
        let read = records.iter().map(|record| {
            Some((record.key.parse().ok()?, serde_json::from_str(record.value.as_ref()?).ok()?))
        });
        read.flatten().collect()
    }

    pub fn applies_to(&self, pop: &PopName) -> bool {
        let full = pop.to_string();
        self.pop
            .as_ref()
            .is_none_or(|name| *name == full || full.split_once('/').is_some_and(|(_, own)| own == name))
    }
}

/// Appends the routes of blackholes, so that a prefix limit leaves them out before any service prefix.
pub(crate) fn add(
    adverts: &mut Vec<Advert>,
    settings: &Settings,
    catalog: &Catalog,
    pop: &PopName,
    now_ms: UnixMs,
) {
    let current =
        Blackhole::all(catalog).into_iter().filter(|(_, one)| one.until_ms > now_ms && one.applies_to(pop));
    for (address, blackhole) in current.take(BLACKHOLES_MAX) {
        if !adverts.iter().any(|advert| advert.attributes.is_some() && advert.prefix.contains(&address)) {
            continue;
        }
        let attributes = Attributes {
            communities: sorted(&settings.communities),
            large_communities: sorted(&settings.large_communities),
            ..Attributes::default()
        };
        let reason = format!("{KIND} until {}", timestamp(blackhole.until_ms));
        let route = Advert { prefix: address.into(), attributes: Some(attributes), reason };
        match adverts.iter_mut().find(|advert| advert.prefix == route.prefix) {
            Some(same) => *same = route,
            None => adverts.push(route),
        }
    }
}

fn sorted<T: Copy + Ord>(items: &[T]) -> Vec<T> {
    items.iter().copied().collect::<std::collections::BTreeSet<_>>().into_iter().collect()
}

#[cfg(test)]
mod tests {
    use starling_base::records::Records;

    use super::*;

    #[tokio::test]
    async fn a_blackhole_needs_an_announced_prefix_its_pop_and_time_left() {
        let records = Records::in_memory();
        for (address, value) in [
            ("192.0.2.1", r#"{"until_ms":9,"pop":null}"#),
            ("192.0.2.2", r#"{"until_ms":9,"pop":"lon","later":1}"#),
            ("192.0.2.3", r#"{"until_ms":9,"pop":"eu/ams"}"#),
            ("192.0.2.4", r#"{"until_ms":5,"pop":null}"#),
            ("198.51.100.1", r#"{"until_ms":9,"pop":null}"#),
            ("203.0.113.1", r#"{"until_ms":9,"pop":null}"#),
        ] {
            records.set(KIND, address, Some(value.to_owned()), None).await.unwrap();
        }
        let advert = |prefix: &str, attributes| Advert {
            prefix: prefix.parse().unwrap(),
            attributes,
            reason: String::new(),
        };
        let mut adverts =
            vec![advert("192.0.2.0/24", Some(Attributes::default())), advert("198.51.100.0/24", None)];
        add(&mut adverts, &Settings::default(), &records.catalog(), &PopName::new("eu", "lon"), 5);
        let added: Vec<_> = adverts[2..].iter().map(|advert| advert.prefix.to_string()).collect();
        assert_eq!(added, ["192.0.2.1/32", "192.0.2.2/32"]);
        assert_eq!(adverts[2].attributes.as_ref().unwrap().communities, [Community(65_535, 666)]);
    }
}
