//! The part of a request's rules in its response.

use std::sync::Arc;

use starling_proto::{FieldList, cache::fields::list};
use starling_rules::facts::Facts;

use super::{
    Decision, Mode,
    checks::{CHALLENGE, Kind},
    decide::field_value,
    limiter::Action,
    readings::Paths,
};
use crate::{
    Outcome, Service, Shared,
    pipeline::{Delivery, function::FUNCTION},
    types::Request,
};

impl Decision {
    /// Applies the rules that read the response, and drops those whose condition fails.
    #[inline]
    pub fn review(
        &mut self,
        shared: &Arc<Shared>,
        service: &Service,
        request: &Request,
        delivery: &mut Delivery,
    ) {
        for check in &self.checks {
            if let (Kind::Limit(key), Some(limit)) =
                (&check.kind, &service.rules.get(check.position).rule.limit)
                && limit.statuses.contains(&delivery.status.as_u16())
                && !(limit.is_of_misses && matches!(delivery.result.outcome, Outcome::Hit | Outcome::Stale))
                && delivery.result.detail != Some("rate-limit")
            {
                shared.limiter.admit(shared, limit, *key, Action::Add(1));
            }
        }
        self.on_response.retain(|position| {
            let compiled = service.rules.get(*position);
            if !compiled.is_of_response {
                return true;
            }
            let rule = &compiled.rule;
            let found = with_facts(shared, service, (request, self.has_pass), delivery, |facts| {
                compiled.when.holds(facts).then(|| rule.answer(facts))
            });
            let Some(answer) = found else { return false };
            service.rules.count(*position);
            match answer {
                _ if rule.log_only => self.logged = self.logged.or(Some(*position)),
                // A challenge must reach the browser.
                Some(answer) if delivery.result.detail != Some(CHALLENGE) => {
                    (*delivery, self.logged) = (Delivery::from(answer), Some(*position));
                }
                _ => {}
            }
            !rule.log_only
        });
    }

    #[inline]
    pub fn edit_response(
        &self,
        shared: &Shared,
        service: &Service,
        request: &Request,
        delivery: &mut Delivery,
    ) {
        let status = delivery.status.as_u16();
        for rule in self.on_response.iter().map(|position| &service.rules.get(*position).rule) {
            if let Some(ttl_ms) = rule.browser_ttl_ms.filter(|_| status < 400) {
                set_lifetime(
                    &mut delivery.fields,
                    ttl_ms / 1_000,
                    delivery.result.outcome == Outcome::Answered && delivery.result.detail != Some(FUNCTION),
                );
            }
            for edit in rule
                .response_headers
                .iter()
                .filter(|edit| edit.statuses.is_empty() || edit.statuses.contains(&status))
            {
                let computed = edit.expression.as_ref().map(|expression| {
                    with_facts(shared, service, (request, self.has_pass), delivery, |facts| {
                        field_value(expression.value(facts))
                    })
                });
                edit.apply(&mut delivery.fields, computed.as_deref());
            }
        }
        if delivery.result.detail == Some(CHALLENGE) {
            // The site's policy would forbid the page's script.
            delivery.fields.remove("content-security-policy");
        }
    }
}

fn with_facts<T>(
    shared: &Shared,
    service: &Service,
    (request, has_pass): (&Request, bool),
    delivery: &Delivery,
    read: impl FnOnce(&Facts<'_>) -> T,
) -> T {
    let (protection, paths) = (shared.protection.load(), Paths::of(request));
    let facts = paths.facts(request, &shared.context(&protection, service, Mode::Client), has_pass);
    read(&Facts { response: Some((delivery.status.as_u16(), &delivery.fields)), ..facts })
}

fn set_lifetime(fields: &mut FieldList, seconds: u64, is_own: bool) {
    let directives = || fields.all("cache-control").flat_map(list);
    let has = |wanted: &str| directives().any(|directive| directive.eq_ignore_ascii_case(wanted.as_bytes()));
    if !is_own && (has("private") || has("no-store")) {
        return;
    }
    let control = if has("immutable") { ", immutable" } else { "" };
    fields.set("cache-control", format!("max-age={seconds}{control}"));
    fields.remove("expires");
    // Browsers would subtract it from the lifetime.
    fields.remove("age");
}
