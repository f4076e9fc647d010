//! The script and its beacons at a node.

use std::{
    collections::BTreeMap,
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderValue, Method, Response, StatusCode, header};
use parking_lot::Mutex;
use starling_base::{
    handler::Request,
    metrics::{Collector, Scrape, counters},
};
use starling_proto::{Authority, FieldList, HostPattern};
use starling_rules::geo;

use crate::{Series, Settings, Timings, quota::Quota};

pub const SCRIPT: &str = "/.starling/rum.js";
const BEACON: &str = "/.starling/beacon";
/// All are milliseconds, but `cls`, which is in thousandths.
pub const METRICS: [&str; 5] = ["ttfb", "fcp", "lcp", "inp", "cls"];
/// The name of a CDN follows this in the name of its metric.
pub const CDN: &str = "cdn.";
const QUERY_BYTES_MAX: usize = 1_024;
/// A larger value counts as this one.
const VALUE_MAX: u32 = 120_000;
/// So many beacons of a prefix may time CDNs in a minute, which is far too few to steer its network.
const PROBES_PER_MINUTE: u32 = 1;
/// For this long after a beacon with an AS number, the database of places is taken to have networks.
const NETWORKS_KNOWN_MS: u64 = 3_600_000;

#[derive(Default)]
pub struct Monitor {
    pop: OnceLock<String>,
    quota: Mutex<Quota>,
    probe_quota: Mutex<Quota>,
    knows_networks_until_ms: AtomicU64,
    /// The beacons since the last collection.
    timings: Mutex<Timings>,
    counters: Counters,
}

/// A service that is monitored.
pub struct Site<'a> {
    pub name: &'a str,
    pub hosts: &'a [String],
    pub settings: &'a Settings,
    pub probes: &'a Probes,
}

/// What the script times for steering.
#[derive(Default)]
pub struct Probes {
    /// The share of the sampled page views that do so.
    pub percent: u32,
    /// By the name of the CDN.
    pub urls: BTreeMap<String, String>,
}

counters! {
    struct Counters {}

    /// Beacons of browsers: `accepted`, `invalid`, or `limited` by a [quota](rum.md).
    counter starling_rum_beacons_total {
        accepted(result = "accepted"), invalid(result = "invalid"), limited(result = "limited"),
    }
}

impl Monitor {
    /// Names the PoP in `Server-Timing`. Only the first call counts.
    pub fn set_pop(&self, pop: &str) {
        self.pop.get_or_init(|| pop.to_owned());
    }

    /// Answers a request for the script or with a beacon.
    pub fn answer(&self, site: &Site<'_>, request: &Request, now_ms: u64) -> Option<Response<Bytes>> {
        match request.target.split_once('?').unwrap_or((&request.target, "")) {
            (SCRIPT, _) if matches!(request.method, Method::GET | Method::HEAD) => Some(script(site)),
            (BEACON, query) => {
                let mut response = Response::new(Bytes::new());
                *response.status_mut() = self.receive(site, request, query, now_ms);
                response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
                Some(response)
            }
            _ => None,
        }
    }

    /// The beacons since the last call.
    pub fn take(&self) -> Timings {
        std::mem::take(&mut self.timings.lock())
    }

    /// Adds this node's line of `Server-Timing`. `took` is the time from the request's head to the response's.
    #[cold]
    pub fn add_server_timing(&self, fields: &mut FieldList, outcome: &str, took: Duration) {
        let (pop, ms) = (self.pop.get().map_or("", String::as_str), took.as_secs_f64() * 1_000.0);
        fields.add(
            "server-timing",
            format!("cdn-cache;desc={outcome}, cdn-pop;desc=\"{pop}\", cdn;dur={ms:.1}"),
        );
    }

    fn receive(&self, site: &Site<'_>, request: &Request, query: &str, now_ms: u64) -> StatusCode {
        let is_beacon = request.method == Method::POST
            && request.body_bytes.is_none_or(|bytes| bytes == 0)
            && !is_from_another_site(site, request);
        let Some(mut values) = is_beacon.then(|| values(site, query)).flatten() else {
            self.counters.invalid.increment();
            return StatusCode::BAD_REQUEST;
        };
        if !self.quota.lock().admit(site.name, request.peer.ip(), site.settings.beacons_per_minute, now_ms) {
            self.counters.limited.increment();
            return StatusCode::TOO_MANY_REQUESTS;
        }
        self.counters.accepted.increment();
        if values.keys().any(|name| name.starts_with(CDN))
            && !self.probe_quota.lock().admit(site.name, request.peer.ip(), PROBES_PER_MINUTE, now_ms)
        {
            values.retain(|name, _| !name.starts_with(CDN));
        }
        let field = |name| String::from_utf8_lossy(request.fields.get(name).unwrap_or_default()).into_owned();
        let (country, mut network) = (field(geo::COUNTRY), field(geo::ASN));
        if !network.is_empty() {
            self.knows_networks_until_ms.store(now_ms + NETWORKS_KNOWN_MS, Relaxed);
        } else if now_ms < self.knows_networks_until_ms.load(Relaxed) {
            Series::UNLISTED.clone_into(&mut network);
        }
        let mut timings = self.timings.lock();
        for (metric, value) in values {
            let (service, metric) = (site.name.to_owned(), metric.to_owned());
            timings.record(
                Series { service, metric, country: country.clone(), network: network.clone() },
                value,
            );
        }
        StatusCode::NO_CONTENT
    }
}

impl Collector for Monitor {
    fn collect(&self, out: &mut Scrape) {
        self.counters.expose(out);
    }
}

/// A response that pages of any site may read.
pub fn local_response(
    media_type: &'static str,
    cache_control: &'static str,
    body: String,
) -> Response<Bytes> {
    let mut response = Response::new(Bytes::from(body));
    let fields = [
        (header::CONTENT_TYPE, media_type),
        (header::CACHE_CONTROL, cache_control),
        (header::ACCESS_CONTROL_ALLOW_ORIGIN, "*"),
    ];
    response.headers_mut().extend(fields.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}

fn script(Site { settings, probes, .. }: &Site<'_>) -> Response<Bytes> {
    let given = serde_json::json!({ "sample": settings.sample_percent, "probe": probes.percent, "cdns": probes.urls });
    local_response(
        "text/javascript",
        "max-age=600",
        format!("{}({given});\n", include_str!("rum.js").trim_end()),
    )
}

/// One value for each known name. A cached script may still report a CDN that has left, so others are skipped.
fn values<'q>(site: &Site<'_>, query: &'q str) -> Option<BTreeMap<&'q str, u32>> {
    let mut values = BTreeMap::new();
    for pair in (query.len() <= QUERY_BYTES_MAX).then_some(query)?.split('&') {
        let (name, value) = pair.split_once('=')?;
        let value = value.parse::<u32>().ok()?.min(VALUE_MAX);
        if METRICS.contains(&name)
            || name.strip_prefix(CDN).is_some_and(|cdn| site.probes.urls.contains_key(cdn))
        {
            values.insert(name, value);
        }
    }
    Some(values)
}

/// Another site could make its own visitors, in many networks, send beacons.
fn is_from_another_site(site: &Site<'_>, request: &Request) -> bool {
    let is_own = || {
        let (_, authority) = str::from_utf8(request.fields.get("origin")?).ok()?.split_once("://")?;
        let host = Authority::split(authority).name();
        let covers = |own: &String| HostPattern(own).names(host);
        Some(host == Authority::split(&request.authority).name() || site.hosts.iter().any(covers))
    };
    let may_be_foreign = match request.fields.get("sec-fetch-site") {
        Some(relation) => relation == b"cross-site",
        // Browsers do not send the field over plain HTTP.
        None => request.fields.get("origin").is_some(),
    };
    may_be_foreign && is_own() != Some(true)
}

#[cfg(test)]
mod tests {
    use starling_base::handler::Scheme;

    use super::*;

    #[test]
    fn a_beacon_counts_once_for_each_known_name_and_only_from_the_site_itself() {
        let (monitor, hosts, settings) =
            (Monitor::default(), ["*.shop.test".to_owned()], Settings::default());
        let probes = Probes { percent: 1, urls: [("a".to_owned(), String::new())].into() };
        let site = Site { name: "shop", hosts: &hosts, settings: &settings, probes: &probes };
        let post = |query: &str, origin: &str| {
            let fields = FieldList::from_iter([("sec-fetch-site", "cross-site"), ("origin", origin)]);
            let (target, peer) = (format!("{BEACON}?{query}"), ([192, 0, 2, 1], 1).into());
            let request = Request::get(Scheme::Https, "a.shop.test".to_owned(), target, fields, peer);
            monitor
                .answer(&site, &Request { method: Method::POST, ..request }, 0)
                .map(|answer| answer.status().as_u16())
        };
        let own = "https://www.shop.test:8443";
        for query in ["", "ttfb", "ttfb=-1", "ttfb=1e3", "ttfb=99999999999", &"ttfb=1&".repeat(200)[..1_399]]
        {
            assert_eq!(post(query, own), Some(400), "{query}");
        }
        assert_eq!([post("ttfb=1", "https://myshop.test"), post("ttfb=1", "null")], [Some(400); 2]);
        assert_eq!(post("ttfb=1&ttfb=2&cdn.a=4000000000&cdn.b=3&other=4", own), Some(204));
        let counted = monitor.take().percentiles_by(|series| Some(series.metric.clone()));
        let counted: Vec<_> =
            counted.iter().map(|(name, times)| (&**name, times.samples, times.p75 / 10_000)).collect();
        assert_eq!(counted, [("cdn.a", 1, 11), ("ttfb", 1, 0)]);
    }

    /// The status of a beacon over plain HTTP, to a service for all hosts.
    fn post(monitor: &Monitor, fields: &[(&str, &str)], now_ms: u64) -> u16 {
        let probes = Probes { percent: 1, urls: [("a".to_owned(), String::new())].into() };
        let site =
            Site { name: "shop", hosts: &["*".to_owned()], settings: &Settings::default(), probes: &probes };
        let (target, peer) = (format!("{BEACON}?ttfb=1&cdn.a=1"), ([192, 0, 2, 1], 1).into());
        let fields = fields.iter().copied().collect();
        let request = Request::get(Scheme::Http, "shop.test:8080".to_owned(), target, fields, peer);
        monitor.answer(&site, &Request { method: Method::POST, ..request }, now_ms).unwrap().status().as_u16()
    }

    fn samples_by(monitor: &Monitor, key: fn(&Series) -> &String) -> Vec<String> {
        let counted = monitor.take().percentiles_by(|series| Some(key(series).clone()));
        counted.iter().map(|(name, times)| format!("{name}:{}", times.samples)).collect()
    }

    #[test]
    fn over_plain_http_the_origin_shows_a_foreign_page() {
        let from = |origin| post(&Monitor::default(), &[("origin", origin)], 0);
        assert_eq!(["http://shop.test:8080", "http://other.test", "null"].map(from), [204, 400, 400]);
    }

    #[test]
    fn a_prefix_times_the_cdns_once_a_minute_and_its_other_values_still_count() {
        let monitor = Monitor::default();
        assert_eq!([0, 1, 2, 60_000].map(|now_ms| post(&monitor, &[], now_ms)), [204; 4]);
        assert_eq!(samples_by(&monitor, |series| &series.metric), ["cdn.a:2", "ttfb:4"]);
    }

    #[test]
    fn addresses_without_a_network_count_as_one_if_others_have_networks() {
        let monitor = Monitor::default();
        post(&monitor, &[], 0);
        post(&monitor, &[(geo::ASN, "7")], 60_000);
        post(&monitor, &[], 120_000);
        assert_eq!(samples_by(&monitor, |series| &series.network), [":2", "0:2", "7:2"]);
    }
}
