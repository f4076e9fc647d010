//! The relays behind the released trait of the edge. The node does not use it.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt, TryFutureExt, future::BoxFuture};
use starling_cache as cache;
use starling_edge::released::{Accepted, Peers, ask_through};
use starling_link::{AskError, Peer};
use starling_origin::{FetchError, Request, Response, parsed};
use starling_proto::{NodeId, members::View, wire};
use starling_service::released::Service;

use crate::relays::Relays;

impl Peers for Relays {
    fn ask(&self, to: Peer, fetch: wire::Fetch) -> BoxFuture<'static, Result<Accepted, AskError>> {
        ask_through(self, to, fetch)
    }

    fn look_up_fully(
        &self,
        to: Peer,
        lookups: wire::FullLookups,
    ) -> BoxFuture<'_, Result<wire::Reply, AskError>> {
        cache::Peers::call(self, to, wire::Call::FullLookups(lookups), None)
    }

    fn count(
        &self,
        to: Peer,
        counts: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<wire::Reply, AskError>> {
        cache::Peers::call(self, to, wire::Call::Counts(counts), Some(timeout))
    }

    fn with_relays(&self) -> Option<Arc<View>> {
        cache::Peers::with_relays(self)
    }

    fn ask_origin<'a>(
        &'a self,
        service: &'a Service,
        request: Request,
        is_cacheable: bool,
    ) -> BoxFuture<'a, Result<Response, FetchError>> {
        self.send_to_origin(service, request.into(), is_cacheable).map_ok(Into::into).boxed()
    }

    fn send_to_origin<'a>(
        &'a self,
        service: &'a Service,
        request: Box<parsed::Request>,
        is_cacheable: bool,
    ) -> BoxFuture<'a, Result<parsed::Response, FetchError>> {
        async move { cache::Peers::send_to_origin(self, &service.into(), request, is_cacheable).await }
            .boxed()
    }

    fn usual_ack(&self, peer: NodeId) -> Option<Duration> {
        cache::Peers::usual_ack(self, peer)
    }
}
