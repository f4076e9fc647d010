//! Fetches that no client waits for: the refresh of a popular object, and its copy from another node. `prefetch` decides on them.

use std::{borrow::Cow, net::SocketAddr, sync::Arc};

use http::Method;
use starling_base::access_log::request_id;
use starling_firewall::Mode;
use starling_outcomes::demand::{self, Demand};
use starling_proto::{
    NodeId,
    cache::{credentials::is_harmless, key::PrimaryKey, reuse::FetchReason},
    purge::Purged,
    ring::Hop,
    wire::HttpRequest,
};
use starling_rules::{facts::retain_cookies, geo};
use starling_service::{
    Action, Caller, Context, Routed, RoutedRequest, key, request::ESI_DEPTH, route, route::route_for_peer,
};
use starling_store::Object;

use super::{RequestContext, Step};
use crate::{
    Edge, Service,
    cache_result::Outcome,
    collapse::Part,
    fill::FillResult,
    forward::is_untrusted,
    peer,
    pipeline::Exchange,
    rules::Decision,
    upstream::{Requester, for_peers},
};

const FIELDS_BYTES_MAX: usize = 8 << 10;
/// A field with one of these in its name is taken for a credential.
const CREDENTIALS: [&str; 10] =
    ["auth", "token", "api-key", "api_key", "apikey", "secret", "session", "jwt", "csrf", "xsrf"];
/// Apple's players send this with every request. It is no credential.
const PLAYBACK: &str = "x-playback-session-id";

/// The fields that a request on behalf of all clients keeps, beside those of its key. Origins choose variants by them.
const KEPT: [&str; 10] = [
    "accept",
    "accept-encoding",
    "accept-language",
    "origin",
    "user-agent",
    "save-data",
    "x-requested-with",
    geo::COUNTRY,
    geo::ASN,
    ESI_DEPTH,
];

/// A request for a whole object, on behalf of all clients.
pub struct Wanted {
    pub service: Arc<Service>,
    pub key: PrimaryKey,
    request: RoutedRequest,
    waf: Mode,
    /// Whether the origin's response to it may replace the one that the visitor got.
    pub may_refresh: bool,
    /// The visitor sent cookies that it lacks.
    lacks_cookies: bool,
}

impl Edge {
    pub fn demand(&self) -> &Demand<Wanted> {
        &self.0.demand
    }

    /// The request behind another node's [`Wanted::for_peers`].
    pub fn wanted(&self, request: HttpRequest) -> Option<Wanted> {
        let services = self.services();
        let (request, Routed { service, action: Action::Cache, key }) =
            route_for_peer(&services, &self.0.protection.load(), peer::request_of(request)?)?
        else {
            return None;
        };
        Wanted::of(&service, &request, &key, &Decision::default())
    }
}

impl Wanted {
    /// A visitor's request without what identifies the visitor. `None` if its key depends on that.
    pub(crate) fn of(
        service: &Arc<Service>,
        visitor: &RoutedRequest,
        key: &PrimaryKey,
        decision: &Decision,
    ) -> Option<Self> {
        let (settings, fields) = (&service.settings, &visitor.fields);
        let is_credential = |name: &[u8]| {
            str::from_utf8(name).is_ok_and(|name| CREDENTIALS.iter().any(|part| name.contains(part)))
        };
        if visitor.method != Method::GET
            || !settings.prefetch
            || fields.iter().any(|(name, _)| is_credential(name) && name != PLAYBACK.as_bytes())
            || service.rules.vouched.iter().any(|name| fields.has(name.as_str()))
        {
            return None;
        }
        let mut request = visitor.clone();
        (request.peer, request.notes.is_for_function) = (SocketAddr::from(([0; 4], 0)), false);
        request.notes.urls.clear();
        request.fields.retain(|name| !is_untrusted(name));
        let mut lacks_fields = false;
        request.fields.retain(|name| {
            let name = &*String::from_utf8_lossy(name);
            let selects = name == "cookie"
                || settings.key.headers.iter().any(|keyed| keyed == name)
                || service.rules.chooses_by(&decision.dependence.rules, name);
            lacks_fields |= !selects && !is_harmless(name) && !name.starts_with("cf-");
            selects || KEPT.contains(&name) || name.starts_with("sec-")
        });
        retain_cookies(&mut request.fields, |name| {
            settings.key.cookies.iter().any(|kept| kept.as_bytes() == name)
        });
        let lacks_cookies = !request.fields.all("cookie").eq(fields.all("cookie"));
        // The origin may answer by the same cookies that chose the key or let the visitor in.
        let needs_cookies = || {
            let notes = &visitor.notes;
            notes.target.is_some()
                || notes.is_for_function
                || !notes.bare_parts.is_empty()
                || !notes.named_parts.is_empty()
                || service.rules.needs_cookies
        };
        // A value that a rule computed may be a credential.
        let has_secret = !visitor.notes.values.is_empty()
            && (fields.has("cookie")
                || decision.is_edited()
                || computed(service).any(|name| name == "cookie" || is_credential(name.as_bytes())));
        // The guards of a function's requests need a visitor.
        let may_refresh = visitor.notes.renderer.is_none()
            && !(has_secret || lacks_fields || (lacks_cookies && needs_cookies()));
        // Removed lines keep their text in a list.
        request.fields = request.fields.iter().collect();
        let fits = request.fields.size() <= FIELDS_BYTES_MAX;
        (fits && key::of(service, &request) == *key).then(|| Self {
            service: Arc::clone(service),
            key: key.clone(),
            request,
            waf: decision.waf,
            may_refresh,
            lacks_cookies,
        })
    }

    /// The variant for this request, if it is in memory, whole, fresh and not purged.
    pub fn stored(&self, Edge(shared): &Edge) -> Option<Arc<Object>> {
        let variants = shared.store.peek(&self.key.key)?;
        let object = Exchange::new(shared, &self.service, &self.request, &self.key).choose(&variants)?;
        let is_fresh = object.head.is_fresh(shared.clock.now_ms()) && !object.head.rules.no_cache;
        let is_visitors = !(self.lacks_cookies && object.head.varies_by("cookie"));
        (is_fresh && is_visitors && object.body.is_whole() && shared.store.purged(object) == Purged::No)
            .then(|| Arc::clone(object))
    }

    /// The request for an offer of `object`. It lacks the visitor's address, and computed values that select no variant.
    pub fn for_peers(&self, object: &Object) -> HttpRequest {
        let mut request = self.request.clone();
        if !computed(&self.service).any(|name| object.head.varies_by(name)) {
            request.notes.values.clear();
        }
        for_peers(&request, Method::GET, request.fields_for_peers(&self.service))
    }

    /// Revalidates through the tiers. The fields are those of a hit, so the firewall has yet to see them.
    #[starling_base::boxed]
    pub async fn refresh(&self, edge: &Edge, stored: Arc<Object>) -> bool {
        if self.lacks_cookies && self.service.rules.reads_cookies && self.is_bypassed(edge) {
            return false;
        }
        let mut ctx = self.context(edge, Hop::Client);
        Arc::make_mut(&mut ctx.request).notes.is_refresh = true;
        let now_ms = edge.0.clock.now_ms();
        let ttl_ms = stored.head.ttl_ms(now_ms);
        // Any hop may fall back to the response that it has.
        ctx.inspect(&mut None).await.is_ok()
            && matches!(ctx.fetch(Some(stored), FetchReason::Stale).await, Step::Deliver(object, result)
                if result.outcome != Outcome::Stale && object.head.ttl_ms(now_ms) > ttl_ms)
    }

    /// Fills from the cache of `source` alone, and waits for the body. No client joins this fetch, since it may fail.
    #[starling_base::boxed]
    pub async fn copy(&self, edge: &Edge, source: NodeId) -> Option<Arc<Object>> {
        let ctx = self.context(edge, Hop::Owner);
        let fill = ctx.fill(self.stored(edge), Part::Whole, ctx.upstream(0).only_cache_of(source));
        let FillResult::Shared(outcome, _) = fill.alone().await else { return None };
        let body = &outcome.object()?.body;
        let mut reader = body.reader(0..body.total().unwrap_or(u64::MAX));
        while reader.next().await.ok()?.is_some() {}
        outcome.object().filter(|object| edge.0.store.purged(object) == Purged::No).cloned()
    }

    /// Whether a rule keeps the request from the cache now that it lacks the visitor's cookies.
    fn is_bypassed(&self, Edge(shared): &Edge) -> bool {
        let (protection, services) = (shared.protection.load(), shared.services.load());
        let (cx, mut request) =
            (Context::new(&protection, Caller::Admitted), self.request.head.clone().into());
        services.by_name(&self.service.name).is_none_or(|service| {
            !matches!(route(service, &cx, &mut request, &mut Decision::default()).action, Action::Cache)
        })
    }

    fn context(&self, Edge(shared): &Edge, hop: Hop) -> RequestContext {
        let routed =
            Routed { service: Cow::Borrowed(&self.service), action: Action::Cache, key: self.key.clone() };
        let requester = Requester { hop, ..Requester::client(request_id(), None) };
        let mut ctx = RequestContext::new(Arc::clone(shared), routed, self.request.clone(), requester);
        ctx.decision.waf = self.waf;
        ctx
    }
}

/// The fields for the origin whose values rules compute from the visitor's request.
fn computed(service: &Service) -> impl Iterator<Item = &str> {
    let edits = service.settings.origin_edits.iter();
    edits.filter(|edit| edit.expression.is_some()).map(|edit| edit.name().as_str())
}

impl RequestContext {
    pub(super) fn is_refresh_of(&self, object: &Object) -> bool {
        self.lookups == 0
            && self.request.notes.is_refresh
            && demand::is_nearly_due(&object.head, self.shared.clock.now_ms())
    }
}
