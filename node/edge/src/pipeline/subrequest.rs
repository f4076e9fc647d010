//! The requests that a page or a function makes for its visitor. They are routed, checked and finished like a client's.

use std::sync::Arc;

use http::{Method, StatusCode};
use parking_lot::Mutex;
use starling_markup::esi::Lifetime;
use starling_proto::FieldList;
use starling_service::{Caller, RoutedRequest, Visitor};

use super::{
    Delivery, Exchange,
    receive::{Received, Recipient, Sender, Site},
    render::Ingredients,
};
use crate::{
    Outcome, Service, Shared,
    cache_result::CacheResult,
    rules::{
        Challenge, Check, Decision, Dependence,
        checks::{CHALLENGE, RATE_LIMIT},
    },
    types::{Begun, ClientBody, Request, Response},
    upstream::Requester,
};

pub(crate) struct Parent {
    pub shared: Arc<Shared>,
    /// The definition with which the outer request began, without the overrides of its rules.
    pub service: Arc<Service>,
    pub requester: Requester,
    pub visitor: Visitor,
    pub caller: Caller,
    pub gathered: Mutex<Gathered>,
    has_shortcuts: bool,
}

/// What the responses so far mean for the one that is made from them.
#[derive(Default)]
pub(crate) struct Gathered {
    pub dependence: Dependence,
    /// A rule kept one of them from the cache, or another function made it.
    pub is_unshared: bool,
    link_expires_s: Option<u64>,
    logged: Option<u32>,
    waf_rule: Option<String>,
    /// For a function: how the cache answered its latest request.
    pub last: Option<(StatusCode, CacheResult, Option<i64>)>,
    /// For a function that has the cache in front of it.
    pub ingredients: Ingredients,
    /// The rest is for a page.
    pub lifetime: Lifetime,
    pub cached_bytes: u64,
    /// The refusal of a fragment by a limit or a challenge, which the visitor gets instead of a page with holes.
    pub refusal: Option<Box<Delivery>>,
}

impl Parent {
    pub(super) fn new(
        outer: Exchange<'_>,
        service: Arc<Service>,
        requester: &Requester,
        decision: &Decision,
        sender: Option<&Sender>,
        caller: Caller,
    ) -> Self {
        let mut visitor = Visitor::new(
            outer.request,
            &outer.key.url,
            decision,
            sender.and_then(Sender::parent).map(|parent| &parent.visitor),
        );
        if !caller.is_function() {
            // A page holds its head back while a fragment may be challenged. The answer to a form is never replaced, since the
            // origin has acted on it.
            let is_active =
                |when| when != Challenge::Pressure || outer.shared.is_under_pressure(outer.service);
            visitor.can_be_challenged &= !decision.has_pass
                && outer.request.method == Method::GET
                && service.rules.challenges().any(is_active);
        }
        let (shared, requester, has_shortcuts) =
            (Arc::clone(outer.shared), requester.clone(), sender.is_none_or(|sender| sender.has_shortcuts));
        Self { shared, service, requester, visitor, caller, gathered: Mutex::default(), has_shortcuts }
    }

    /// `mark` may add fields that only a node can set.
    pub fn fetch(self: &Arc<Self>, request: Request, mark: impl FnOnce(&mut FieldList)) -> Begun {
        let Self { shared, service, requester, caller, has_shortcuts, .. } = &**self;
        let current = shared.protection.load();
        let mut request = RoutedRequest::clean(request, &current);
        mark(&mut request.fields);
        let sender = Sender {
            caller: *caller,
            recipient: Recipient::Parent(Arc::clone(self)),
            has_shortcuts: *has_shortcuts,
        };
        let received = Received {
            request,
            requester: requester.clone(),
            decision: Decision::default(),
            sender,
            held: None,
        };
        received.begin(Site { shared, current: &current, service })
    }

    /// Passes on what the exit and the log of the outer request need.
    pub fn report_to(&self, outer: &mut Decision) {
        let mut gathered = self.gathered.lock();
        outer.dependence.include(&gathered.dependence);
        if let Some(expires_s) = gathered.link_expires_s {
            outer.note_link_expiry(expires_s);
        }
        outer.logged = gathered.logged.or(outer.logged);
        outer.waf_rule = gathered.waf_rule.take();
    }

    pub(super) fn note_guards(&self, inner: &Decision) {
        let mut gathered = self.gathered.lock();
        gathered.dependence.include(&inner.dependence);
        gathered.link_expires_s = gathered.link_expires_s.into_iter().chain(inner.link_expires_s).min();
        gathered.ingredients.is_guarded |= inner.needs_more_than(&self.visitor);
    }

    /// `is_own` says that the node has made the body.
    pub(super) fn receive(&self, delivery: Delivery, decision: &mut Decision, is_own: bool) -> Response {
        let Delivery { status, fields, mut body, result, ttl_s } = delivery;
        self.note_guards(decision);
        let gathered = &mut *self.gathered.lock();
        gathered.is_unshared |= decision.bypassed_by.is_some();
        gathered.logged = decision.logged.or(gathered.logged);
        gathered.waf_rule = decision.waf_rule.take().or(gathered.waf_rule.take());
        if self.caller.is_function() {
            if decision.has_unconfirmed_response {
                gathered.ingredients.add_unconfirmed(&fields);
            }
            if self.visitor.has_missed {
                gathered.ingredients.add(&fields, &result, decision.limits_reuse(&self.service, &fields));
            }
            gathered.last = Some((status, result, ttl_s));
            return Response { status, fields, body };
        }
        let is_guarded = !decision.signed.is_empty() || decision.checks.iter().any(Check::authenticates);
        let has_own_rules =
            decision.dependence.rules.iter().any(|rule| !self.visitor.depends_on.contains(rule));
        gathered.lifetime.is_personal |=
            is_guarded || has_own_rules || ttl_s.is_none() || decision.has_unconfirmed_response;
        gathered.lifetime.include(&fields, ttl_s);
        gathered.cached_bytes += body.bytes().filter(|_| is_from_cache(&result)).unwrap_or(0);
        if is_own && !status.is_success() {
            let body = std::mem::replace(&mut body, ClientBody::empty());
            if matches!(result.detail, Some(RATE_LIMIT | CHALLENGE)) {
                gathered.refusal =
                    Some(Box::new(Delivery { status, fields: fields.clone(), body, result, ttl_s }));
            }
        }
        Response { status, fields, body }
    }
}

/// Whether the origin sent no body for this response.
pub fn is_from_cache(result: &CacheResult) -> bool {
    matches!(result.outcome, Outcome::Hit | Outcome::Stale | Outcome::Revalidated) || result.is_upstream_hit()
}
