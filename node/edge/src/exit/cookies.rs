//! Which cookies of a request cost a hit, and which cookies the origin sets.

use std::collections::BTreeSet;

use starling_base::handler::Request;
use starling_outcomes::{cache_result::CacheResult, cookies::shown_names};
use starling_proto::{
    FieldList,
    cache::cookies::{all_in, unknown_in},
};
use starling_rules::facts::Fact;
use starling_service::{
    rules::{Decision, varies_by},
    service::Service,
};

use super::context::Exit;

/// The cookies that are to blame for a miss.
#[derive(Clone, Copy)]
pub enum Blamed {
    /// Those that are not known to be harmless.
    Unknown,
    All,
}

impl Exit<'_> {
    /// Notes the cookies of a request that has reached a source, for the analytics.
    #[inline(never)]
    pub fn observe_cookies(&self, decision: &Decision, response: &FieldList, result: &CacheResult) {
        let Self { node, service: Some(service), request, .. } = *self else { return };
        let sampler = node.request_log.sampler();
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
    pub fn of(reason: &str, service: &Service, decision: &Decision) -> Option<Self> {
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

    pub fn names(self, service: &Service, request: &Request) -> BTreeSet<String> {
        let lines = request.fields.all("cookie");
        match self {
            Self::Unknown => shown_names(
                lines.flat_map(|line| unknown_in(line, &service.settings.policy.harmless_cookies)),
            ),
            Self::All => shown_names(lines.flat_map(all_in)),
        }
    }
}
