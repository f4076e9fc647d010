//! The current shares of all services, and the answers that follow from them.

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    sync::Arc,
};

use arc_swap::ArcSwap;
use bytes::Bytes;
use http::{Method, Response};
use ipnet::IpNet;
use starling_api::steering::{ScopeReport, ServiceReport, SteeringReport};
use starling_base::{
    handler::Request,
    metrics::{Collector, Scrape, expose},
    problem::Problem,
};
use starling_rules::geo::{self, Place};
use starling_rum::{Scope, local_response};
use xxhash_rust::xxh3::xxh3_64;

use crate::{CdnSettings, Role, Settings, Share, policy::Shares};

const HLS: &str = "/.starling/steering/hls";
const DASH: &str = "/.starling/steering/dash";

/// A cheap handle.
#[derive(Clone, Default)]
pub struct Steering(Arc<ArcSwap<Table>>);

#[derive(Default)]
struct Table {
    by_service: BTreeMap<Arc<str>, Arc<Plan>>,
    by_dns_name: HashMap<String, Arc<Plan>>,
}

pub(crate) struct Plan {
    pub service: Arc<str>,
    pub settings: Arc<Settings>,
    pub shares: Shares,
    /// Why each unhealthy CDN is so.
    pub problems: BTreeMap<String, String>,
    /// The CDNs whose first check has not ended, in the order of the settings.
    pub unchecked: Vec<bool>,
    pub limit: Option<u32>,
}

impl Steering {
    pub fn has_dns_names(&self) -> bool {
        !self.0.load().by_dns_name.is_empty()
    }

    /// The CDN for a client of a name, which is in lower case and has no last dot. It is `None` if the name is not steered.
    pub fn choose(&self, name: &str, client: IpNet, place: Place) -> Option<CdnSettings> {
        let table = self.0.load();
        let plan = table.by_dns_name.get(name)?;
        let country = place.country.map(|code| String::from_utf8_lossy(&code).into_owned());
        let chosen = draw(plan.shares_of(country, place.asn.map(|asn| asn.to_string())), client)?;
        plan.settings.cdns.iter().find(|cdn| cdn.name == chosen.cdn).cloned()
    }

    /// Answers a request for a content-steering manifest (RFC 8216bis section 7, ETSI TS 103 998).
    pub fn answer(&self, service: &str, settings: &Settings, request: &Request) -> Option<Response<Bytes>> {
        let path = request.target.split('?').next().filter(|path| [HLS, DASH].contains(path))?;
        matches!(request.method, Method::GET | Method::HEAD).then_some(())?;
        let table = self.0.load();
        let pathways: Vec<&str> = match table.by_service.get(service) {
            Some(plan) => {
                let field =
                    |name| request.fields.get(name).map(|value| String::from_utf8_lossy(value).into_owned());
                let shares = plan.shares_of(field(geo::COUNTRY), field(geo::ASN));
                let address = request.peer.ip().to_canonical();
                let client =
                    IpNet::new_assert(address, if matches!(address, IpAddr::V4(_)) { 24 } else { 56 });
                let chosen = draw(shares, client.trunc());
                let others = shares.iter().filter(|share| Some(*share) != chosen);
                chosen.into_iter().chain(others).map(|share| &*share.cdn).collect()
            }
            // The service is newer than the last decision.
            None => settings.cdns.iter().map(|cdn| &*cdn.name).collect(),
        };
        let mut manifest = serde_json::json!({ "VERSION": 1, "TTL": settings.ttl_s, "RELOAD-URI": path, "PATHWAY-PRIORITY": pathways });
        if path == DASH {
            // Some players know only the name of the drafts.
            manifest["SERVICE-LOCATION-PRIORITY"] = pathways.into();
        }
        Some(local_response("application/json", "no-store", manifest.to_string()))
    }

    pub fn report(&self) -> SteeringReport {
        let scope = |(scope, shares): (&Scope, &Vec<Share>)| ScopeReport {
            visitors: scope.to_string(),
            shares: shares.clone(),
        };
        let service = |plan: &Arc<Plan>| ServiceReport {
            service: plan.service.to_string(),
            names: plan.settings.names.clone(),
            problems: plan.problems.clone(),
            scopes: plan.shares.iter().map(scope).collect(),
        };
        SteeringReport { services: self.0.load().by_service.values().map(service).collect() }
    }

    /// The thousandths of each service's visitors that this mesh has capacity for, if this node knows that yet.
    pub fn limits(&self) -> BTreeMap<String, Option<u32>> {
        self.0.load().by_service.iter().map(|(service, plan)| (service.to_string(), plan.limit)).collect()
    }

    /// One line for each DNS name that has no effect. `is_unserved` tells whether the node's DNS server cannot steer a name.
    pub fn problems(&self, is_unserved: impl Fn(&str) -> bool) -> Vec<String> {
        Problem::lines(self.diagnosis(is_unserved))
    }

    pub fn diagnosis(&self, is_unserved: impl Fn(&str) -> bool) -> Vec<Problem> {
        let (table, mut problems) = (self.0.load(), Vec::new());
        for (service, plan) in &table.by_service {
            for name in &plan.settings.names {
                let why = match table.by_dns_name.get(name).filter(|first| first.service != *service) {
                    Some(first) => format!("service {} steers it", first.service),
                    None if is_unserved(name) => {
                        "it must be among the `names` of a DNS zone of this node, and not be its apex, or no DNS server steers it"
                            .to_owned()
                    }
                    None => continue,
                };
                let text = format!("service {service}: {name} in `steering.names` has no effect: {why}");
                let problem = Problem::warning("SteeringNameUnused", text, "correct or remove that name");
                problems.push(problem.terse().about("service", &**service).in_check("configuration"));
            }
        }
        problems
    }

    /// Of several services with one DNS name, the first by name steers it.
    pub(crate) fn publish(&self, plans: Vec<Plan>) {
        let by_service: BTreeMap<_, _> =
            plans.into_iter().map(|plan| (Arc::clone(&plan.service), Arc::new(plan))).collect();
        let names = by_service
            .values()
            .rev()
            .flat_map(|plan| plan.settings.names.iter().map(|name| (name.clone(), Arc::clone(plan))));
        self.0.store(Arc::new(Table { by_dns_name: names.collect(), by_service }));
    }
}

impl Collector for Steering {
    fn collect(&self, out: &mut Scrape) {
        for plan in self.0.load().by_service.values() {
            for share in plan.shares_of(None, None) {
                let labels = [("service", &*plan.service), ("cdn", &*share.cdn)];
                expose! { out;
                    /// The share of the visitors that a CDN gets, except in countries and networks with separate shares.
                    gauge starling_steering_share_ratio = [(&labels[..], f64::from(share.permille) / 1_000.0)];
                    /// Whether a CDN passes its health checks.
                    gauge starling_steering_cdn_healthy = [(&labels[..], u64::from(share.role != Role::Down))];
                }
            }
        }
    }
}

impl Plan {
    fn shares_of(&self, country: Option<String>, network: Option<String>) -> &[Share] {
        let scopes = [network.map(Scope::Network), country.map(Scope::Country), Some(Scope::World)];
        scopes.iter().flatten().find_map(|scope| self.shares.get(scope)).map_or(&[], Vec::as_slice)
    }
}

/// Weighted rendezvous hashing.
fn draw(shares: &[Share], client: IpNet) -> Option<&Share> {
    let score = |share: &Share| {
        let hash = xxh3_64(format!("{client} {}", share.cdn).as_bytes());
        -f64::from(share.permille) / (((hash >> 11) as f64 + 0.5) / (1u64 << 53) as f64).ln()
    };
    shares
        .iter()
        .map(|share| (score(share), share))
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, share)| share)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_follow_the_shares_and_only_those_of_a_dead_cdn_move() {
        let cdns = |shares: [u32; 3]| {
            let share = |(cdn, permille): (&str, u32)| Share {
                cdn: cdn.to_owned(),
                permille,
                role: Role::Standby,
                p75_ms: None,
            };
            let shares: Vec<_> = ["a", "b", "c"].into_iter().zip(shares).map(share).collect();
            let client = |number: u32| IpNet::new_assert((number << 8).to_be_bytes().into(), 24);
            Vec::from_iter((0..10_000).map(|number| draw(&shares, client(number)).unwrap().cdn.clone()))
        };
        let (before, after) = (cdns([680, 300, 20]), cdns([971, 0, 29]));
        for (name, expected, tolerance) in [("a", 6_800, 200), ("b", 3_000, 200), ("c", 200, 60)] {
            let found = before.iter().filter(|cdn| *cdn == name).count();
            assert!(found.abs_diff(expected) < tolerance, "{name}: {found}");
        }
        assert!(after.iter().all(|cdn| cdn != "b"));
        assert!(before.iter().zip(&after).filter(|(old, new)| *old != "b" && old != new).count() < 10);
    }
}
