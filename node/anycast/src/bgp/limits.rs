//! Prefix limits of a session, which count each address family apart.

use std::collections::HashSet;

use starling_api::bgp::Family;
use starling_proto::traffic::{Advert, Prefix};

/// The prefixes that a router has announced and not withdrawn.
#[derive(Default)]
pub struct Received([HashSet<Prefix>; 2]);

impl Received {
    /// Applies an UPDATE, and returns whether a family now exceeds the limit.
    pub fn exceeds(&mut self, limit: usize, [withdrawn, announced]: [Vec<Prefix>; 2]) -> bool {
        for prefix in withdrawn {
            self.0[Family::of(&prefix) as usize].remove(&prefix);
        }
        for prefix in announced {
            self.0[Family::of(&prefix) as usize].insert(prefix);
        }
        self.0.iter().any(|prefixes| prefixes.len() > limit)
    }
}

/// Splits routes into the first that fit the limit, and the rest.
pub fn split(wanted: &[Advert], limit: Option<usize>) -> (Vec<Advert>, Vec<Advert>) {
    let mut counts = [0; 2];
    wanted.iter().filter(|advert| advert.attributes.is_some()).cloned().partition(|advert| {
        let count = &mut counts[Family::of(&advert.prefix) as usize];
        *count += 1;
        limit.is_none_or(|limit| *count <= limit)
    })
}

#[test]
fn a_repeated_or_withdrawn_prefix_takes_no_room() {
    let [a, b, c] = ["192.0.2.0/24", "198.51.100.0/24", "2001:db8::/32"].map(|text| text.parse().unwrap());
    let mut received = Received::default();
    assert!(!received.exceeds(1, [vec![], vec![a, a, c]]));
    assert!(!received.exceeds(1, [vec![a], vec![b]]));
    assert!(received.exceeds(1, [vec![], vec![a]]));
}
