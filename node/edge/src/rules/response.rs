//! The part of a request's rules in its response.

use http::{Method, StatusCode, header::VIA};
use starling_cache::Delivery;
use starling_outcomes::cache_result::Outcome;
use starling_proto::{FieldList, cache::endings};
use starling_rules::facts::Facts;
use starling_service::{
    RoutedRequest,
    rules::{
        Compiled, Decision, Kind, Protection, Unset, field_value,
        readings::{Paths, Scene},
    },
    service::Service,
    settings::HeaderEdit,
};

use super::checks::CHALLENGE;
use crate::{
    limits::limiter::{Action, RATE_LIMIT},
    node::Node,
};

#[derive(Clone, Copy)]
pub struct ResponseRules<'a> {
    pub node: &'a Node,
    pub protection: &'a Protection,
    pub service: &'a Service,
    pub request: &'a RoutedRequest,
}

impl ResponseRules<'_> {
    /// The first rule that has the request sent again because of this response.
    #[inline]
    pub fn fallback(self, decision: &Decision, delivery: &Delivery) -> Option<u32> {
        let Self { service, request, .. } = self;
        // A refusal by this node stands. Another method may have had its effect, and its body is gone.
        let may_repeat = || {
            matches!(request.method, Method::GET | Method::HEAD)
                && request.body_bytes == Some(0)
                && !request.notes.is_rendered()
                && (delivery.result.outcome != Outcome::Answered || delivery.status.is_server_error())
        };
        if !service.rules.has_fallbacks || !may_repeat() {
            return None;
        }
        decision.on_response.iter().copied().find(|position| {
            let compiled = service.rules.get(*position);
            compiled.is_fallback
                && !decision.has_fallen_back(*position)
                && self.with_facts((request.origin_target(), decision.has_pass), delivery, |facts| {
                    compiled.when.holds(facts)
                })
        })
    }

    /// A limit counts the response however its path was spelled.
    #[inline(never)]
    fn holds_under_any_name(self, compiled: &Compiled, decision: &Decision, delivery: &Delivery) -> bool {
        decision.other_names().chain([self.request.origin_target()]).any(|target| {
            self.with_facts((target, decision.has_pass), delivery, |facts| {
                Paths::of(target).matches(&compiled.when, facts) != 0
            })
        })
    }

    /// Applies the rules that read the response, and drops those whose condition fails.
    #[inline]
    pub fn review(self, decision: &mut Decision, delivery: &mut Delivery) {
        let Self { node, service, .. } = self;
        // These responses say nothing about an attempt. Counting them would ban people who have done nothing wrong.
        let is_counted = match delivery.result.detail {
            Some(RATE_LIMIT | CHALLENGE) => false,
            _ => !(decision.lacks_credentials && delivery.status == StatusCode::UNAUTHORIZED),
        };
        for check in &decision.checks {
            let compiled = service.rules.get(check.position);
            if let (Kind::Limit(key), Some(limit)) = (&check.kind, &compiled.rule.limit)
                && (limit.statuses.contains(&delivery.status.as_u16())
                    || (compiled.is_of_response && limit.statuses.is_empty()))
                && !check.is_inherited
                && !(limit.is_of_misses && matches!(delivery.result.outcome, Outcome::Hit | Outcome::Stale))
                && is_counted
                && (!compiled.is_of_response || self.holds_under_any_name(compiled, decision, delivery))
            {
                node.limiter.admit(&node.cache, limit, *key, Action::Add(1));
            }
        }
        if !decision.on_response.iter().any(|position| service.rules.get(*position).is_of_response) {
            return;
        }
        let mut positions = std::mem::take(&mut decision.on_response);
        positions.retain(|position| {
            let compiled = service.rules.get(*position);
            if !compiled.is_of_response {
                return true;
            }
            if compiled.is_fallback {
                let has_applied = decision.has_fallen_back(*position);
                decision.dependence.is_transient |= has_applied && compiled.reads_visitor;
                return has_applied;
            }
            let rule = &compiled.rule;
            let under = |target| {
                self.with_facts((target, decision.has_pass), delivery, |facts| {
                    compiled.when.holds(facts).then(|| rule.answer(facts))
                })
            };
            let found = under(self.request.origin_target()).or_else(|| {
                decision.other_names().take_while(|_| compiled.guards_response()).find_map(under)
            });
            let Some(answer) = found else { return false };
            service.rules.count_all(&[*position]);
            match answer {
                _ if rule.log_only => decision.logged = decision.logged.or(Some(*position)),
                // A challenge must reach the browser.
                Some(answer) if delivery.result.detail != Some(CHALLENGE) => {
                    (*delivery, decision.logged, decision.answered_by) =
                        (answer.into(), Some(*position), Some(*position));
                    decision.dependence.is_transient |= compiled.reads_visitor;
                }
                _ => {}
            }
            !rule.log_only
        });
        decision.on_response = positions;
    }

    #[inline]
    pub fn edit(self, decision: &mut Decision, delivery: &mut Delivery) {
        let status = delivery.status.as_u16();
        for position in &decision.on_response {
            let rule = &self.service.rules.get(*position).rule;
            // The fields of a rule's own answer, such as its type, belong to that answer.
            let applies = |action| {
                !self.service.rules.is_unset(*position, action, &decision.on_response)
                    || decision.answered_by == Some(*position)
            };
            if let Some(ttl_ms) = rule.browser_ttl_ms
                && status < 400
                && applies(Unset::BrowserTtl)
            {
                // A lifetime for a site's content is not meant for the redirects of other rules.
                let is_rules =
                    decision.answered_by.is_some_and(|answering| status < 300 || answering == *position);
                if !is_rules
                    && endings::is_page_for_file(&self.request.target, delivery.status, &delivery.fields)
                {
                    // A browser would guess from the date. And a 304 names no type, so it would get the lifetime.
                    delivery.fields.remove("last-modified");
                    delivery.fields.remove("etag");
                } else if set_lifetime(&mut delivery.fields, ttl_ms / 1_000, is_rules) && !is_rules {
                    let is_unshared = matches!(delivery.result.outcome, Outcome::Pass | Outcome::Uncacheable)
                        && ["cookie", "authorization"].iter().any(|name| self.request.fields.has(name));
                    decision.dependence.is_private |=
                        is_unshared || decision.bypassed_by.is_some() || delivery.fields.has("set-cookie");
                }
            }
            if let Some(urgency) = rule.urgency {
                // The front reads this field, and so does a proxy before the node.
                delivery.fields.set("priority", format!("u={urgency}"));
            }
            if !applies(Unset::ResponseHeaders) {
                continue;
            }
            for edit in rule
                .response_headers
                .iter()
                .filter(|edit| edit.statuses.is_empty() || edit.statuses.contains(&status))
            {
                let computed = edit.expression.as_ref().map(|expression| {
                    self.with_facts((self.request.origin_target(), decision.has_pass), delivery, |facts| {
                        field_value(expression.value(facts))
                    })
                });
                edit.apply(&mut delivery.fields, computed.as_deref());
                decision.has_edited_via |=
                    matches!(&edit.edit, HeaderEdit::Set(name, _) | HeaderEdit::Remove(name) if name == VIA);
            }
        }
        if delivery.result.detail == Some(CHALLENGE) {
            // The site's policy would forbid the page's script.
            delivery.fields.remove("content-security-policy");
        }
    }

    fn with_facts<T>(
        self,
        (target, has_pass): (&str, bool),
        delivery: &Delivery,
        read: impl FnOnce(&Facts<'_>) -> T,
    ) -> T {
        let paths = Paths::of(target);
        read(&Facts {
            has_pass,
            response: Some((delivery.status.as_u16(), &delivery.fields)),
            cache_status: delivery.result.outcome_in_mesh().as_str(),
            ..paths.facts(self.request, &Scene::new(self.service, self.protection, None))
        })
    }
}

/// Returns whether the response may have one.
fn set_lifetime(fields: &mut FieldList, seconds: u64, is_own: bool) -> bool {
    let mut control = "";
    for directive in fields.all("cache-control").flat_map(starling_proto::cache::fields::list) {
        let is = |name: &str| directive.eq_ignore_ascii_case(name.as_bytes());
        if !is_own && (is("private") || is("no-store")) {
            return false;
        }
        control = if is("immutable") { ", immutable" } else { control };
    }
    fields.remove("cache-control");
    fields.push(
        b"cache-control",
        &[b"max-age=", itoa::Buffer::new().format(seconds).as_bytes(), control.as_bytes()],
    );
    fields.remove("expires");
    // Browsers would subtract it from the lifetime.
    fields.remove("age");
    true
}
