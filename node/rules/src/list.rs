//! Named lists of networks, words and redirects. `starling_inputs::list` reads their entries.

use std::{
    collections::{BTreeMap, HashSet},
    net::IpAddr,
    sync::Arc,
};

use ipnet::{IpNet, Ipv4Subnets, Ipv6Subnets};
pub use starling_inputs::list::{Listed, Range, entry, new_entry, range_of, read, read_despite_doubts};

use crate::{
    facts::Facts,
    language::Value,
    redirects::{self, Found, Redirects, Segment},
};

/// A set of addresses, as sorted ranges that do not overlap.
#[derive(Debug, Default)]
pub struct Networks {
    /// IPv4 is kept apart, so that a search touches a quarter of the memory.
    v4: Vec<(u32, u32)>,
    others: Vec<Range>,
}

/// The entries of one part of a list.
#[derive(Debug, Default)]
pub struct Set {
    networks: Networks,
    /// Host names, countries and AS numbers, in lower case.
    words: HashSet<Vec<u8>>,
    pub redirects: Redirects,
    pub len: usize,
}

/// All lists, each in parts that change at different rates. A list that does not exist is empty.
#[derive(Clone, Default)]
pub struct Lists(pub BTreeMap<String, Vec<Arc<Set>>>);

pub fn check_name(name: &str) -> Result<(), String> {
    let is_name = (1..=50).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    is_name
        .then_some(())
        .ok_or_else(|| format!("{name:?} is not the name of a list: 1 to 50 letters, digits and `_`"))
}

impl Networks {
    /// Its lowest address, preferably of IPv4.
    pub(crate) fn first(&self) -> Option<IpAddr> {
        let v4 = self.v4.first().map(|(first, _)| IpAddr::V4((*first).into()));
        v4.or_else(|| Some(IpAddr::V6(self.others.first()?.0.into())))
    }

    /// An IPv6 network never holds an IPv4 address.
    #[inline]
    pub fn contains(&self, address: IpAddr) -> bool {
        fn search<T: Ord + Copy>(ranges: &[(T, T)], address: T) -> bool {
            ranges
                .get(ranges.partition_point(|(_, last)| *last < address))
                .is_some_and(|(first, _)| *first <= address)
        }
        match address.to_canonical() {
            IpAddr::V4(address) => search(&self.v4, address.into()),
            IpAddr::V6(address) => search(&self.others, address.into()),
        }
    }
}

impl FromIterator<Range> for Networks {
    fn from_iter<I: IntoIterator<Item = Range>>(ranges: I) -> Self {
        let is_v4 = |(first, last): &Range| first >> 32 == 0xffff && last >> 32 == 0xffff;
        let (v4, others): (Vec<_>, _) = ranges.into_iter().partition(is_v4);
        let [v4, others] = [v4, others].map(|mut ranges| {
            ranges.sort_unstable();
            ranges.dedup_by(|next, known| {
                let overlaps = next.0 <= known.1;
                if overlaps {
                    known.1 = known.1.max(next.1);
                }
                overlaps
            });
            ranges
        });
        Self { v4: v4.into_iter().map(|(first, last)| (first as u32, last as u32)).collect(), others }
    }
}

impl<'a> FromIterator<&'a str> for Set {
    /// Takes the results of [`entry`], and the lines of redirects.
    fn from_iter<I: IntoIterator<Item = &'a str>>(entries: I) -> Self {
        let (mut ranges, mut set) = (Vec::new(), Self::default());
        let mut lines = String::new();
        for entry in entries {
            set.len += 1;
            match range_of(entry) {
                Some(range) => ranges.push(range),
                None if redirects::is_entry(entry) => lines.extend([entry, "\n"]),
                None => drop(set.words.insert(entry.into())),
            }
        }
        let redirects = Redirects::new(vec![Arc::new(Segment::new(lines))]);
        Self { networks: ranges.into_iter().collect(), redirects, ..set }
    }
}

impl Set {
    /// Its addresses, as networks that do not overlap.
    pub fn networks(&self) -> impl Iterator<Item = IpNet> {
        let Networks { v4, others } = &self.networks;
        let v4 = v4.iter().flat_map(|&(first, last)| Ipv4Subnets::new(first.into(), last.into(), 0));
        let v6 = others.iter().flat_map(|&(first, last)| Ipv6Subnets::new(first.into(), last.into(), 0));
        v4.map(IpNet::V4).chain(v6.map(IpNet::V6))
    }
}

impl From<Redirects> for Set {
    fn from(redirects: Redirects) -> Self {
        Self { len: redirects.count(), redirects, ..Self::default() }
    }
}

impl Lists {
    /// The most specific redirect of a list for a request. Of equal ones, that of the earlier part wins.
    #[inline]
    pub(crate) fn redirect<'a>(&'a self, list: &str, facts: &Facts<'a>) -> Option<Found<'a>> {
        let mut best = None;
        for part in self.0.get(list)? {
            part.redirects.search(facts, &mut best);
        }
        best
    }

    /// Whether a list may have a redirect for a path that has only one spelling. Few other paths pass.
    #[inline]
    pub fn may_redirect(&self, list: &str, path: &str) -> bool {
        self.0.get(list).is_some_and(|parts| parts.iter().any(|part| part.redirects.may_have(path)))
    }

    pub fn contains(&self, list: &str, value: &Value<'_>) -> bool {
        let mut parts = self.0.get(list).into_iter().flatten();
        if let Value::Address(address) = value {
            return parts.any(|part| part.networks.contains(*address));
        }
        let word = value.clone().into_text().to_ascii_lowercase();
        let parents = memchr::memchr_iter(b'.', &word).map(|dot| [b"*", &word[dot..]].concat());
        let mut forms = parents.take(8).chain([word.clone()]);
        forms.any(|form| parts.clone().any(|part| part.words.contains(&form)))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_list_holds_hosts_and_numbers_beside_networks() {
        let set = ["::/0", "64500", "*.example.org", "de"].into_iter().collect();
        let lists = Lists([("a".to_owned(), vec![Arc::new(set)])].into());
        for value in [Value::Number(64500.0), Value::of("www.example.org"), Value::of("DE")] {
            assert!(lists.contains("a", &value) && !lists.contains("b", &value), "{value}");
        }
        assert!(!lists.contains("a", &Value::of("example.org")));
        assert!(!lists.contains("a", &Value::Address([192, 0, 2, 1].into())));
    }

    #[test]
    fn the_networks_of_a_list_are_its_addresses_and_ranges() {
        let set: Set =
            ["192.0.2.1..192.0.2.4", "de", "2001:db8::/32", "255.255.255.255"].into_iter().collect();
        let wanted = ["192.0.2.1/32", "192.0.2.2/31", "192.0.2.4/32", "255.255.255.255/32", "2001:db8::/32"];
        assert_eq!(Vec::from_iter(set.networks().map(|network| network.to_string())), wanted);
    }

    proptest! {
        #[test]
        fn a_search_agrees_with_a_scan(networks in prop::collection::vec((any::<u8>(), 24..=32_u8), 0..12), last: u8) {
            let networks: Vec<_> =
                networks.into_iter().map(|(last, length)| IpNet::new([10, 0, 0, last].into(), length).unwrap()).collect();
            let set: Networks = networks.iter().filter_map(|network| range_of(&network.to_string())).collect();
            let address = IpAddr::from([10, 0, 0, last]);
            prop_assert_eq!(set.contains(address), networks.iter().any(|network| network.contains(&address)));
        }
    }
}
