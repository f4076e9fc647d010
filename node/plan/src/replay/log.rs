//! Reads a log into the spool, and counts what needs no replay.

use std::collections::{BTreeMap, HashMap};

use starling_logfile::{Field, Record};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    Map,
    section::{Section, Shape, Words},
    spool::{PARAMETERS_MAX, Request, Spool, Writer},
};
use crate::{Observed, PlanError, Source};

const SECTIONS_MAX: usize = 20_000;
const NAMES_MAX: usize = 255;
const COUNTRIES_MAX: usize = 512;
const MINUTES_MAX: usize = 1 << 20;
/// The sample from which objects are counted has at most this many.
const OBJECTS_MAX: usize = 1 << 16;
/// Lines are written when their requests end, so slow ones are out of order.
const DISORDER_MS: u64 = 10 * 60_000;

/// Parameters that only track campaigns and clicks.
#[rustfmt::skip]
const TRACKING: [&str; 22] = [
    "utm_*", "gclid", "gbraid", "wbraid", "gad_source", "gad_campaignid", "dclid", "srsltid", "fbclid", "msclkid", "ttclid",
    "twclid", "yclid", "igshid", "li_fat_id", "mc_cid", "mc_eid", "mkt_tok", "_hsenc", "_hsmi", "_ga", "_gl",
];
/// A new value of these parameters names new content, or grants access to it.
const SIGNIFICANT: &str = "v ver version rev hash id key sig signature token expires \
    p page offset cursor sort order q query search lang locale currency";
/// The reasons that come from lacking a lifetime.
pub(super) const UNSTORED: [&str; 3] = ["freshness-unsaid", "no-use", "no-cache"];

/// What the log says about a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    /// The log has no cache results.
    Unknown,
    Hit,
    /// The object was new or evicted, which the replay decides anew.
    Absent,
    Expired,
    OtherVariant,
    /// It had to be fetched for a reason that no change removes, such as a purge.
    Refetched,
    Uncacheable,
}

/// A table of bounded size that numbers its keys. Number 0 stands for all that find no room.
pub(super) struct Numbered<T> {
    numbers: Map<usize>,
    pub items: Vec<T>,
}

/// What the name of a parameter says about it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Tracking,
    Significant,
    Unknown,
}

#[derive(Default)]
pub(super) struct Parameter {
    pub service: String,
    pub name: String,
    pub requests: u64,
}

pub(super) struct Reason {
    pub class: Class,
    pub label: String,
    pub requests: u64,
}

/// A log that was read.
pub struct Log {
    pub(super) spool: Spool,
    pub(super) tables: Tables,
    /// It is called before each replay.
    pub(super) progress: fn(&str),
}

pub(super) struct Tables {
    pub requests: u64,
    pub span_ms: u64,
    pub sections: Numbered<Section>,
    pub parameters: Numbered<Parameter>,
    pub reasons: Numbered<Reason>,
    /// The estimated number and size of distinct objects, and how many of them have no known size.
    pub objects: f64,
    pub object_bytes: f64,
    pub sizeless: f64,
}

pub struct LogReader {
    spool: Writer,
    tables: Tables,
    times_ms: Option<(u64, u64)>,
    late: u64,
    minutes: HashMap<u64, u64>,
    countries: BTreeMap<String, u64>,
    /// The bytes of all responses, and of hits.
    bytes: (f64, f64),
    /// The number of fetches with a time, and the sum of those times.
    fetches: (f64, f64),
    /// The requests and the size of each object whose key ends in `sample_bits` zeros.
    sample: Map<(u64, Option<u32>)>,
    sample_bits: u32,
}

impl LogReader {
    pub fn new() -> Result<Self, PlanError> {
        let other = Reason { class: Class::Uncacheable, label: "other".into(), requests: 0 };
        let tables = Tables {
            requests: 0,
            span_ms: 0,
            sections: Numbered::new(Section::default()),
            parameters: Numbered::new(Parameter::default()),
            reasons: Numbered::new(other),
            objects: 0.0,
            object_bytes: 0.0,
            sizeless: 0.0,
        };
        Ok(Self {
            spool: Writer::new()?,
            tables,
            times_ms: None,
            late: 0,
            minutes: HashMap::new(),
            countries: BTreeMap::new(),
            bytes: (0.0, 0.0),
            fetches: (0.0, 0.0),
            sample: Map::default(),
            sample_bits: 0,
        })
    }

    pub fn add(&mut self, line: &Record) -> Result<(), PlanError> {
        let (service, target) = (line.get(Field::Service), line.get(Field::Target));
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let Tables { sections, parameters: names, reasons, .. } = &mut self.tables;
        let (mut parameters, mut count) = ([[0; 5]; PARAMETERS_MAX], 0);
        let mut pairs = query.splitn(PARAMETERS_MAX + 1, '&').filter(|_| !query.is_empty());
        for (slot, pair) in parameters.iter_mut().zip(&mut pairs) {
            let name = pair.split_once('=').map_or(pair, |(name, _)| name);
            let name = if name.starts_with("utm_") { TRACKING[0] } else { name };
            // Queries such as `?1699999999` must not fill the table.
            let has_room =
                (pair.contains('=') && names.items.len() < NAMES_MAX - 32) || TRACKING.contains(&name);
            let new = || Parameter { service: service.into(), name: name.into(), requests: 0 };
            let number = names.number([service, name], if has_room { NAMES_MAX } else { 0 }, new);
            names.items[number].requests += 1;
            slot[0] = number as u8;
            slot[1..].copy_from_slice(&hash([pair]).to_le_bytes()[..4]);
            count += 1;
        }
        let ((start, shape), personal) = (Section::locate(path), Words::of(path));
        // Files in the root must leave room for directories.
        let room = if shape == Shape::File { SECTIONS_MAX / 2 } else { SECTIONS_MAX };
        let new = || Section { service: service.into(), path: start.into(), shape, personal };
        let section = sections.number([service, if shape == Shape::Titles { "*" } else { start }], room, new);
        sections.items[section].personal.0 |= personal.0;
        let section = if personal.0 == 0 { section as u32 } else { 0 };
        let (class, label) = classify(line);
        let new = || Reason { class, label: label.into(), requests: 0 };
        let reason = reasons.number([line.get(Field::Cache), label], NAMES_MAX, new);
        reasons.items[reason].requests += 1;
        let agent = line.get(Field::UserAgent);
        let mut request = Request {
            key: 0,
            path: hash([
                service,
                line.get(Field::Scheme),
                line.get(Field::Host),
                path,
                pairs.next().unwrap_or(""),
            ]),
            time_ms: line.time_ms.unwrap_or(0),
            bytes: line.object_bytes().map(|bytes| bytes.try_into().unwrap_or(u32::MAX)),
            agent: (hash([agent]) as u32) << 2 | device_class(agent),
            section,
            reason: reason as u8,
            parameters: &parameters[..count],
        };
        request.key = match line.get(Field::Key) {
            "" => request.url(|_| false),
            key => hash([key]),
        };
        self.count(line, &request, class);
        Ok(self.spool.push(&request)?)
    }

    pub fn finish(self, progress: fn(&str)) -> Result<Observed, PlanError> {
        let (mut tables, mut observed) =
            (self.tables, Observed { source: Source::Log, ..Observed::default() });
        if tables.requests == 0 {
            return Err(PlanError::NoRequests);
        }
        let (requests, scale) = (tables.requests as f64, 2_f64.powi(self.sample_bits as i32));
        let sizes = || self.sample.values().filter_map(|(_, bytes)| bytes.map(f64::from));
        tables.span_ms = self.times_ms.map_or(0, |(first, last)| last - first);
        tables.objects = self.sample.len() as f64 * scale;
        tables.object_bytes = sizes().fold(0.0, |sum, bytes| sum + bytes) * scale;
        tables.sizeless = tables.objects - sizes().count() as f64 * scale;
        let (seconds, object_size) =
            (tables.span_ms as f64 / 1000.0, tables.object_bytes / (tables.objects - tables.sizeless));
        let busiest = self.minutes.values().max().map_or(f64::NAN, |count| *count as f64);
        observed.set("rate", requests / seconds);
        if seconds >= 120.0 {
            observed.set("peak_factor", (busiest / 60.0 * seconds / requests).max(1.0));
        }
        observed.set("response_size", self.bytes.0 / requests);
        observed.set("objects", tables.objects);
        observed.set("object_size", object_size);
        observed.set("catalogue", tables.objects * object_size);
        observed.set("skew", skew(self.sample.values().map(|(requests, _)| *requests).collect()));
        observed.set("origin_time", self.fetches.1 / self.fetches.0);
        if let Some(ratio) = tables.logged_hit_ratio() {
            observed.set("hit_ratio", 100.0 * ratio);
            observed.set("byte_hit_ratio", 100.0 * self.bytes.1 / self.bytes.0);
        }
        observed.set_visitors(self.countries.iter().map(|(code, count)| (&**code, *count)));
        if self.late > tables.requests / 100 {
            observed.notes.push(
                "The lines are not in the order of time, which flatters short lifetimes: sort them.".into(),
            );
        }
        observed.log = Some(Log { spool: self.spool.finish()?, tables, progress });
        Ok(observed)
    }

    fn count(&mut self, line: &Record, request: &Request<'_>, class: Class) {
        self.tables.requests += 1;
        let sent = line.sent_bytes.unwrap_or(0) as f64;
        self.bytes = (self.bytes.0 + sent, self.bytes.1 + if class == Class::Hit { sent } else { 0.0 });
        if matches!(line.get(Field::Cache), "miss" | "uncacheable" | "pass")
            && let Ok(ms) = line.get(Field::FirstByteMs).parse::<f64>()
        {
            self.fetches = (self.fetches.0 + 1.0, self.fetches.1 + ms);
        }
        if request.time_ms > 0 {
            let (first, last) = self.times_ms.get_or_insert((request.time_ms, request.time_ms));
            self.late += u64::from(request.time_ms + DISORDER_MS < *last);
            (*first, *last) = (request.time_ms.min(*first), request.time_ms.max(*last));
            if self.minutes.len() < MINUTES_MAX {
                *self.minutes.entry(request.time_ms / 60_000).or_default() += 1;
            }
        }
        let (country, has_room) = (line.get(Field::Country), self.countries.len() < COUNTRIES_MAX);
        match self.countries.get_mut(country) {
            Some(count) => *count += 1,
            None if has_room && country.len() == 2 => drop(self.countries.insert(country.into(), 1)),
            None => {}
        }
        if class != Class::Uncacheable && request.key.trailing_zeros() >= self.sample_bits {
            let (requests, bytes) = self.sample.entry(request.key).or_default();
            (*requests, *bytes) = (*requests + 1, request.bytes.or(*bytes));
            if self.sample.len() > OBJECTS_MAX {
                self.sample_bits += 1;
                self.sample.retain(|key, _| key.trailing_zeros() >= self.sample_bits);
            }
        }
    }
}

impl Parameter {
    pub fn kind(&self) -> Kind {
        match &*self.name {
            "" => Kind::Significant,
            name if TRACKING.contains(&name) => Kind::Tracking,
            name if SIGNIFICANT.split(' ').any(|known| name.eq_ignore_ascii_case(known)) => Kind::Significant,
            _ => Kind::Unknown,
        }
    }
}

impl Tables {
    pub fn logged_hit_ratio(&self) -> Option<f64> {
        let count = |class| {
            self.reasons.items.iter().filter(|one| one.class == class).map(|one| one.requests).sum::<u64>()
        };
        (count(Class::Unknown) == 0).then(|| count(Class::Hit) as f64 / self.requests as f64)
    }
}

impl<T> Numbered<T> {
    fn new(other: T) -> Self {
        Self { numbers: Map::default(), items: vec![other] }
    }

    fn number(&mut self, key: [&str; 2], room: usize, new: impl FnOnce() -> T) -> usize {
        let hash = hash(key);
        match self.numbers.get(&hash) {
            Some(number) => *number,
            None if self.items.len() >= room || key.iter().any(|part| part.len() > 128) => 0,
            None => {
                self.numbers.insert(hash, self.items.len());
                self.items.push(new());
                self.items.len() - 1
            }
        }
    }
}

fn classify(line: &Record) -> (Class, &str) {
    let reason = line.get(Field::Reason);
    match (line.get(Field::Cache), reason) {
        ("", _) if !matches!(line.get(Field::Method), "GET" | "HEAD") => (Class::Uncacheable, "method"),
        ("", _) if !matches!(line.status, 200 | 203 | 206 | 300 | 301 | 304 | 308) => {
            (Class::Uncacheable, "status")
        }
        ("", _) => (Class::Unknown, ""),
        ("hit" | "stale", _) => (Class::Hit, ""),
        ("miss", "uri-miss" | "partial") => (Class::Absent, reason),
        ("miss", "vary-miss") => (Class::OtherVariant, reason),
        ("miss" | "revalidated", "stale" | "no-cache") => (Class::Expired, reason),
        ("miss" | "revalidated", _) => (Class::Refetched, reason),
        _ => (Class::Uncacheable, reason),
    }
}

/// The classes of a service's `device_classes`.
fn device_class(agent: &str) -> u32 {
    let is_mobile = agent.contains("Mobi");
    match agent.contains("iPad") || agent.contains("Tablet") || (!is_mobile && agent.contains("Android")) {
        true => 2,
        false => (is_mobile || agent.contains("iPhone")).into(),
    }
}

fn hash<const N: usize>(parts: [&str; N]) -> u64 {
    parts.iter().fold(0, |seed, part| xxh3_64_with_seed(part.as_bytes(), seed))
}

/// Fits Zipf's law to the objects with several requests, by least squares. Sampling objects does not change the slope.
fn skew(mut requests: Vec<u64>) -> f64 {
    requests.sort_unstable_by_key(|count| std::cmp::Reverse(*count));
    let ranked = requests.iter().zip(1_u32..).take_while(|(count, _)| **count > 2);
    let points: Vec<_> = ranked.map(|(count, rank)| (f64::from(rank).ln(), (*count as f64).ln())).collect();
    let mean = |of: fn(&(f64, f64)) -> f64| points.iter().map(of).sum::<f64>() / points.len() as f64;
    let (x, y) = (mean(|point| point.0), mean(|point| point.1));
    (x * y - mean(|point| point.0 * point.1)) / (mean(|point| point.0 * point.0) - x * x)
}
