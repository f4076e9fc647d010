//! The offer of an object, and the nodes that get it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use starling_proto::{
    Key, NodeId,
    codec::{Codec, Trailing},
    members::View,
    purge::{Region, Versions},
    ring::{Hop, ShieldRings},
    wire::{Fetch, HttpRequest},
};

pub const METHOD: &str = "OFFER";
/// The last field of the request holds the [`Offer`].
const FIELD: &str = "starling-offer";
const CODEC: Codec<1_024> = Codec { version: 1, bytes_max: 128, trailing: Trailing::Skipped };

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Offer {
    pub reach: Reach,
    pub body_bytes: u64,
    pub ttl_ms: u64,
}

/// The nodes that the holder of an object is to supply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Reach {
    Node,
    Pop,
    /// The PoPs that it shields.
    Region,
    Mesh,
}

impl Offer {
    pub fn into_fetch(self, mut request: HttpRequest, versions: Versions) -> Fetch {
        METHOD.clone_into(&mut request.method);
        request.headers.push((FIELD.to_owned(), CODEC.encode(&self).expect("it is short").into()));
        Fetch {
            request,
            hop: Hop::Client,
            stored_only: true,
            until: None,
            versions,
            deadline_ms: 0,
            trace: 0,
        }
    }

    pub fn of(Fetch { mut request, .. }: Fetch) -> Option<(Self, HttpRequest)> {
        let (_, offer) = request.headers.pop().filter(|(name, _)| name == FIELD)?;
        "GET".clone_into(&mut request.method);
        Some((CODEC.decode(&offer).ok()?, request))
    }
}

impl Reach {
    /// The nodes that get the next offers, which may include this one, and how far each of them reaches.
    pub fn next(
        self,
        view: &View,
        shields: &ShieldRings,
        shield_region: Option<&Region>,
        key: &Key,
    ) -> (Vec<NodeId>, Self) {
        let usable = || view.members.iter().filter(|(_, member)| !member.passed_over);
        match self {
            Self::Mesh => {
                let rings =
                    shields.iter().filter(|(region, _)| shield_region.is_none_or(|only| only == *region));
                let is_usable =
                    |node: &NodeId| view.members.get(node).is_some_and(|member| !member.passed_over);
                (
                    rings.filter_map(|(_, shields)| shields.ring.successors(key).find(is_usable)).collect(),
                    Self::Region,
                )
            }
            Self::Region => {
                let mut pops = BTreeMap::<_, Vec<NodeId>>::new();
                for (node, member) in usable() {
                    let claim = &member.profile.ticket.claim;
                    if shield_region.is_some() || Region::new(&claim.region) == *shields.mine() {
                        pops.entry((&claim.region, &claim.pop)).or_default().push(*node);
                    }
                }
                let one = |nodes: Vec<NodeId>| match nodes.contains(&view.me) {
                    true => view.me,
                    false => nodes[usize::from(key.as_bytes()[0]) % nodes.len()],
                };
                (pops.into_values().map(one).collect(), Self::Pop)
            }
            Self::Pop => {
                (usable().map(|(node, _)| *node).filter(|node| view.is_in_ring(node)).collect(), Self::Node)
            }
            Self::Node => (Vec::new(), Self::Node),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offer_keeps_its_encoding() {
        let (offer, written) = (Offer { reach: Reach::Region, body_bytes: 7, ttl_ms: 9 }, [1, 2, 7, 9]);
        assert_eq!(CODEC.encode(&offer).unwrap(), written);
        assert_eq!(CODEC.decode::<Offer>(&[&written[..], b"later"].concat()).unwrap(), offer);
    }
}
