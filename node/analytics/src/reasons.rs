//! The reasons for the misses of an interval. They are stored behind its places, where earlier releases skip them.

use serde::{Deserialize, Serialize};
use starling_edge::Sample;

use super::{
    places::TopAndPlaces,
    query::{Scan, Summary},
    top::Sketch,
};

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Reasons {
    pub weight: u64,
    pub misses: Sketch,
}

impl Reasons {
    pub fn of(samples: Vec<Sample>) -> Self {
        Self { weight: samples.iter().map(|sample| sample.weight).sum(), misses: Sketch::of(samples) }
    }

    pub fn merge(&mut self, other: &Self) {
        self.weight += other.weight;
        self.misses.merge(&other.misses);
    }
}

impl Summary for Reasons {
    type Block = TopAndPlaces;

    fn add(&mut self, scan: &Scan, _: u64, TopAndPlaces { mut reasons, .. }: TopAndPlaces) {
        reasons.misses.retain(|service| scan.allows_service(service));
        self.merge(&reasons);
    }

    fn weight(&self) -> u64 {
        self.weight
    }
}
