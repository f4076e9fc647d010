//! Cities, and round trips from distances.

use std::sync::LazyLock;

pub(crate) const RTT_FORMULA: &str = "5 ms + 1.7 ms × distance / 100 km";

pub(crate) static CITIES: LazyLock<Vec<City>> = LazyLock::new(|| {
    let city = |line: &'static str| {
        let [name, country, north, east, users, aliases] = line.split('|').collect::<Vec<_>>()[..] else {
            return None;
        };
        let place = Place { name: name.into(), north: north.parse().ok()?, east: east.parse().ok()? };
        Some(City { place, country, users: users.parse().ok()?, aliases })
    };
    include_str!("cities.txt").lines().skip(1).map(|line| city(line).expect("a line is a city")).collect()
});

pub(crate) struct City {
    pub place: Place,
    pub country: &'static str,
    /// Its weight among the cities of its country, or of the world.
    pub users: f64,
    aliases: &'static str,
}

#[derive(Clone, Debug)]
pub(crate) struct Place {
    pub name: String,
    north: f64,
    east: f64,
}

impl Place {
    /// Reads a city, a name with an airport's code such as `eu-fra2`, or `NAME@LATITUDE/LONGITUDE`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let find = |word: &str| {
            let is_named = |city: &&City| city.place.name.replace(' ', "").eq_ignore_ascii_case(word);
            CITIES.iter().find(|city| is_named(city) || city.aliases.split(' ').any(|alias| alias == word))
        };
        let place = match text.split_once('@') {
            Some((name, position)) => position.split_once('/').and_then(|(north, east)| {
                let degrees =
                    |text: &str, max: f64| text.parse().ok().filter(|value: &f64| value.abs() <= max);
                Some(Self { name: name.into(), north: degrees(north, 90.0)?, east: degrees(east, 180.0)? })
            }),
            None => {
                let lower = text.to_ascii_lowercase();
                let words: Vec<_> = lower.split(|c: char| !c.is_ascii_alphabetic()).collect();
                let city = find(&words.concat()).or_else(|| words.iter().find_map(|word| find(word)));
                city.map(|city| Self { name: text.into(), ..city.place })
            }
        };
        place.ok_or_else(|| format!("{text:?} is no known city: write it as NAME@LATITUDE/LONGITUDE"))
    }

    /// The round trip along the great circle.
    pub fn rtt_ms(&self, other: &Self) -> f64 {
        let (one, two) = (self.north.to_radians(), other.north.to_radians());
        let haversine = |angle: f64| (angle / 2.0).sin().powi(2);
        let share =
            haversine(one - two) + one.cos() * two.cos() * haversine((self.east - other.east).to_radians());
        rtt_ms(2.0 * 6371.0 * share.sqrt().min(1.0).asin())
    }
}

pub(crate) fn rtt_ms(km: f64) -> f64 {
    5.0 + 1.7 * km / 100.0
}
