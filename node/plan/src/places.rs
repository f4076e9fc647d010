//! Cities, and round trips from distances.

use std::{collections::BTreeSet, sync::LazyLock};

use starling_proto::places::{self, Point};

pub(crate) const RTT_FORMULA: &str = "5 ms + 1.7 ms × distance / 100 km";

pub(crate) static CITIES: LazyLock<Vec<City>> = LazyLock::new(|| {
    let city = |city: &places::City| City {
        place: Place::new(city.name, city.location),
        country: city.country,
        users: city.users,
    };
    places::CITIES.iter().filter(|city| city.users > 0.0).map(city).collect()
});

pub(crate) struct City {
    pub place: Place,
    pub country: &'static str,
    /// Its weight among the cities of its country, or of the world.
    pub users: f64,
}

#[derive(Clone, Debug)]
pub(crate) struct Place {
    pub name: String,
    point: Point,
}

impl Place {
    fn new(name: &str, location: (f64, f64)) -> Self {
        Self { name: name.into(), point: Point::new(location) }
    }

    /// Reads a city, a name with an airport's code such as `eu-fra2`, or `NAME@LATITUDE/LONGITUDE`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let place = match text.split_once('@') {
            Some((name, position)) => position.split_once('/').and_then(|(north, east)| {
                let degrees =
                    |text: &str, max: f64| text.parse().ok().filter(|value: &f64| value.abs() <= max);
                Some(Self::new(name, (degrees(north, 90.0)?, degrees(east, 180.0)?)))
            }),
            None => city(text).map(|city| Self::new(text, city.location)),
        };
        place.ok_or_else(|| {
            let hint =
                closest(text).map(|name| format!("did you mean {name}? Otherwise ")).unwrap_or_default();
            format!("{text:?} is no known city: {hint}write it as NAME@LATITUDE/LONGITUDE")
        })
    }

    /// The round trip along the great circle.
    pub fn rtt_ms(&self, other: &Self) -> f64 {
        rtt_ms(self.point.distance_km(other.point))
    }
}

/// Finds a city also by a name with accents, or by initials that only one has, such as `SF`.
fn city(name: &str) -> Option<&'static places::City> {
    let has_initials = |city: &&places::City| {
        let initials: String = city.name.split(' ').filter_map(|word| word.chars().next()).collect();
        initials.len() > 1 && initials.eq_ignore_ascii_case(name)
    };
    let mut by_initials = places::CITIES.iter().filter(has_initials);
    places::city(&without_accents(name))
        .or_else(|| by_initials.next().filter(|_| by_initials.next().is_none()))
}

fn without_accents(name: &str) -> String {
    const LETTERS: [&str; 9] =
        ["aáàâãäå", "cçč", "eéèêë", "iíìîïı", "nñń", "oóòôõöøō", "sşșš", "uúùûüū", "zžź"];
    let plain = |c| {
        LETTERS.iter().find(|forms| forms.contains(c)).and_then(|forms| forms.chars().next()).unwrap_or(c)
    };
    name.to_lowercase().replace('\u{307}', "").chars().map(plain).collect()
}

/// The city whose name has most pairs of letters in common with this one, if it has half of them.
fn closest(name: &str) -> Option<&'static str> {
    let pairs = |name: &str| {
        format!(" {} ", without_accents(name)).as_bytes().windows(2).map(<[u8]>::to_vec).collect()
    };
    let own: BTreeSet<_> = pairs(name);
    let likeness = |other: BTreeSet<_>| 200 * own.intersection(&other).count() / (own.len() + other.len());
    let ranked = places::CITIES.iter().map(|city| (likeness(pairs(city.name)), city.name));
    ranked.max().filter(|(percent, _)| *percent >= 50).map(|(_, name)| name)
}

/// The line is fitted to WonderProxy's measurements between 66 of the cities.
pub(crate) fn rtt_ms(km: f64) -> f64 {
    5.0 + 1.7 * km / 100.0
}
