//! The one exit of all responses to clients, whether stored, fetched or made here.

use std::sync::Arc;

use http::{Method, StatusCode};
use starling_proto::{FieldList, cache::key::PrimaryKey, field_list::is_value, purge::Versions, ring::Hop};
use starling_store::Object;

use super::{Exchange, function::FUNCTION};
use crate::{
    Outcome, Service, Shared,
    cache_result::{CacheResult, Path},
    content::recipe,
    mesh::Mesh,
    request_log::{Labels, LogEntry},
    rules::Decision,
    types::{ClientBody, Request, Response},
    upstream::Requester,
};

const STARLING_DEBUG: &str = "starling-debug";

/// A response on its way to the exit.
pub struct Delivery {
    pub status: StatusCode,
    pub fields: FieldList,
    pub body: ClientBody,
    pub result: CacheResult,
    /// The remaining freshness of a stored response.
    pub ttl_s: Option<i64>,
}

impl Delivery {
    pub fn by(mut self, path: Path) -> Self {
        self.result.path = path;
        self
    }
}

/// What is known of a request when its response leaves.
pub struct Exit<'a> {
    pub shared: &'a Arc<Shared>,
    pub service: Option<&'a Service>,
    pub request: &'a Request,
    pub requester: &'a Requester,
    pub key: Option<&'a PrimaryKey>,
}

impl Exit<'_> {
    /// Applies the service's filters, adds this hop's fields (RFC 9211, RFC 9110 section 7.6.3), and attaches the log entry.
    pub fn deliver(self, mut delivery: Delivery, decision: &mut Decision, mut entry: LogEntry) -> Response {
        let Self { shared, service, request, requester, key } = self;
        if let Some(service) = service.filter(|service| service.settings.derives()) {
            recipe::finish(service, request, delivery.status, &mut delivery.fields);
        }
        let ruled = service.filter(|service| !service.rules.is_empty());
        let waf_rule = decision.inspected.take().and_then(|inspected| inspected.close(delivery.status));
        if let Some(service) = ruled {
            decision.review(shared, service, request, &mut delivery);
        }
        if delivery.status.as_u16() >= 400 {
            self.apply_error_page(&mut delivery);
        }
        if let Some(service) = ruled {
            decision.edit_response(shared, service, request, &mut delivery);
            entry.note_rule(|| decision.logged.map(|position| service.rules.name(position)));
        }
        if waf_rule.is_some() {
            entry.note_rule(|| waf_rule);
        }
        let Delivery { status, mut fields, mut body, result, ttl_s } = delivery;
        for filter in service.iter().flat_map(|service| &service.pipeline.0) {
            filter.response(request, status, &mut fields);
        }
        // A route's lifetime for browsers is meant for its content, and not for an outage.
        let is_content = status.is_redirection() || (status.is_success() && result.has_own_body);
        if result.outcome == Outcome::Answered && !is_content && result.detail != Some(FUNCTION) {
            fields.set("cache-control", "no-store");
        }
        if let Some(upper) = result.upper.as_deref().filter(|upper| is_value(upper.as_bytes())) {
            fields.add("cache-status", upper);
        }
        result.hop(&shared.node, ttl_s).add_to(&mut fields);
        if service
            .is_some_and(|Service { settings, .. }| settings.server_timing.unwrap_or(settings.rum.is_some()))
        {
            shared.monitor.add_server_timing(&mut fields, result.outcome_in_mesh().as_str(), entry.elapsed());
        }
        fields.add("via", shared.via.member(request.version));
        if is_debugged(service, request) {
            fields.set(STARLING_DEBUG, debug_ids(fields.get(STARLING_DEBUG), requester));
        }
        if request.method == Method::HEAD && status != StatusCode::SWITCHING_PROTOCOLS {
            body = ClientBody::empty();
        }
        if let Some(change) = service.and_then(Service::staged) {
            change.count(status);
        }
        let labels = Labels { service, key: key.map(|key| &key.key), url: key.map_or("", |key| &key.url) };
        Response { status, fields, body: body.with_on_end(entry.decided(status, &result, labels)) }
    }
}

/// Whether the client asks for `Starling-Debug`, and may.
pub fn is_debugged(service: Option<&Service>, request: &Request) -> bool {
    request.fields.get(STARLING_DEBUG) == Some(b"1")
        && (service.is_some_and(|service| service.settings.debug) || request.peer.ip().is_loopback())
}

/// Adds the ids of the request and of its trace to the value of `Starling-Debug`.
fn debug_ids(placement: Option<&[u8]>, requester: &Requester) -> String {
    let parts = [
        placement.map(|value| String::from_utf8_lossy(value).into_owned()),
        Some(format!("request_id={}", requester.request_id)),
        requester.span.map(|span| format!("trace_id={}", span.trace_hex())),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

/// Answers `Starling-Debug: 1` with the object's placement and the applied purge versions.
pub fn describe(exchange: Exchange<'_>, object: &Object, fields: &mut FieldList) {
    if !is_debugged(Some(exchange.service), exchange.request) {
        return;
    }
    let place = |versions: &Versions| {
        let places: Vec<String> = versions.iter().map(|(region, at)| format!("{region}/{at}")).collect();
        places.join(" ")
    };
    let node = &exchange.shared.node;
    let (owner, shield, hop, candidates) = match &exchange.shared.mesh {
        Some(mesh) => {
            let view = mesh.view();
            let plan = mesh.plan(&view, exchange.service, exchange.key.key, Hop::Client);
            let candidates: Vec<String> =
                plan.candidates.iter().map(|candidate| Mesh::describe(&view, *candidate)).collect();
            let owner = view.ring.owner(&exchange.key.key).unwrap_or(view.me);
            // Without a shield, the owner contacts the origin.
            let shield_region = exchange.service.settings.shield_region.as_ref();
            let shield = mesh.shields().shield(shield_region, &exchange.key.key).unwrap_or(owner);
            (view.name_of(&owner), view.name_of(&shield), plan.hop, candidates.join(" "))
        }
        None => (node.clone(), node.clone(), Hop::Shield, "origin".to_owned()),
    };
    let text = format!(
        "key={}; stamp=\"{}\"; versions=\"{}\"; trust={}; owner=\"{owner}\"; shield=\"{shield}\"; hop={}; ways=\"{candidates}\"",
        exchange.key.key,
        place(&object.stamp),
        place(&exchange.shared.store.stamp()),
        exchange.shared.trust_label(),
        match hop {
            Hop::Client => "client",
            Hop::Owner => "owner",
            Hop::Shield | Hop::Origin => "shield",
        },
    );
    if is_value(text.as_bytes()) {
        fields.set(STARLING_DEBUG, text);
    }
}
