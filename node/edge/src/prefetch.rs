//! Fetches that no client waits for: the refresh of a popular object, and its copy from another node. The crate `prefetch` decides on them.

use std::{borrow::Cow, sync::Arc};

use http::Method;
use starling_base::access_log::request_id;
use starling_cache::{Ask, Exchange, Requester, Want, request_for_peers};
use starling_outcomes::demand::Demand;
use starling_proto::{
    NodeId,
    purge::Purged,
    ring::Hop,
    wire::{Facts, HttpRequest, ObjectFacts},
};
use starling_service::{Action, Caller, Context, Routed, route, route::route_for_peer, rules::Decision};
use starling_store::Object;

use crate::{
    edge::Edge,
    peer::fetch::read_request,
    rules::firewall,
    wanted::{Wanted, computed},
};

#[doc(hidden)]
impl Edge {
    pub fn popular(&self) -> &Demand<Wanted> {
        &self.0.demand
    }

    /// The request behind another node's [`Wanted::for_peers`].
    pub fn wanted_by_peer(&self, request: HttpRequest, facts: Option<Facts>) -> Option<Wanted> {
        let (request, facts) = read_request(request, facts)?;
        let services = self.current_services();
        let (request, routed) = route_for_peer(&services, &self.0.current.load(), request, facts.routing)?;
        if !matches!(routed.action, Action::Cache) {
            return None;
        }
        Wanted::of(&routed.service, &request, &routed.key, &Decision::default())
    }
}

impl Wanted {
    /// The variant for this request, if it is in memory, whole, fresh and not purged.
    pub fn stored(&self, edge: &Edge) -> Option<Arc<Object>> {
        let cache = &edge.0.node.cache;
        let variants = cache.store.peek(&self.key.key)?;
        let exchange = Exchange { cache, service: &self.service, request: &self.request, key: &self.key };
        let object = exchange.choose(&variants)?;
        let is_fresh = object.head.is_fresh(cache.clock.now_ms()) && !object.head.rules.no_cache;
        let is_visitors = !(self.lacks_cookies && object.head.varies_by("cookie"));
        (is_fresh && is_visitors && object.body.is_whole() && cache.store.purged(object) == Purged::No)
            .then(|| Arc::clone(object))
    }

    /// The request for an offer of `object`. It lacks the visitor's address, and computed values that select no variant.
    pub fn for_peers(&self, object: &Object) -> (HttpRequest, ObjectFacts) {
        let mut routing = self.request.routing(&self.service);
        if !computed(&self.service).any(|name| object.head.varies_by(name)) {
            routing.values.clear();
        }
        let request = request_for_peers(&self.request, Method::GET, self.request.fields.clone());
        (request, ObjectFacts { routing, ..ObjectFacts::default() })
    }

    /// Revalidates through the tiers, and returns whether the object now lasts longer.
    #[starling_base::boxed]
    pub async fn refresh(&self, edge: &Edge, stored: Arc<Object>) -> bool {
        if self.lacks_cookies && self.service.rules.reads_cookies && self.is_bypassed(edge) {
            return false;
        }
        let node = &edge.0.node;
        let ask = self.ask(Hop::Client);
        // The fields are those of a hit, so the firewall has yet to see them.
        if let Some(outgoing) = firewall::outgoing(&ask, self.waf)
            && node.firewall.inspect(outgoing, None, &mut None).await.is_err()
        {
            return false;
        }
        node.cache.refresh(ask, stored).await
    }

    /// Fills from the cache of `source` alone, and waits for the body.
    #[starling_base::boxed]
    pub async fn copy(&self, edge: &Edge, source: NodeId) -> Option<Arc<Object>> {
        edge.0.node.cache.copy(self.ask(Hop::Owner), self.stored(edge), source).await
    }

    /// Whether a rule keeps the request from the cache now that it lacks the visitor's cookies.
    fn is_bypassed(&self, edge: &Edge) -> bool {
        let current = edge.0.current.load();
        let cx = Context::new(&current, Caller::Admitted);
        let mut request = self.request.head.clone().into();
        edge.current_services().by_name(&self.service.name).is_none_or(|service| {
            !matches!(route(service, &cx, &mut request, &mut Decision::default()).action, Action::Cache)
        })
    }

    fn ask(&self, hop: Hop) -> Ask {
        let routed =
            Routed { service: Cow::Borrowed(&self.service), action: Action::Cache, key: self.key.clone() };
        let requester = Requester { hop, ..Requester::client(request_id(), None) };
        Ask::new(routed, self.request.clone(), requester, Want::Nothing)
    }
}
