//! One request of a log, with checked values.

use std::net::{IpAddr, SocketAddr};

use chrono::{DateTime, NaiveDateTime};

use crate::names::{Field, Values};

const CACHE_RESULTS: [&str; 7] = ["hit", "stale", "revalidated", "miss", "uncacheable", "pass", "answered"];

/// Why a line gives no request. It completes "skipped N lines".
pub type Skip = &'static str;

pub const UNKNOWN: Skip = "in no known layout";
const NO_REQUEST: Skip = "without a method and a path";
const NO_STATUS: Skip = "without a status";
const WRONG_SIZE: Skip = "with a size that is no number";
const NOT_OF_CLIENT: Skip = "passed on by another node, or made by the CDN itself";

#[derive(Debug)]
pub struct Record {
    values: Values,
    pub status: u16,
    pub time_ms: Option<u64>,
    pub client: Option<IpAddr>,
    pub client_port: Option<u16>,
    pub sent_bytes: Option<u64>,
    /// It is false if the log says that the body was cut short.
    pub is_whole: bool,
}

impl Record {
    pub(crate) fn new(mut values: Values) -> Result<Self, Skip> {
        // Caddy logs a failed request a second time.
        if values.get(Field::Logger).starts_with("http.") && !is_access_logger(values.get(Field::Logger)) {
            return Err(NO_REQUEST);
        }
        complete_request(&mut values).ok_or(NO_REQUEST)?;
        let status = values.get(Field::Status).parse().ok().filter(|status| (100..1000).contains(status));
        let status = status.ok_or(NO_STATUS)?;
        if !values.get(Field::Hop).is_empty() || !matches!(values.get(Field::Source), "" | "eyeball") {
            return Err(NOT_OF_CLIENT);
        }
        let sent = Some(values.get(Field::SentBytes)).filter(|text| !text.is_empty());
        let sent: Option<u64> = sent.map(str::parse).transpose().map_err(|_| WRONG_SIZE)?;
        // CloudFront counts the head among the bytes that it sent.
        let length: Option<u64> = values.get(Field::ContentLength).parse().ok();
        let is_cut = values.get(Field::Whole) == "false" || sent.zip(length).is_some_and(|(a, b)| a < b);
        if !CACHE_RESULTS.contains(&values.get(Field::Cache)) {
            values.set(Field::Cache, "");
        }
        if values.get(Field::Country).bytes().any(|byte| byte.is_ascii_lowercase()) {
            values.set(Field::Country, &values.get(Field::Country).to_ascii_uppercase());
        }
        if !matches!(values.get(Field::Scheme), "http" | "https") {
            values.set(Field::Scheme, "");
        }
        // This is nginx's name for a server without one.
        if values.get(Field::Host) == "_" {
            values.set(Field::Host, "");
        }
        let (client, port) = address(values.get(Field::Client)).unzip();
        let time_ms = match (values.get(Field::Date), values.get(Field::Time)) {
            ("", time) => time_ms(time),
            (date, time) => time_ms(time).or_else(|| time_ms(&format!("{date} {time}"))).or(time_ms(date)),
        };
        Ok(Self {
            status,
            time_ms,
            client,
            client_port: port.flatten().or_else(|| values.get(Field::ClientPort).parse().ok()),
            sent_bytes: sent.map(|sent| sent.min(length.unwrap_or(sent))),
            is_whole: !is_cut,
            values,
        })
    }

    /// The text of a field, which is empty if the line lacks it. `Method` and `Target` are never empty.
    pub fn get(&self, field: Field) -> &str {
        self.values.get(field)
    }

    /// The size of the object, if the response had all of it.
    pub fn object_bytes(&self) -> Option<u64> {
        let has_all = self.is_whole && !matches!(self.status, 206 | 304) && self.get(Field::Method) == "GET";
        self.sent_bytes.filter(|_| has_all)
    }

    /// The lines of a server that knows no services belong to all.
    pub fn is_of_service(&self, name: &str) -> bool {
        let own = self.get(Field::Service);
        own == name || (own.is_empty() && self.get(Field::Cache).is_empty())
    }
}

pub(crate) fn is_access_logger(name: &str) -> bool {
    name.starts_with("http.log.access")
}

/// Fills `Method` and `Target` from whatever the line has.
fn complete_request(values: &mut Values) -> Option<()> {
    let mut target = values.get(Field::Target).to_owned();
    let line = values.get(Field::RequestLine).to_owned();
    match line.split_once(' ') {
        Some((method, rest)) => {
            values.set(Field::Method, method);
            rest.rsplit_once(" HTTP/").map_or(rest, |(target, _)| target).clone_into(&mut target);
        }
        None if target.is_empty() => {
            let (path, query) = (values.get(Field::Path), values.get(Field::Query).trim_start_matches('?'));
            target.push_str(if path.is_empty() { &line } else { path });
            if !query.is_empty() && !target.contains('?') {
                target.extend(["?", query]);
            }
        }
        None => {}
    }
    if let Some((scheme @ ("http" | "https"), rest)) = target.split_once("://") {
        let (host, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        values.set(Field::Scheme, scheme);
        values.set(Field::Host, host);
        target = format!("/{}", path.strip_prefix('/').unwrap_or(path));
    }
    values.set(Field::Target, &target);
    let method = values.get(Field::Method);
    let is_method =
        !method.is_empty() && method.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'-');
    (is_method && target.starts_with('/')).then_some(())
}

/// Reads an address with its port, or the first of a list such as `X-Forwarded-For`.
pub(crate) fn address(text: &str) -> Option<(IpAddr, Option<u16>)> {
    let text = text.split(',').next()?;
    let with_port = || text.parse::<SocketAddr>().ok().map(|peer| (peer.ip(), Some(peer.port())));
    let (address, port) = text.parse().ok().map(|address| (address, None)).or_else(with_port)?;
    Some((IpAddr::to_canonical(&address), port))
}

/// A time without a zone is in UTC.
pub(crate) fn time_ms(text: &str) -> Option<u64> {
    if let Ok(number) = text.parse::<f64>() {
        // Between 1973 and 5138, the size of the number tells its unit.
        let ms = [1e3, 1.0, 1e-3, 1e-6].into_iter().map(|factor| number * factor);
        return ms.map(f64::round).find(|ms| (1e11..1e14).contains(ms)).map(|ms| ms as u64);
    }
    let zoned = |format| DateTime::parse_from_str(text, format).ok();
    let plain = |format| Some(NaiveDateTime::parse_from_str(text, format).ok()?.and_utc().fixed_offset());
    let time = (DateTime::parse_from_rfc3339(text).ok())
        .or_else(|| ["%d/%b/%Y:%H:%M:%S %z", "%Y-%m-%dT%H:%M:%S%.f%z"].into_iter().find_map(zoned))
        .or_else(|| ["%Y-%m-%d %H:%M:%S%.f", "%Y/%m/%d %H:%M:%S%.f"].into_iter().find_map(plain));
    time?.timestamp_millis().try_into().ok()
}
