//! The one exit of all responses, to clients, pages and functions, whether stored, fetched or made here.

use std::sync::Arc;

use http::{Method, StatusCode};
use starling_base::clock::unix_ms;
use starling_proto::{FieldList, cache::key::PrimaryKey, field_list::is_value, purge::Versions, ring::Hop};
use starling_store::Object;

use super::{
    Exchange,
    function::FUNCTION,
    receive::{Recipient, Sender},
};
use crate::{
    Caller, Outcome, RoutedRequest, Service, Shared,
    cache_result::{CacheResult, Path},
    check,
    content::recipe,
    inspect::cookies::CookieExchange,
    mesh::Mesh,
    request_log::{Labels, LogEntry},
    rules::{Decision, has_directive, link_expiry::cap_lifetime, response::ResponseRules},
    synthetic::Synthetic,
    types::{ClientBody, Request, Response, Scheme},
    upstream::Requester,
};

pub(super) const STARLING_DEBUG: &str = "starling-debug";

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

impl From<Synthetic> for Delivery {
    fn from(Synthetic { status, headers, text, body, mut result }: Synthetic) -> Self {
        let mut fields = FieldList::from(&headers);
        result.has_own_body = body.is_some();
        let mut text = body.unwrap_or_else(|| {
            fields.add("content-type", "text/plain; charset=utf-8");
            format!("{} {text}\n", status.as_u16()).into()
        });
        if !(status.is_success() && fields.has("cache-control")) {
            fields.set("cache-control", "no-store");
        }
        match status {
            StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED => text.clear(),
            _ => fields.set_number("content-length", text.len() as u64),
        }
        Self { status, fields, body: ClientBody::full(text), result, ttl_s: None }
    }
}

/// What is known of a request when its response leaves.
pub struct Exit<'a> {
    pub shared: &'a Arc<Shared>,
    pub service: Option<&'a Service>,
    pub request: &'a RoutedRequest,
    pub requester: &'a Requester,
    pub key: Option<&'a PrimaryKey>,
}

impl Exit<'_> {
    /// Applies what the service does to every response, and hands it to its recipient.
    pub(super) fn finish(
        self,
        mut delivery: Delivery,
        decision: &mut Decision,
        sender: &mut Sender,
    ) -> Response {
        let Self { shared, service, request, .. } = self;
        if let Some(service) = service.filter(|service| service.settings.derives()) {
            recipe::finish(service, request, delivery.status, &mut delivery.fields);
            // An original may stand in for its variant.
            decision.dependence.is_transient |= delivery.ttl_s.is_none()
                && recipe::is_derived(request)
                && has_directive(&delivery.fields, "no-store");
        }
        if let Some(inspected) = decision.inspected.take() {
            decision.waf_rule = inspected.close(delivery.status).or(decision.waf_rule.take());
        }
        if delivery.status.is_redirection() && delivery.result.outcome != Outcome::Answered {
            self.restore_location(decision, &mut delivery, sender.caller);
        }
        // The edits apply once, to the function's own response.
        if let Some(service) = service.filter(|_| sender.caller.is_function()) {
            decision.on_response.retain(|rule| {
                sender.caller == Caller::Function && service.rules.get(*rule).guards_response()
            });
        }
        let rules = service.filter(|service| !service.rules.is_empty()).map(|service| ResponseRules {
            shared,
            service,
            request,
        });
        rules.inspect(|rules| rules.review(decision, &mut delivery));
        let is_own = delivery.result.outcome == Outcome::Answered && delivery.result.detail != Some(FUNCTION);
        let is_replaced = delivery.status.as_u16() >= 400 && self.apply_error_page(&mut delivery);
        rules.inspect(|rules| rules.edit(decision, &mut delivery));
        if is_replaced || (is_own && !may_have_lifetime(&delivery, decision)) {
            delivery.fields.set("cache-control", "no-store");
            decision.dependence.is_transient = true;
        }
        if decision.has_downloads() || shared.pacer.is_capped() {
            shared.pacer.pace(&mut delivery, decision.take_downloads(), &request.method, sender.caller);
        }
        match &mut sender.recipient {
            Recipient::Client(entry) => self.send(delivery, decision, entry),
            Recipient::Parent(parent) => parent.receive(delivery, decision, is_own || is_replaced),
        }
    }

    /// Adds this hop's fields (RFC 9211, RFC 9110 section 7.6.3), and attaches the log entry.
    #[inline(always)]
    pub fn send(self, delivery: Delivery, decision: &mut Decision, entry: &mut LogEntry) -> Response {
        let Self { shared, service, request, requester, key } = self;
        let Delivery { status, mut fields, mut body, result, ttl_s } = delivery;
        if let Some(service) = service {
            if decision.waf_rule.is_some() || decision.logged.is_some() {
                entry.note_rule(|| {
                    decision.waf_rule.take().or_else(|| Some(service.rules.name(decision.logged?)))
                });
            }
            request.notes.renderer_name().inspect(|name| entry.note_function(name, ""));
            if let Some(expires_s) = decision.link_expires_s {
                cap_lifetime(&mut fields, expires_s, unix_ms());
            }
            if !entry.is_of_check() {
                CookieExchange { service, request, decision, response: &fields, result: &result }
                    .observe(shared);
            }
            decision.dependence.limit(service, &mut fields);
            // It is never sent over cleartext (RFC 6797 section 7.2).
            if let (Some(hsts), Scheme::Https) = (&service.settings.hsts, request.scheme) {
                fields.set("strict-transport-security", hsts);
            }
        }
        if let Some(upper) = result.upper.as_deref().filter(|upper| is_value(upper.as_bytes())) {
            fields.add("cache-status", upper);
        }
        result.hop(&shared.node, ttl_s).add_to(&mut fields);
        if service.is_some_and(|service| service.settings.derives()) {
            recipe::name_skipped(request, &mut fields);
        }
        if service
            .is_some_and(|Service { settings, .. }| settings.server_timing.unwrap_or(settings.rum.is_some()))
        {
            shared.monitor.add_server_timing(&mut fields, result.outcome_in_mesh().as_str(), entry.elapsed());
        }
        if !decision.has_edited_via {
            fields.add("via", shared.via.member(request.version));
        }
        if is_debugged(service, request) {
            fields.set(STARLING_DEBUG, debug_ids(fields.get(STARLING_DEBUG), requester));
        }
        if request.method == Method::HEAD && status != StatusCode::SWITCHING_PROTOCOLS {
            body = ClientBody::empty();
        }
        if entry.is_of_check() {
            check::explain(service, decision, &result, &mut fields);
            return Response { status, fields, body };
        }
        if let Some(change) = service.and_then(Service::staged) {
            change.count(status);
            if status.is_redirection() && status != StatusCode::NOT_MODIFIED {
                // A path may hold a signature.
                let target = if decision.signed.is_empty() { decision.asked_target(request) } else { "/" };
                shared.checks.note_redirect(change, request, target);
            }
        }
        let labels = Labels { service, key: key.map(|key| &key.key), url: key.map_or("", |key| &key.url) };
        Response { status, fields, body: body.with_on_end(entry.decided(status, &result, labels)) }
    }
}

/// Whether a response of the node itself is the same for all visitors, now and later.
fn may_have_lifetime(Delivery { status, result, .. }: &Delivery, decision: &Decision) -> bool {
    let is_content = match result.detail {
        Some("redirect") => true,
        Some("rule") => status.as_u16() < 400,
        Some("acme-challenge") => false,
        _ => status.is_success() && result.has_own_body,
    };
    is_content && decision.dependence.is_none()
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
