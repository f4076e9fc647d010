//! Cities, and round trips from distances.

use std::sync::LazyLock;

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
            None => places::city(text).map(|city| Self::new(text, city.location)),
        };
        place.ok_or_else(|| format!("{text:?} is no known city: write it as NAME@LATITUDE/LONGITUDE"))
    }

    /// The round trip along the great circle.
    pub fn rtt_ms(&self, other: &Self) -> f64 {
        rtt_ms(self.point.distance_km(other.point))
    }
}

pub(crate) fn rtt_ms(km: f64) -> f64 {
    5.0 + 1.7 * km / 100.0
}
