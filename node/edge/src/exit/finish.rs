//! The steps of the exit, in their order.

use http::{Method, StatusCode};
use starling_base::{
    clock::unix_ms,
    handler::{ClientBody, Response, Scheme},
};
use starling_cache::Delivery;
use starling_outcomes::cache_result::Outcome;
use starling_proto::field_list::is_value;
use starling_service::{
    Caller,
    content::recipe,
    rules::{Decision, has_directive},
    service::Service,
};

use super::{
    context::Exit,
    debug::{STARLING_DEBUG, debug_ids, is_debugged},
};
use crate::{
    check,
    log::{recorder::Labels, requests::LogEntry},
    rules::{link_expiry::cap_lifetime, response::ResponseRules},
    subrequest::parent::{FUNCTION, Recipient, Sender},
};

impl Exit<'_> {
    /// Applies what the service does to every response, and hands it to its recipient.
    pub(crate) fn finish(
        self,
        mut delivery: Delivery,
        decision: &mut Decision,
        sender: &mut Sender,
    ) -> Response {
        let Self { node, protection, service, request, .. } = self;
        if let Some(service) = service.filter(|service| service.settings.derives()) {
            recipe::finish(service, request, delivery.status, &mut delivery.fields);
            // An original may stand in for its variant.
            decision.dependence.is_transient |= delivery.ttl_s.is_none()
                && request.notes.is_derived()
                && has_directive(&delivery.fields, "no-store");
        }
        if let Some(inspected) = decision.inspected.take() {
            decision.waf_rule = inspected.close(delivery.status).or(decision.waf_rule.take());
        }
        if delivery.status.is_redirection() && delivery.result.outcome != Outcome::Answered {
            self.restore_location(decision, &mut delivery, sender.caller);
        }
        // The edits apply once, to the function's own response.
        if sender.caller.is_function()
            && let Some(service) = service
        {
            decision.on_response.retain(|rule| {
                sender.caller == Caller::Function && service.rules.get(*rule).guards_response()
            });
        }
        let rules = service.filter(|service| !service.rules.is_empty()).map(|service| ResponseRules {
            node,
            protection,
            service,
            request,
        });
        if let Some(rules) = rules {
            rules.review(decision, &mut delivery);
        }
        let is_own = delivery.result.outcome == Outcome::Answered && delivery.result.detail != Some(FUNCTION);
        let is_replaced = delivery.status.as_u16() >= 400 && self.apply_error_page(&mut delivery);
        if let Some(rules) = rules {
            rules.edit(decision, &mut delivery);
        }
        if is_replaced || (is_own && !may_have_lifetime(&delivery, decision)) {
            delivery.fields.set("cache-control", "no-store");
            decision.dependence.is_transient = true;
        }
        if decision.has_downloads() || node.pacer.is_capped() {
            node.pacer.pace(&mut delivery, decision.take_downloads(), &request.method, sender.caller);
        }
        match &mut sender.recipient {
            Recipient::Client(entry) => self.send(delivery, decision, entry),
            Recipient::Parent(parent) => parent.receive(delivery, decision, is_own || is_replaced),
        }
    }

    /// Adds this hop's fields (RFC 9211, RFC 9110 section 7.6.3), and attaches the log entry.
    #[inline(always)]
    pub fn send(self, delivery: Delivery, decision: &mut Decision, entry: &mut LogEntry) -> Response {
        let Self { node, service, request, requester, key, .. } = self;
        let Delivery { status, mut fields, mut body, result, ttl_s } = delivery;
        if let Some(service) = service {
            if decision.waf_rule.is_some() || decision.logged.is_some() {
                entry.note_rule(|| {
                    decision.waf_rule.take().or_else(|| Some(service.rules.name(decision.logged?)))
                });
            }
            if let Some(name) = request.notes.renderer_name() {
                entry.note_function(name, "");
            }
            if let Some(expires_s) = decision.link_expires_s {
                cap_lifetime(&mut fields, expires_s, unix_ms());
            }
            let is_fetched = !matches!(result.outcome, Outcome::Hit | Outcome::Stale | Outcome::Answered);
            if is_fetched && !entry.is_of_check() {
                self.observe_cookies(decision, &fields, &result);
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
        result.hop(&node.cache.name, ttl_s).add_to(&mut fields);
        if service.is_some_and(|service| service.settings.derives()) {
            recipe::name_skipped(request, &mut fields);
        }
        if service
            .is_some_and(|Service { settings, .. }| settings.server_timing.unwrap_or(settings.rum.is_some()))
        {
            node.monitor.add_server_timing(&mut fields, result.outcome_in_mesh().as_str(), entry.elapsed());
        }
        if !decision.has_edited_via {
            fields.add("via", node.cache.marks.via.member(request.version));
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
                node.checks.note_redirect(change, request, target);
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
