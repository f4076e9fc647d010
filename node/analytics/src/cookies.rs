//! The cookies that cost hits in an interval, and those that origins set. They are stored behind its timings, where earlier
//! releases skip them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use starling_edge::{
    Sample,
    cookies::{CookieSource, MALFORMED, SetCookies},
};

use starling_api::analytics::{SET_COOKIE_DAYS, TopCookie, TopLists};
use starling_proto::cache::cookies::is_harmless;

use super::{
    Analytics, Filter, Request, Window,
    places::TopAndPlaces,
    query::{Scan, Summary},
    top::Sketch,
};

/// An origin may invent a name for each login, which must leave room for other services.
const NAMES_PER_SERVICE_MAX: usize = 100;
const NAMES_MAX: usize = 2_000;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Cookies {
    pub weight: u64,
    costly: Sketch,
    /// The names that the origins of each service have set.
    set: BTreeMap<String, BTreeSet<String>>,
    /// The services whose further names found no room in `set`.
    incomplete: BTreeSet<String>,
}

/// What the mesh has seen origins set.
pub struct OriginCookies {
    seen: Cookies,
    has_all_nodes: bool,
}

#[doc(hidden)]
impl Analytics {
    /// The top lists with the cookies.
    #[starling_base::boxed]
    pub async fn top_lists(&self, window: Window, filter: Filter, limit: usize) -> TopLists {
        let (report, (summaries, _)) = tokio::join!(
            self.top(window, filter.clone(), limit),
            self.gather::<Cookies>(window, filter, Request::Cookies)
        );
        let mut costly = Sketch::default();
        for (_, cookies) in summaries.values() {
            costly.merge(&cookies.costly);
        }
        let mut ranked = costly.ranked();
        ranked.truncate(limit);
        if ranked.is_empty() {
            return TopLists { report, cookies: Vec::new() };
        }

        let of_origins =
            self.origin_cookies(ranked.iter().map(|(service, ..)| service.clone()).collect()).await;
        let rows = ranked.into_iter().map(|(service, name, requests)| {
            let set_by_origin = of_origins.has(&service, &name);
            let remedy = self.cookie_source(&service, &name, set_by_origin).remedy().to_owned();
            TopCookie { service, name, requests, set_by_origin, remedy }
        });
        TopLists { report, cookies: rows.collect() }
    }

    /// The cookies that the origins of these services have set at any node.
    #[starling_base::boxed]
    pub async fn origin_cookies(&self, services: Vec<String>) -> OriginCookies {
        let now = self.0.clock.now_ms() / 1_000;
        let window = Window::of_top(now.saturating_sub(SET_COOKIE_DAYS * 86_400)..now + 1, now);
        let filter = Filter { services: Some(services), ..Filter::default() };
        let (summaries, coverage) = self.gather::<Cookies>(window, filter, Request::Cookies).await;
        let mut seen = Cookies::default();
        for (_, cookies) in summaries.values() {
            seen.merge(cookies);
        }
        OriginCookies { seen, has_all_nodes: coverage.missing.is_empty() }
    }

    pub fn cookie_source(&self, service: &str, name: &str, set_by_origin: Option<bool>) -> CookieSource {
        let services = self.0.edge.current_services();
        let further = services.by_name(service).map(|service| &service.settings.policy.harmless_cookies[..]);
        match set_by_origin {
            Some(true) => CookieSource::Origin,
            _ if name == MALFORMED => CookieSource::Malformed,
            _ if is_harmless(name.as_bytes(), further.unwrap_or_default()) => CookieSource::Harmless,
            Some(false) => CookieSource::Elsewhere,
            None => CookieSource::Unknown,
        }
    }
}

impl OriginCookies {
    /// Whether the origin has set this cookie; `None` if the record may lack it.
    pub fn has(&self, service: &str, name: &str) -> Option<bool> {
        if self.seen.set.get(service).is_some_and(|names| names.contains(name)) {
            Some(true)
        } else if self.has_all_nodes && !self.seen.incomplete.contains(service) {
            Some(false)
        } else {
            None
        }
    }
}

impl Cookies {
    pub fn of(costly: Vec<Sample>, set: &SetCookies) -> Self {
        let mut cookies = Self {
            weight: costly.iter().map(|sample| sample.weight).sum::<u64>() + set.names.len() as u64,
            costly: Sketch::of(costly),
            set: BTreeMap::new(),
            incomplete: set.incomplete.iter().map(ToString::to_string).collect(),
        };
        cookies.add_names(set.names.iter().map(|(service, name)| (&**service, &**name)));
        cookies
    }

    pub fn merge(&mut self, other: &Self) {
        self.weight += other.weight;
        self.costly.merge(&other.costly);
        self.incomplete.extend(other.incomplete.iter().cloned());
        self.add_names(
            other.set.iter().flat_map(|(service, names)| names.iter().map(move |name| (&**service, &**name))),
        );
    }

    /// Each item is a service, and a name that its origin has set.
    fn add_names<'a>(&mut self, more: impl Iterator<Item = (&'a str, &'a str)>) {
        let mut total: usize = self.set.values().map(BTreeSet::len).sum();
        for (service, name) in more {
            let known = self.set.get(service);
            if known.is_some_and(|names| names.contains(name)) {
                continue;
            }
            if total < NAMES_MAX && known.map_or(0, BTreeSet::len) < NAMES_PER_SERVICE_MAX {
                self.set.entry(service.to_owned()).or_default().insert(name.to_owned());
                total += 1;
            } else {
                self.incomplete.insert(service.to_owned());
            }
        }
    }
}

impl Summary for Cookies {
    type Block = TopAndPlaces;

    fn add(&mut self, scan: &Scan, _: u64, TopAndPlaces { mut cookies, .. }: TopAndPlaces) {
        cookies.costly.retain(|service| scan.allows_service(service));
        cookies.set.retain(|service, _| scan.allows_service(service));
        cookies.incomplete.retain(|service| scan.allows_service(service));
        self.merge(&cookies);
    }

    fn weight(&self) -> u64 {
        self.weight
    }
}

#[cfg(test)]
mod tests {
    use starling_edge::cookies::SetCookieLog;

    use super::*;

    #[test]
    fn a_cookie_that_found_no_room_is_not_taken_for_a_scripts() {
        let log = SetCookieLog::default();
        log.note(&"blog".into(), b"session=secret; Path=/");
        for number in 0..2 * NAMES_PER_SERVICE_MAX {
            log.note(&"shop".into(), format!("nonce.{number}=1").as_bytes());
        }
        let mut of_origins =
            OriginCookies { seen: Cookies::of(Vec::new(), &log.take()), has_all_nodes: true };
        assert_eq!(of_origins.seen.set["shop"].len(), NAMES_PER_SERVICE_MAX);
        assert_eq!(of_origins.has("shop", "session"), None);
        assert_eq!(of_origins.has("blog", "session"), Some(true));
        assert_eq!(of_origins.has("blog", "theme"), Some(false));
        of_origins.has_all_nodes = false;
        assert_eq!(of_origins.has("blog", "theme"), None);
    }
}
