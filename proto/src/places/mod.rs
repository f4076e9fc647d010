//! Where cities and countries lie, and how far apart. Locations are a latitude and a longitude in degrees.

use std::{collections::BTreeMap, sync::LazyLock};

const EARTH_RADIUS_KM: f64 = 6371.0;

pub static CITIES: LazyLock<Vec<City>> = LazyLock::new(|| {
    let city = |line: &'static str| {
        let [name, country, north, east, users, aliases] = line.split('|').collect::<Vec<_>>()[..] else {
            return None;
        };
        let location = (north.parse().ok()?, east.parse().ok()?);
        Some(City { name, country, location, users: users.parse().ok()?, aliases })
    };
    include_str!("cities.txt").lines().skip(1).map(|line| city(line).expect("a line is a city")).collect()
});

#[derive(Debug)]
#[non_exhaustive]
pub struct City {
    pub name: &'static str,
    pub country: &'static str,
    pub location: (f64, f64),
    /// Its weight among the cities of its country, or of the world. With 0, it only gives a name a location.
    pub users: f64,
    aliases: &'static str,
}

/// The city that a name such as `lon`, `eu-fra2` or `us-new-york-1` contains. The longest match counts, and then the
/// last, since the code of a country or region may be an airport's too.
pub fn city(name: &str) -> Option<&'static City> {
    static NAMED: LazyLock<BTreeMap<String, &City>> = LazyLock::new(|| {
        let names = |city: &'static City| {
            let names = city.aliases.split(' ').chain([city.name]);
            names.map(move |name| (name.replace(' ', "").to_ascii_lowercase(), city))
        };
        CITIES.iter().flat_map(names).collect()
    });
    let lower = name.to_ascii_lowercase();
    let words: Vec<_> =
        lower.split(|c: char| !c.is_ascii_alphabetic()).filter(|word| !word.is_empty()).collect();
    let runs = (1..=4).flat_map(|length| words.windows(length)).map(|run| run.concat());
    let runs = runs.filter(|run| words.len() == 1 || !["can", "for"].contains(&run.as_str()));
    runs.filter_map(|run| NAMED.get_key_value(&run)).max_by_key(|(name, _)| name.len()).map(|(_, city)| *city)
}

/// The centre of the users of a country, by its ISO 3166 code in upper case.
pub fn country(code: &str) -> Option<(f64, f64)> {
    static CENTRES: LazyLock<BTreeMap<&str, (f64, f64)>> = LazyLock::new(|| {
        let listed =
            include_str!("countries.txt").lines().skip(1).flat_map(str::split_whitespace).map(|entry| {
                let degrees = |text: &str| text.parse::<f64>().expect("a location has numbers");
                let (north, east) = entry[3..].split_once('/').expect("an entry is CODE@LATITUDE/LONGITUDE");
                (&entry[..2], (degrees(north), degrees(east)))
            });
        let weighed = CITIES.iter().filter(|city| city.users > 0.0).map(|city| {
            let all = CITIES.iter().filter(|other| other.country == city.country);
            let (north, east, users) = all.fold((0.0, 0.0, 0.0), |sum, City { location, users, .. }| {
                (sum.0 + location.0 * users, sum.1 + location.1 * users, sum.2 + users)
            });
            (city.country, (north / users, east / users))
        });
        listed.chain(weighed).collect()
    });
    CENTRES.get(code).copied()
}

/// A location on the unit sphere.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Point([f32; 3]);

impl Point {
    #[inline]
    pub fn new((latitude, longitude): (f64, f64)) -> Self {
        let (north, east) =
            ((latitude.to_radians() as f32).sin_cos(), (longitude.to_radians() as f32).sin_cos());
        Self([north.1 * east.1, north.1 * east.0, north.0])
    }

    /// From 0 to 4. It orders points as their distance does, and costs less.
    #[inline]
    pub fn chord_squared(self, other: Self) -> f32 {
        let (x, y, z) = (self.0[0] - other.0[0], self.0[1] - other.0[1], self.0[2] - other.0[2]);
        x * x + y * y + z * z
    }

    /// The distance along the great circle.
    pub fn distance_km(self, other: Self) -> f64 {
        2.0 * EARTH_RADIUS_KM * (f64::from(self.chord_squared(other)).sqrt() / 2.0).min(1.0).asin()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_countries_have_locations() {
        let names = ["lon", "eu-FRA2", "us-new-york-1", "fsn1", "edge-1", ""];
        let expected = [Some("London"), Some("Frankfurt"), Some("New York"), Some("Falkenstein"), None, None];
        assert_eq!(names.map(|name| city(name).map(|city| city.name)), expected);
        let names = ["fra-paris", "sea-sin", "can-east"];
        assert_eq!(
            names.map(|name| city(name).map(|city| city.name)),
            [Some("Paris"), Some("Singapore"), None]
        );
        for one in CITIES.iter() {
            assert!(one.aliases.split(' ').all(|alias| city(alias).unwrap().name == one.name), "{one:?}");
            let km = Point::new(country(one.country).unwrap()).distance_km(Point::new(one.location));
            assert!(km < 7_000.0, "{one:?}");
        }
        let [london, sydney] = ["lon", "syd"].map(|name| Point::new(city(name).unwrap().location));
        assert!((london.distance_km(sydney) - 16_994.0).abs() < 20.0);
    }
}
