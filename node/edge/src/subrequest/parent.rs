//! The page or function behind a subrequest, and the recipient of any response.

use std::sync::Arc;

use http::{Method, StatusCode};
use parking_lot::Mutex;
use starling_base::handler::{Begun, ClientBody, Request, Response};
use starling_cache::{Delivery, Exchange, Requester};
use starling_markup::esi::Lifetime;
use starling_outcomes::cache_result::{CacheResult, Outcome};
use starling_proto::{FieldList, cache::tags, purge::Subject};
use starling_service::{
    Caller, Visitor,
    rules::{Challenge, Check, Decision, Dependence, Protection},
    service::Service,
};

use super::ingredients::Ingredients;
use crate::{limits::limiter::RATE_LIMIT, log::requests::LogEntry, node::Node, rules::checks::CHALLENGE};

/// The reason of a function's own response in `Cache-Status`.
pub(crate) const FUNCTION: &str = "function";

/// The pipeline as pages and functions see it. It lies above them, since it runs them.
pub(crate) trait Reentry: Send + Sync {
    fn node(&self) -> &Node;

    fn protection(&self) -> Arc<Protection>;

    /// Takes a subrequest as far as it gets without waiting.
    fn begin(self: Arc<Self>, parent: &Arc<Parent>, request: Request, esi_depth: Option<u64>) -> Begun;
}

pub(crate) struct Sender {
    pub caller: Caller,
    pub recipient: Recipient,
    /// Whether hits may skip the state machine. Tests compare both ways.
    pub has_shortcuts: bool,
}

pub(crate) enum Recipient {
    Client(LogEntry),
    Parent(Arc<Parent>),
}

pub(crate) struct Parent {
    pub pipeline: Arc<dyn Reentry>,
    /// The definition with which the outer request began, without the overrides of its rules.
    pub service: Arc<Service>,
    pub requester: Requester,
    pub visitor: Visitor,
    pub caller: Caller,
    pub gathered: Mutex<Gathered>,
    pub has_shortcuts: bool,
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
    /// For a page: how long its fragments last.
    pub lifetime: Lifetime,
    pub cached_bytes: u64,
    /// The refusal of a fragment by a limit or a challenge, which the visitor gets instead of a page with holes.
    pub refusal: Option<Box<Delivery>>,
}

impl Sender {
    #[inline]
    pub fn parent(&self) -> Option<&Parent> {
        if let Recipient::Parent(parent) = &self.recipient { Some(parent) } else { None }
    }

    /// The request whose credentials count. A function may have made its own from nothing.
    #[inline]
    pub fn visitors<'a>(&'a self, request: &'a Request) -> &'a Request {
        match self.parent() {
            Some(parent) if self.caller.is_function() => &parent.visitor.request,
            _ => request,
        }
    }
}

impl Parent {
    pub(crate) fn new(
        pipeline: Arc<dyn Reentry>,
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
            let is_active = |when| {
                when != Challenge::Pressure || pipeline.node().overload.is_under_pressure(outer.service)
            };
            visitor.can_be_challenged &= !decision.has_pass
                && outer.request.method == Method::GET
                && service.rules.challenges().any(is_active);
        }
        Self {
            pipeline,
            service,
            requester: requester.clone(),
            visitor,
            caller,
            gathered: Mutex::default(),
            has_shortcuts: sender.is_none_or(|sender| sender.has_shortcuts),
        }
    }

    pub fn node(&self) -> &Node {
        self.pipeline.node()
    }

    /// A fragment has its depth in the page.
    pub fn fetch(self: &Arc<Self>, request: Request, esi_depth: Option<u64>) -> Begun {
        Arc::clone(&self.pipeline).begin(self, request, esi_depth)
    }

    /// Whether this is a page that a function has fetched. The responses of its fragments then keep their tags.
    pub(crate) fn is_page_for_function(&self) -> bool {
        self.caller == Caller::Fragment && !self.visitor.functions.is_empty()
    }

    /// Notes the tags and the URLs of a template or a fragment of this page.
    pub(crate) fn note_part(&self, part: Exchange<'_>, fields: &FieldList) {
        if !self.is_page_for_function() {
            return;
        }
        let urls = part.request.other_urls(part.service).chain([part.key.url.as_str().into()]);
        let gathered = &mut *self.gathered.lock();
        gathered.ingredients.part_tags.extend(urls.map(|url| Subject::tag_for_part(&url)));
        match tags::tags(fields, &part.service.settings.policy.tag_headers) {
            Ok(tags) => gathered.ingredients.part_tags.extend(tags),
            Err(_) => gathered.ingredients.lacks_part_tags = true,
        }
    }

    /// Takes over what a page has noted of its parts.
    pub(crate) fn adopt_parts(&self, page: &Self) {
        let of_page = &mut page.gathered.lock().ingredients;
        let own = &mut self.gathered.lock().ingredients;
        own.part_tags.append(&mut of_page.part_tags);
        own.lacks_part_tags |= of_page.lacks_part_tags;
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

    pub(crate) fn note_guards(&self, inner: &Decision) {
        let mut gathered = self.gathered.lock();
        gathered.dependence.include(&inner.dependence);
        gathered.link_expires_s = gathered.link_expires_s.into_iter().chain(inner.link_expires_s).min();
        gathered.ingredients.is_guarded |= inner.needs_more_than(&self.visitor);
    }

    /// `is_own` says that the node has made the body.
    pub(crate) fn receive(&self, delivery: Delivery, decision: &mut Decision, is_own: bool) -> Response {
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
        if is_from_cache(&result) {
            gathered.cached_bytes += body.bytes().unwrap_or(0);
        }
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
