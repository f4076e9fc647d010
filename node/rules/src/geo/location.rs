//! The latitude and longitude of an address.

use std::{
    net::IpAddr,
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use maxminddb::{
    LookupResult,
    PathElement::{self, Key},
};
use starling_proto::places;

use super::{COUNTRY_PATHS, Geo};

const SLOT_BITS: u32 = 18;
/// A packed location has 16 bits of longitude and 15 of latitude, in steps of about 600 m. 0 means none.
const STEPS_PER_DEGREE: f64 = 180.0;
/// The record has coordinates, and not only a country.
const EXACT: u32 = 1 << 31;

type Record<'a> = LookupResult<'a, Vec<u8>>;

impl Geo {
    /// The location of an address, and the prefix length for which that result holds. Coordinates in any file come
    /// before the centre of a country.
    pub fn locate(&self, address: IpAddr) -> (Option<(f64, f64)>, u8) {
        let (mut best, mut bits) = (0, 0);
        for file in &self.files {
            let Ok(record) = file.reader.lookup(address) else { continue };
            bits = bits.max(record.network().map_or(u8::MAX, |network| network.prefix()));
            match file.locations.of(&record) {
                packed if packed >= EXACT => return (unpack(packed), bits),
                packed if best == 0 => best = packed,
                _ => {}
            }
        }
        (unpack(best), bits)
    }
}

/// Remembers the locations of a file's records, because decoding one costs about as much as a DNS answer. A slot has
/// a record's offset plus one, and its packed location.
#[derive(Default)]
pub(super) struct Locations(OnceLock<Box<[AtomicU64]>>);

impl Locations {
    fn of(&self, record: &Record<'_>) -> u32 {
        let Some(key) = record.offset().map(|offset| offset as u64 + 1) else { return 0 };
        let slots = self.0.get_or_init(|| (0..1 << SLOT_BITS).map(|_| AtomicU64::new(0)).collect());
        let slot = &slots[(key.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - SLOT_BITS)) as usize];
        let known = slot.load(Relaxed);
        if known >> 32 == key {
            return known as u32;
        }
        let packed = match coordinates(record) {
            Some(location) => pack(location) | EXACT,
            None => country(record).map_or(0, pack),
        };
        slot.store((key << 32) | u64::from(packed), Relaxed);
        packed
    }
}

fn coordinates(record: &Record<'_>) -> Option<(f64, f64)> {
    let number = |path: &[PathElement<'_>]| match record.decode_path::<f64>(path) {
        Ok(number) => number,
        Err(_) => match record.decode_path::<f32>(path) {
            Ok(number) => number.map(f64::from),
            Err(_) => record.decode_path::<&str>(path).ok()??.parse().ok(),
        },
    };
    let degrees = |name, short, max: f64| {
        let paths: [&[_]; 3] = [&[Key("location"), Key(name)], &[Key(name)], &[Key(short)]];
        paths.into_iter().find_map(number).filter(|degrees| degrees.abs() <= max)
    };
    // Some files write an unknown location as zeros.
    Some((degrees("latitude", "lat", 90.0)?, degrees("longitude", "lng", 180.0)?))
        .filter(|location| *location != (0.0, 0.0))
}

fn country(record: &Record<'_>) -> Option<(f64, f64)> {
    let registered: &[_] = &[Key("registered_country"), Key("iso_code")];
    COUNTRY_PATHS
        .into_iter()
        .chain([registered])
        .find_map(|path| places::country(record.decode_path(path).ok()??))
}

fn pack((latitude, longitude): (f64, f64)) -> u32 {
    let steps = |degrees: f64| (degrees * STEPS_PER_DEGREE).round() as u32;
    (steps(latitude + 91.0) << 16) | steps(longitude + 180.0)
}

fn unpack(packed: u32) -> Option<(f64, f64)> {
    let degrees = |steps: u32| f64::from(steps) / STEPS_PER_DEGREE;
    (packed != 0).then(|| (degrees((packed & !EXACT) >> 16) - 91.0, degrees(packed & 0xffff) - 180.0))
}
