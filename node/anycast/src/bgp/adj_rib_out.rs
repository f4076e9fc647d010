//! The Adj-RIB-Out: routes advertised to one peer, and the updates that change them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use starling_api::bgp::Family;
use starling_proto::traffic::{Advert, Attributes, Prefix};
use tracing::error;

use super::message::UpdateOptions;

/// The routes sent to one peer.
#[derive(Debug, Default)]
pub struct AdjRibOut(BTreeMap<Prefix, Attributes>);

impl AdjRibOut {
    /// Returns the UPDATEs that leave the peer with exactly `wanted`, and records them as sent. Routes that cannot be
    /// encoded stay unchanged.
    ///
    /// Announcements come before withdrawals: where one prefix takes over from another there is no gap.
    pub fn turn_to(&mut self, wanted: &[Advert], options: &UpdateOptions) -> Vec<Bytes> {
        let wanted: BTreeMap<Prefix, &Attributes> = (wanted.iter())
            .filter_map(|advert| Some((advert.prefix.trunc(), advert.attributes.as_ref()?)))
            .filter(|(prefix, _)| options.advertises(Family::of(prefix)))
            .collect();
        let news: BTreeMap<Prefix, Attributes> = (wanted.iter())
            .filter(|(prefix, attributes)| self.0.get(prefix) != Some(attributes))
            .map(|(prefix, attributes)| (*prefix, (*attributes).clone()))
            .collect();
        let gone: BTreeSet<Prefix> = self.0.keys().filter(|p| !wanted.contains_key(p)).copied().collect();
        let (mut said, unsaid) = announce(&news, options);
        for family in [Family::V4, Family::V6] {
            let gone: Vec<Prefix> = gone.iter().filter(|p| Family::of(p) == family).copied().collect();
            match options.withdraw(&gone) {
                Ok(messages) => {
                    said.extend(messages);
                    self.0.retain(|prefix, _| !gone.contains(prefix));
                }
                Err(error) => error!(%error, "a BGP withdrawal cannot be encoded"),
            }
        }
        self.0.extend(news.into_iter().filter(|(prefix, _)| !unsaid.contains(prefix)));
        said
    }

    /// Re-advertises all routes of a family (RFC 2918).
    pub fn again(&self, family: Family, options: &UpdateOptions) -> Vec<Bytes> {
        let of_family = self.0.iter().filter(|(prefix, _)| Family::of(prefix) == family);
        announce(&of_family.map(|(p, a)| (*p, a.clone())).collect(), options).0
    }

    /// The session is over: the peer has forgotten all.
    pub fn forget(&mut self) {
        self.0.clear();
    }

    /// The prefixes that the peer has once all is sent.
    pub fn prefixes(&self) -> Vec<Prefix> {
        self.0.keys().copied().collect()
    }
}

/// Returns the UPDATEs for these routes, and the prefixes that cannot be encoded.
fn announce(
    routes: &BTreeMap<Prefix, Attributes>,
    options: &UpdateOptions,
) -> (Vec<Bytes>, BTreeSet<Prefix>) {
    let mut alike: BTreeMap<(Family, &Attributes), Vec<Prefix>> = BTreeMap::new();
    for (prefix, attributes) in routes {
        alike.entry((Family::of(prefix), attributes)).or_default().push(*prefix);
    }
    let (mut said, mut unsaid) = (Vec::new(), BTreeSet::new());
    for ((_, attributes), prefixes) in alike {
        match options.announce(&prefixes, attributes) {
            Ok(messages) => said.extend(messages),
            Err(error) => {
                error!(%error, ?prefixes, "a BGP route cannot be encoded");
                unsaid.extend(prefixes);
            }
        }
    }
    (said, unsaid)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options() -> UpdateOptions {
        UpdateOptions {
            asn: 64512,
            is_internal: false,
            is_four_octet: true,
            next_hop_v4: Some([10, 0, 0, 2].into()),
            next_hop_v6: None,
        }
    }

    fn advert(prefix: &str, med: Option<u32>) -> Advert {
        let attributes = med.map(|med| Attributes { med, ..Attributes::default() });
        Advert { prefix: prefix.parse().unwrap(), attributes, reason: String::new() }
    }

    /// Withdrawn routes of an UPDATE are counted in its octets 19 and 20, announced ones are at its end.
    fn is_withdrawal(message: &Bytes) -> bool {
        message[19..21] != [0, 0]
    }

    #[test]
    fn only_changed_routes_are_advertised_and_a_change_is_no_withdrawal() {
        let mut advertised = AdjRibOut::default();
        let first = [advert("192.0.2.0/24", Some(1)), advert("198.51.100.0/24", Some(1))];
        assert_eq!(advertised.turn_to(&first, &options()).len(), 1, "routes alike share a message");
        assert!(advertised.turn_to(&first, &options()).is_empty());
        let said = advertised.turn_to(&[advert("192.0.2.7/24", Some(2)), first[1].clone()], &options());
        assert_eq!(said.len(), 1);
        assert!(!is_withdrawal(&said[0]) && said[0].ends_with(&[24, 192, 0, 2]));
        assert_eq!(advertised.prefixes().len(), 2, "a prefix is the same whatever its host bits");
    }

    #[test]
    fn an_unwanted_route_is_withdrawn_once() {
        let mut advertised = AdjRibOut::default();
        advertised
            .turn_to(&[advert("192.0.2.0/24", Some(1)), advert("198.51.100.0/24", Some(1))], &options());
        let said = advertised.turn_to(&[advert("192.0.2.0/24", None)], &options());
        assert_eq!(said.iter().filter(|m| is_withdrawal(m)).count(), 1);
        assert!(advertised.prefixes().is_empty());
        assert!(advertised.turn_to(&[], &options()).is_empty());
    }

    #[test]
    fn a_family_without_a_next_hop_is_not_advertised() {
        let mut advertised = AdjRibOut::default();
        assert!(advertised.turn_to(&[advert("2001:db8::/48", Some(1))], &options()).is_empty());
        assert!(advertised.prefixes().is_empty());
    }

    #[test]
    fn a_route_refresh_advertises_one_whole_family_again() {
        let mut advertised = AdjRibOut::default();
        let options = UpdateOptions { next_hop_v6: Some("2001:db8::2".parse().unwrap()), ..options() };
        advertised.turn_to(&[advert("192.0.2.0/24", Some(1)), advert("2001:db8::/48", Some(1))], &options);
        assert_eq!(advertised.again(Family::V4, &options).len(), 1);
        assert!(advertised.again(Family::V4, &options)[0].ends_with(&[24, 192, 0, 2]));
        advertised.forget();
        assert!(advertised.again(Family::V6, &options).is_empty());
    }
}
