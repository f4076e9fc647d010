//! Exposes the metrics of client requests, of services, and of fetches between nodes.

use std::sync::atomic::Ordering::Relaxed;

use crate::edge::Edge;
use starling_base::metrics::{By, Collector, Scrape, expose};
use starling_outcomes::{
    cache_result::{Outcome, Path},
    service_counters::ServiceCounters,
    upstream_kind::UpstreamKind,
};

/// At most so many rules have a series.
const RULE_SERIES_MAX: usize = 2_000;
const CLASSES: [(&str, usize); 5] = [("1xx", 1), ("2xx", 2), ("3xx", 3), ("4xx", 4), ("5xx", 5)];

impl Collector for Edge {
    fn collect(&self, out: &mut Scrape) {
        let counters = self.counters();
        counters.expose(out);
        self.0.node.derived.counters.expose(out);
        self.0.node.hints.counters.expose(out);
        self.0.node.pacer.counters.expose(out);
        self.0.node.credentials.issuers.counters.expose(out);
        self.0.node.cache.recompression.counters.expose(out);
        self.0.node.cache.writes.counters.expose(out);
        let requests = Outcome::ALL.map(|outcome| (outcome.as_str(), counters.requests_with(&[outcome])));
        let body_bytes =
            Outcome::ALL.map(|outcome| (outcome.as_str(), &counters.body_bytes[outcome as usize]));
        let by_path = Path::ALL.map(|(path, label, outcomes)| {
            let series = move |outcome: &Outcome| {
                (outcome.as_str(), &counters.requests[*outcome as usize][path as usize])
            };
            (label, By("outcome", outcomes.iter().map(series)))
        });
        expose! { out;
            /// Finished client requests: `hit`, `stale`, `revalidated`, `miss`, `uncacheable`, `pass` (the cache was
            /// bypassed) or `answered` (the node made the response, such as an error or a redirect).
            counter starling_requests_total = By("outcome", requests);
            /// Finished client requests by how they were served: `fast` (without waiting), `disk`, `owner` (from the
            /// owner's cache) or `general`.
            counter starling_requests_by_path_total = By("path", by_path);
            /// Body bytes sent to clients.
            counter starling_response_body_bytes_total = By("outcome", body_bytes);
            /// Finished client requests by status class, `1xx` to `5xx`.
            counter starling_responses_total = By("class", CLASSES.map(|(class, digit)| (class, &counters.statuses[digit])));
            /// Time from the head of a client request to the end of its response.
            histogram starling_request_duration_seconds = &counters.latency;
            /// Objects whose fetch is waiting for the response head.
            gauge starling_fills_waiting = self.0.node.cache.fetching_keys();
        }
        let services = self.current_services();
        services.directory().collect(out);
        for (name, counters) in services.service_counters() {
            out.with_label("service", name, |out| expose_service(counters, out));
        }
        let in_maintenance = services.iter().filter(|service| service.settings.maintenance).count();
        let overload = &self.0.node.overload;
        expose! { out;
            /// Services with `maintenance = true`.
            gauge starling_services_in_maintenance = in_maintenance;
            /// Client requests that wait for a response from a peer or an origin, without those that share a fetch.
            gauge starling_misses_in_flight = overload.misses.load(Relaxed);
            /// How near the node is to [refusing all misses](protection.md#overload), from 0 to 1.
            gauge starling_overload_ratio = overload.level();
            /// Misses that were refused because the node or an origin's queue was overloaded.
            counter starling_misses_shed_total = &overload.shed;
        }
        let all =
            services.rule_sets().flat_map(|(service, set)| set.matches().map(move |rule| (service, rule)));
        for (service, (rule, matches)) in all.filter(|(_, (_, matches))| *matches > 0).take(RULE_SERIES_MAX) {
            expose! { out;
                /// Requests that a rule has matched since its service last changed. The service `*` has the rules for all.
                counter starling_rule_matches_total = [(&[("service", service), ("rule", rule.name())][..], matches)];
            }
        }
        for (list, parts) in self.protection().environment.lists.0.iter().take(RULE_SERIES_MAX) {
            let entries: usize = parts.iter().map(|part| part.len).sum();
            expose! { out;
                /// The entries of a [list](lists.md) at this node, redirects included.
                gauge starling_list_entries = [(&[("list", list.as_str())][..], entries as u64)];
            }
        }
        for service in services.iter().flat_map(|service| service.with_routes()) {
            out.with_label("service", &service.name, |out| match &service.route {
                Some(route) => out.with_label("route", route, |out| service.pool.collect(out)),
                None => service.pool.collect(out),
            });
        }
        if let Some(mesh) = &self.0.node.cache.mesh {
            counters.peers.expose(out);
            mesh.counters.expose(out);
            for kind in UpstreamKind::ALL {
                out.with_label("upstream", kind.as_str(), |out| mesh.counters.to(kind).expose(out));
            }
        }
    }
}

fn expose_service(counters: &ServiceCounters, out: &mut Scrape) {
    expose! { out;
        /// Finished client requests of a service, with the outcomes of `starling_requests_total`.
        counter starling_service_requests_total = By("outcome", counters.outcomes());
        /// Finished client requests of a service by status class.
        counter starling_service_responses_total = By("class", CLASSES.map(|(class, digit)| (class, counters.class(digit))));
        /// Body bytes that a service sent to clients.
        counter starling_service_response_body_bytes_total = counters.body_bytes();
    }
    for saved in counters.content() {
        let labels = [("feature", saved.feature.as_str())];
        expose! { out;
            /// Responses that `images`, `esi`, `html` or `dictionaries` made.
            counter starling_content_responses_total = [(&labels[..], saved.responses)];
            /// Bytes that `images` and `dictionaries` saved for clients, or that `esi` saved for the origin.
            counter starling_content_saved_bytes_total = [(&labels[..], saved.bytes)];
        }
    }
}
