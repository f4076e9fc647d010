//! Which cookies of a request cost a hit, and which cookies the origin sets.

use std::collections::BTreeSet;

use starling_outcomes::cookies::{SetCookies, shown_names};
use starling_proto::{
    FieldList,
    cache::cookies::{all_in, unknown_in},
};
use starling_rules::facts::Fact;
use starling_service::{Caller, Context, RoutedRequest, route};

use crate::{
    Edge, Outcome, Sample, Service, Shared,
    cache_result::CacheResult,
    rules::{Decision, varies_by},
    types::Request,
};

/// The cookies that are to blame for a miss.
#[derive(Clone, Copy)]
enum Blamed {
    /// Those that are not known to be harmless.
    Unknown,
    All,
}

#[doc(hidden)]
impl Edge {
    /// The cookies that keep a request from a hit, if its miss has this reason.
    pub fn costly_cookies(&self, request: Request, reason: &str) -> BTreeSet<String> {
        let (current, services) = (self.0.protection.load(), self.0.services.load());
        let Some(service) = services.for_authority(&request.authority) else { return BTreeSet::new() };
        let mut request = RoutedRequest::clean(request, &current);
        let mut decision = Decision::default();
        route(service, &Context::new(&current, Caller::Admitted), &mut request, &mut decision);
        Blamed::of(reason, service, &decision)
            .map(|blamed| blamed.names(service, &request))
            .unwrap_or_default()
    }

    /// The cookies that were sampled since the last call, with the name in place of the URL.
    pub fn take_costly_cookies(&self) -> Vec<Sample> {
        self.0.request_log.sampler().take_costly_cookies()
    }

    /// The cookies that origins have set since the last call.
    pub fn take_set_cookies(&self) -> SetCookies {
        self.0.request_log.sampler().set_cookies.take()
    }
}

/// A client's request whose response begins.
pub struct CookieExchange<'a> {
    pub service: &'a Service,
    pub request: &'a Request,
    pub decision: &'a Decision,
    pub response: &'a FieldList,
    pub result: &'a CacheResult,
}

impl CookieExchange<'_> {
    /// Notes its cookies for the analytics.
    #[inline]
    pub fn observe(self, shared: &Shared) {
        if !matches!(self.result.outcome, Outcome::Hit | Outcome::Stale | Outcome::Answered) {
            self.observe_miss(shared);
        }
    }

    #[inline(never)]
    fn observe_miss(self, shared: &Shared) {
        let Self { service, request, decision, response, result } = self;
        let sampler = shared.request_log.sampler();
        for line in response.all("set-cookie") {
            sampler.set_cookies.note(&service.name, line);
        }

        if !request.fields.has("cookie") || result.is_upstream_hit() {
            return;
        }
        let reason = result.miss_reason();
        if reason == "vary-miss" && !varies_by(response, "cookie") {
            return;
        }
        if let Some(blamed) = Blamed::of(reason, service, decision) {
            sampler.observe_cookies(&service.name, || blamed.names(service, request));
        }
    }
}

impl Blamed {
    /// `reason` is the `detail` or `fwd` of `Cache-Status`.
    fn of(reason: &str, service: &Service, decision: &Decision) -> Option<Self> {
        // A rule that names its sessions bypasses on purpose, whatever other cookies the request has.
        let reads_unknown =
            |rule| service.rules.get(rule).when.uses().fields.contains(&Fact::HasUnknownCookie);
        match reason {
            "bypass" if decision.bypassed_by.is_some_and(reads_unknown) => Some(Self::Unknown),
            "cookie" => Some(Self::Unknown),
            "vary-miss" => Some(Self::All),
            _ => None,
        }
    }

    fn names(self, service: &Service, request: &Request) -> BTreeSet<String> {
        let lines = request.fields.all("cookie");
        match self {
            Self::Unknown => shown_names(
                lines.flat_map(|line| unknown_in(line, &service.settings.policy.harmless_cookies)),
            ),
            Self::All => shown_names(lines.flat_map(all_in)),
        }
    }
}
