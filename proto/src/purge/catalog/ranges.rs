//! Lets two nodes exchange only the part in which their catalogs differ.
//!
//! The hashes of all encoded names are divided into ranges. The asker sends a digest for each, and gets the items of the ranges
//! that differ. With its own items of the other ranges, it then has the peer's whole catalog.

use serde::{Deserialize, Serialize};

use super::{Catalog, ServiceChange};
use crate::codec::hash;

const RANGES: usize = 256;

/// The ranges of a catalog that differ from an asker's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogPart {
    /// Ascending.
    pub ranges: Vec<u8>,
    pub items: Vec<ServiceChange>,
}

impl Catalog {
    pub fn range_digests(&self) -> Vec<u64> {
        let mut digests = vec![0; RANGES];
        for item in self.encoded() {
            digests[usize::from(range_of(&item))] ^= hash(&item);
        }
        digests
    }

    /// The part that differs from a catalog with these digests.
    pub fn part_unlike(&self, theirs: &[u64]) -> CatalogPart {
        let ours = self.range_digests();
        let differs = |range: &u8| theirs.get(usize::from(*range)) != ours.get(usize::from(*range));
        CatalogPart {
            ranges: (0..=u8::MAX).filter(differs).collect(),
            items: self.encoded().filter(|item| differs(&range_of(item))).collect(),
        }
    }

    /// All that a peer has [encoded](Self::encoded), if it gave this part for the digests of this catalog.
    pub fn completing(&self, part: CatalogPart) -> Vec<ServiceChange> {
        let CatalogPart { ranges, mut items } = part;
        items.extend(self.encoded().filter(|item| ranges.binary_search(&range_of(item)).is_err()));
        items
    }
}

fn range_of(item: &ServiceChange) -> u8 {
    hash(&item.name).to_le_bytes()[0]
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::purge::Hlc;

    fn catalog(changes: impl IntoIterator<Item = (u16, u64, bool)>) -> Catalog {
        let change = |(name, ms, is_set): (u16, u64, bool)| ServiceChange {
            name: format!("site-{name}"),
            at: Hlc { ms, ..Hlc::default() },
            definition: is_set.then(|| ms.to_string()),
        };
        let mut catalog = Catalog::default();
        catalog.merge(&Vec::from_iter(changes.into_iter().map(change)));
        catalog
    }

    #[test]
    fn one_change_among_thousands_sends_one_range() {
        let sites = || (0..5_000).map(|name| (name, 1, true));
        let part = catalog(sites().chain([(7, 2, true)])).part_unlike(&catalog(sites()).range_digests());
        assert_eq!(part.ranges.len(), 1);
        assert!(part.items.len() < 50, "{}", part.items.len());
    }

    proptest! {
        #[test]
        fn a_part_gives_the_whole_catalog_of_the_peer(
            [shared, ours, theirs] in prop::array::uniform3(prop::collection::vec((0..400_u16, 1..4_u64, any::<bool>()), 0..100)),
        ) {
            let [ours, theirs] = [ours, theirs].map(|own| catalog(shared.iter().copied().chain(own)));
            let mut whole = ours.completing(theirs.part_unlike(&ours.range_digests()));
            whole.sort_by(|one, other| one.name.cmp(&other.name));
            prop_assert_eq!(whole, Vec::from_iter(theirs.services().cloned()));
        }
    }
}
