//! Fetches that no client waits for: the refresh of a popular object, and its copy from another node. `prefetch` decides on them.

use std::sync::Arc;

use http::Method;
use starling_base::access_log::request_id;
use starling_firewall::Mode;
use starling_outcomes::demand::{self, Demand};
use starling_proto::{
    NodeId,
    cache::{key::PrimaryKey, reuse::FetchReason},
    purge::Purged,
    ring::Hop,
    wire::{HttpRequest, SERVICE_FIELD},
};
use starling_store::Object;

use super::{RequestContext, Step};
use crate::{
    Edge, Service,
    collapse::Part,
    fill::FillResult,
    forward::CONDITIONS,
    peer,
    pipeline::{Exchange, select},
    types::Request,
    upstream::{Requester, for_peers},
};

/// Asks each hop to revalidate a response that is about to expire. No origin gets it.
pub const REFRESH: &str = "starling-refresh";
const FIELDS_BYTES_MAX: usize = 8 << 10;

/// A request for a whole object, on behalf of all clients.
pub struct Wanted {
    pub service: Arc<Service>,
    pub key: PrimaryKey,
    request: Request,
    waf: Mode,
}

impl Edge {
    pub fn demand(&self) -> &Demand<Wanted> {
        &self.0.demand
    }

    /// The request behind another node's [`Wanted::for_peers`].
    pub fn wanted(&self, request: HttpRequest) -> Option<Wanted> {
        let (mut request, services) = (peer::request_of(request)?, self.services());
        let (service, None) = select::for_peer(&self.0, &services, &mut request)? else { return None };
        Wanted::of(&service, &request, &select::key(&service, &request, &request.target), Mode::Off)
    }
}

impl Wanted {
    pub(crate) fn of(service: &Arc<Service>, request: &Request, key: &PrimaryKey, waf: Mode) -> Option<Self> {
        let is_plain = request.method == Method::GET && !request.fields.has("authorization");
        (is_plain && service.settings.prefetch && request.fields.size() <= FIELDS_BYTES_MAX).then(|| {
            let mut request = request.clone();
            CONDITIONS
                .into_iter()
                .chain(["cache-control", "pragma"])
                .for_each(|name| request.fields.remove(name));
            Self { service: Arc::clone(service), key: key.clone(), request, waf }
        })
    }

    /// The variant for this request, if it is in memory, whole, fresh and not purged.
    pub fn stored(&self, Edge(shared): &Edge) -> Option<Arc<Object>> {
        let variants = shared.store.peek(&self.key.key)?;
        let object = Exchange::new(shared, &self.service, &self.request, &self.key).choose(&variants)?;
        let is_fresh = object.head.is_fresh(shared.clock.now_ms()) && !object.head.rules.no_cache;
        (is_fresh && object.body.is_whole() && shared.store.purged(object) == Purged::No)
            .then(|| Arc::clone(object))
    }

    pub fn for_peers(&self) -> HttpRequest {
        let mut fields = self.request.fields.clone();
        fields.set(SERVICE_FIELD, &self.service.name_for_peers);
        for_peers(&self.request, Method::GET, fields.to_map())
    }

    /// Revalidates through the tiers. The fields are those of a hit, so the firewall has yet to see them.
    pub async fn refresh(&self, edge: &Edge, stored: Arc<Object>) -> bool {
        let mut ctx = self.context(edge, Hop::Client);
        Arc::make_mut(&mut ctx.request).fields.set(REFRESH, "1");
        ctx.inspect(&mut None).await.is_ok()
            && matches!(ctx.fetch(Some(stored), FetchReason::Stale).await, Step::Deliver(..))
    }

    /// Fills from the cache of `source` alone, and waits for the body. No client joins this fetch, since it may fail.
    pub async fn copy(&self, edge: &Edge, source: NodeId) -> Option<Arc<Object>> {
        let ctx = self.context(edge, Hop::Owner);
        let fill = ctx.fill(self.stored(edge), Part::Whole, ctx.upstream(0).only_cache_of(source));
        let FillResult::Shared(outcome, _) = fill.alone().await else { return None };
        let body = &outcome.object()?.body;
        let mut reader = body.reader(0..body.total().unwrap_or(u64::MAX));
        while reader.next().await.ok()?.is_some() {}
        outcome.object().filter(|object| edge.0.store.purged(object) == Purged::No).cloned()
    }

    fn context(&self, Edge(shared): &Edge, hop: Hop) -> RequestContext {
        let (routed, requester) = ((Arc::clone(&self.service), None), Requester::client(request_id(), None));
        let (request, key) = (self.request.clone(), self.key.clone());
        let mut ctx =
            RequestContext::new(Arc::clone(shared), routed, request, key, Requester { hop, ..requester });
        ctx.decision.waf = self.waf;
        ctx
    }
}

impl RequestContext {
    pub(super) fn is_refresh_of(&self, object: &Object) -> bool {
        self.lookups == 0
            && self.request.fields.has(REFRESH)
            && demand::is_nearly_due(&object.head, self.shared.clock.now_ms())
    }
}
