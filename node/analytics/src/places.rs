//! The most frequent countries and autonomous systems of an interval.
//!
//! They are stored behind the [`Top`] of that interval, where earlier releases skip them.

use serde::{Deserialize, Serialize};
use starling_edge::Sample;
use starling_rum::Timings;

use super::{
    codec::unless_ended,
    cookies::Cookies,
    counts::Block,
    query::{Scan, Summary},
    reasons::Reasons,
    top::{Sketch, Top},
};

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Places {
    pub weight: u64,
    pub countries: Sketch,
    pub networks: Sketch,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct TopAndPlaces {
    pub top: Top,
    #[serde(deserialize_with = "unless_ended")]
    pub places: Places,
    #[serde(deserialize_with = "unless_ended")]
    pub reasons: Reasons,
    #[serde(deserialize_with = "unless_ended")]
    pub timings: Timings,
    #[serde(deserialize_with = "unless_ended")]
    pub cookies: Cookies,
}

impl Places {
    pub fn of(samples: &[Sample]) -> Self {
        let part = |index| {
            let samples = samples.iter().filter_map(|Sample { service, url, weight }| {
                let text = url.split(' ').nth(index).filter(|text| !text.is_empty())?;
                Some(Sample { service: service.clone(), url: text.to_owned(), weight: *weight })
            });
            Sketch::of(samples.collect())
        };
        Self {
            weight: samples.iter().map(|sample| sample.weight).sum(),
            countries: part(0),
            networks: part(1),
        }
    }

    pub fn merge(&mut self, other: &Self) {
        self.weight += other.weight;
        self.countries.merge(&other.countries);
        self.networks.merge(&other.networks);
    }
}

impl Block for TopAndPlaces {
    fn merge(&mut self, other: &Self) {
        self.top.merge(&other.top);
        self.places.merge(&other.places);
        self.reasons.merge(&other.reasons);
        self.timings.merge(&other.timings, Timings::SERIES_MAX);
        self.cookies.merge(&other.cookies);
    }
}

impl Summary for Places {
    type Block = TopAndPlaces;

    fn add(&mut self, scan: &Scan, _: u64, TopAndPlaces { mut places, .. }: TopAndPlaces) {
        for sketch in [&mut places.countries, &mut places.networks] {
            sketch.retain(|service| scan.allows_service(service));
        }
        self.merge(&places);
    }

    fn weight(&self) -> u64 {
        self.weight
    }
}

#[cfg(test)]
mod tests {
    use super::{super::codec, *};

    #[test]
    fn blocks_with_and_without_places_and_reasons_are_read_by_all_releases() {
        let top = || Top { weight: 7, ..Top::default() };
        let earlier: TopAndPlaces = codec::decode(&codec::encode(&top()).unwrap()).unwrap();
        assert_eq!((earlier.top.weight, earlier.places.weight), (7, 0));
        let places = Places::of(&[Sample { service: "shop".into(), url: "DE 64500".to_owned(), weight: 2 }]);
        let reasons =
            Reasons::of(vec![Sample { service: "shop".into(), url: "stale".to_owned(), weight: 3 }]);
        let [service, metric, country, network] = ["shop", "ttfb", "DE", "7"].map(str::to_owned);
        let mut timings = Timings::default();
        timings.record(starling_rum::Series { service, metric, country, network }, 2);
        let cookies = Cookies::default();
        let later = codec::encode(&TopAndPlaces { top: top(), places, reasons, timings, cookies }).unwrap();
        let with_places = b"\x01\x07\0\0\0\x02\x01\x04shop\x02DE\x02\x02\x01\x04shop\x0564500\x02\x02";
        let with_reasons = [&with_places[..], b"\x03\x01\x04shop\x05stale\x03\x03"].concat();
        let with_timings = [&with_reasons[..], b"\x01\x04shop\x04ttfb\x02DE\x017\x01\x09\x01"].concat();
        assert_eq!(later, [&with_timings[..], b"\0\0\0\0"].concat());
        let samples =
            |bytes| codec::decode(bytes).map(|all: TopAndPlaces| (all.reasons.weight, all.timings.samples()));
        assert_eq!([samples(&with_reasons).unwrap(), samples(&later).unwrap()], [(3, 0), (3, 1)]);
        assert_eq!(samples(&with_timings).unwrap(), (3, 1));
        let weights =
            |bytes| codec::decode(bytes).map(|all: TopAndPlaces| (all.places.weight, all.reasons.weight));
        assert_eq!([weights(with_places).unwrap(), weights(&later).unwrap()], [(2, 0), (2, 3)]);
        assert_eq!(codec::decode::<Top>(&later).unwrap().weight, 7);
        let networks = codec::decode::<TopAndPlaces>(&later).unwrap().places.networks.ranked();
        assert_eq!(networks, [("shop".to_owned(), "64500".to_owned(), 2)]);
    }
}
