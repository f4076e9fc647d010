//! Metrics of client requests, of services, and of fetches between nodes.

use std::sync::atomic::Ordering::Relaxed;

use super::{
    Edge,
    cache_result::{Outcome, Path},
    service_counters::ServiceCounters,
    upstream::UpstreamKind,
};
use starling_base::metrics::{By, Collector, Counter, Histogram, Scrape, counters, expose};

/// At most so many rules have a series.
const RULE_SERIES_MAX: usize = 2_000;
const CLASSES: [(&str, usize); 5] = [("1xx", 1), ("2xx", 2), ("3xx", 3), ("4xx", 4), ("5xx", 5)];

counters! {
    /// The counters of the edge. Requests of other nodes count in `peers` only.
    pub struct Counters {
        pub peers: PeerCounters,
        requests: [[Counter; Path::ALL.len()]; Outcome::ALL.len()],
        body_bytes: [Counter; Outcome::ALL.len()],
        /// The index is the first digit of the status.
        pub statuses: [Counter; 10],
        latency: Histogram = Histogram::new(&[1, 2, 5, 10, 20, 50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000, 60_000]),
    }

    /// Client requests in progress.
    gauge starling_requests_in_flight { in_flight }
    /// Client requests that were answered by the fetch of another request.
    counter starling_requests_collapsed_total { collapsed }
    /// Responses that did not reach the client completely.
    counter starling_responses_aborted_total { aborted }
}

counters! {
    pub struct PeerCounters {}

    /// Fetches that other nodes sent to this node: `hit`, `miss` or `refused`.
    counter starling_peer_fetches_total { hits(outcome = "hit"), misses(outcome = "miss"), refused(outcome = "refused") }
    /// Fetches of other nodes in progress.
    gauge starling_peer_fetches_in_flight { in_flight }
    /// Body bytes sent to other nodes.
    counter starling_peer_fetches_body_bytes_total { body_bytes }
}

counters! {
    pub struct UpstreamCounters {
        requests: [UpstreamRequests; UpstreamKind::ALL.len()],
    }

    /// Upstream requests that replaced a failed one.
    counter starling_upstream_failovers_total { failovers }
    /// Bodies from other nodes that were buffered before delivery because they could not be resumed.
    counter starling_upstream_buffered_total { buffered }
    /// Responses of other nodes that were discarded because they predate a purge or a service change.
    counter starling_upstream_stale_responses_total { stale_responses }
}

counters! {
    pub struct UpstreamRequests {}

    /// Fetches sent to the `owner`, the `previous` owner, a `hedge`, the `shield` or the `origin`, or for a `copy`.
    /// Each counts as `asked`, and then as `answered` or `failed`.
    counter starling_upstream_requests_total {
        asked(result = "asked"), answered(result = "answered"), failed(result = "failed"),
    }
}

counters! {
    pub struct PacerCounters {}

    /// Body bytes that had to wait for a rule's [`bandwidth`](protection.md#bandwidth) or for `limits.output_rate_max`.
    counter starling_bandwidth_delayed_bytes_total { delayed_bytes }
    /// Requests that were refused because their key had all its `parallel` downloads.
    counter starling_bandwidth_refused_total { refused }
}

counters! {
    pub struct WriteCounters {}

    /// URLs that [writes](purging.md#writes) through this node have invalidated, by whether some node may have stored them.
    counter starling_written_urls_total { stored(stored = "maybe"), unstored(stored = "no") }
    /// Batches of written URLs that were sent to other nodes: `answered` or `unanswered`.
    counter starling_write_notices_total { answered(result = "answered"), unanswered(result = "unanswered") }
    /// Purges that this node committed for writes: of `urls`, or of the whole `service` beyond its budget. One that
    /// `failed` is repeated.
    counter starling_write_purges_total {
        of_urls(result = "urls"), of_service(result = "service"), failed(result = "failed"),
    }
    /// Times that a service had more unlogged writes than this node can remember, and so revalidated its objects here.
    counter starling_write_overflows_total { overflows }
}

impl Collector for Edge {
    fn collect(&self, out: &mut Scrape) {
        let counters = self.counters();
        counters.expose(out);
        self.0.derived.expose(out);
        self.0.pacer.counters.expose(out);
        self.0.writes.counters.expose(out);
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
            /// The same requests by the path that served them: `fast` (without waiting), `disk`, `owner` (from the
            /// owner's cache) or `general`.
            counter starling_requests_by_path_total = By("path", by_path);
            /// Body bytes sent to clients.
            counter starling_response_body_bytes_total = By("outcome", body_bytes);
            /// Finished client requests by status class, `1xx` to `5xx`.
            counter starling_responses_total = By("class", CLASSES.map(|(class, digit)| (class, &counters.statuses[digit])));
            /// Time from the head of a client request to the end of its response.
            histogram starling_request_duration_seconds = &counters.latency;
            /// Objects whose fetch is waiting for the response head.
            gauge starling_fills_waiting = self.0.fills.len();
        }
        let services = self.services();
        for (name, counters) in services.service_counters() {
            out.with_label("service", name, |out| expose_service(counters, out));
        }
        let in_maintenance = services.iter().filter(|service| service.settings.maintenance).count();
        let overload = &self.0.overload;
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
        for service in services.iter().flat_map(|service| service.with_routes()) {
            out.with_label("service", &service.name, |out| match &service.route {
                Some(route) => out.with_label("route", route, |out| service.pool.collect(out)),
                None => service.pool.collect(out),
            });
        }
        if let Some(mesh) = &self.0.mesh {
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
            /// Bytes that they saved: for clients with images and dictionaries, and for the origin with ESI.
            counter starling_content_saved_bytes_total = [(&labels[..], saved.bytes)];
        }
    }
}

impl Counters {
    /// Counts a finished request. `outcome` is an index into [`Outcome::ALL`].
    #[inline]
    pub(super) fn count(
        &self,
        (outcome, path): (usize, Path),
        status: u16,
        took_ms: f64,
        body_bytes: u64,
        whole: bool,
    ) {
        self.requests[outcome][path as usize].increment();
        self.body_bytes[outcome].add(body_bytes);
        self.statuses[usize::from(status / 100).min(9)].increment();
        self.latency.observe_ms(took_ms);
        if !whole {
            self.aborted.increment();
        }
    }

    /// Finished client requests.
    pub fn requests(&self) -> u64 {
        self.requests_with(&Outcome::ALL)
    }

    pub fn requests_with(&self, outcomes: &[Outcome]) -> u64 {
        outcomes.iter().flat_map(|outcome| &self.requests[*outcome as usize]).map(Counter::get).sum()
    }

    /// Body bytes sent to clients.
    pub fn body_bytes(&self) -> u64 {
        self.body_bytes.iter().map(Counter::get).sum()
    }
}

impl UpstreamCounters {
    pub(super) fn to(&self, kind: UpstreamKind) -> &UpstreamRequests {
        &self.requests[kind as usize]
    }
}
