//! The edge's interface to the link. Tests replace it with in-process edges.
//!
//! A peer responds or acknowledges within 1 ms, or 5 ms inside a PoP, and sends keep-alives while it has no data. A
//! late acknowledgement causes a hedge. A broken body resumes from another node by range if its strong validator
//! matches.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{
    future::{BoxFuture, FutureExt, ready},
    stream::{self, BoxStream, StreamExt},
};
use starling_link::{AskError, Link, Peer};
use starling_origin::{FetchError, Request, Response, parsed};
use starling_proto::{NodeId, members::View, wire};

use crate::Service;

/// Asks peers for objects.
pub trait Peers: Send + Sync + 'static {
    /// Resolves when the peer accepts the request. Dropping the future cancels the request.
    fn ask(&self, to: Peer, fetch: wire::Fetch) -> BoxFuture<'static, Result<Accepted, AskError>>;

    /// Sends lookups to their owner. It resolves within the time that a peer has to accept a request.
    fn look_up_fully(
        &self,
        _to: Peer,
        _lookups: wire::FullLookups,
    ) -> BoxFuture<'_, Result<wire::Reply, AskError>> {
        ready(Ok(wire::Reply::Refused(wire::Refusal::NotServed))).boxed()
    }

    /// Sends the counts of rate limits to their owner.
    fn count(
        &self,
        _to: Peer,
        _counts: Bytes,
        _timeout: Duration,
    ) -> BoxFuture<'_, Result<wire::Reply, AskError>> {
        ready(Ok(wire::Reply::Refused(wire::Refusal::NotServed))).boxed()
    }

    /// A released method that the edge does not call.
    #[doc(hidden)]
    fn look_up(&self, _to: Peer, _lookups: wire::Lookups) -> BoxFuture<'_, Result<wire::Reply, AskError>> {
        ready(Ok(wire::Reply::Refused(wire::Refusal::NotServed))).boxed()
    }

    /// The view in which shields count as alive if a relay reaches them; `None` if none needs a relay.
    fn with_relays(&self) -> Option<Arc<View>> {
        None
    }

    /// Asks the origins of a service, by whichever path works. Only a cacheable request may take two paths at once.
    fn ask_origin<'a>(
        &'a self,
        service: &'a Service,
        request: Request,
        _is_cacheable: bool,
    ) -> BoxFuture<'a, Result<Response, FetchError>> {
        service.pool.fetch(request)
    }

    /// What the edge calls. Override it too, to spare the conversion to maps and back.
    fn send_to_origin<'a>(
        &'a self,
        service: &'a Service,
        request: Box<parsed::Request>,
        is_cacheable: bool,
    ) -> BoxFuture<'a, Result<parsed::Response, FetchError>> {
        self.ask_origin(service, request.into(), is_cacheable).map(|sent| sent.map(Into::into)).boxed()
    }

    /// The peer's usual time to accept a request; `None` before the first one.
    fn usual_ack(&self, peer: NodeId) -> Option<Duration>;
}

/// An accepted request. Resolves when the response head arrives.
pub type Accepted = BoxFuture<'static, Result<PeerAnswer, AskError>>;

/// A truncated body ends with an error.
pub type PeerBody = BoxStream<'static, Result<Bytes, AskError>>;

pub struct PeerAnswer {
    pub head: wire::Answer,
    pub body: PeerBody,
}

impl Peers for Link {
    fn ask(&self, to: Peer, fetch: wire::Fetch) -> BoxFuture<'static, Result<Accepted, AskError>> {
        let link = self.clone();
        async move {
            let asked = link.ask(to, &fetch).await?;
            let answer = async move {
                let answered = asked.answer().await?;
                let body = stream::unfold(answered.body, |mut body| async move {
                    body.next().await.map(|chunk| (chunk, body))
                });
                Ok(PeerAnswer { head: answered.head, body: body.boxed() })
            };
            Ok(answer.boxed())
        }
        .boxed()
    }

    fn look_up_fully(
        &self,
        to: Peer,
        lookups: wire::FullLookups,
    ) -> BoxFuture<'_, Result<wire::Reply, AskError>> {
        self.call(to, wire::Call::FullLookups(lookups), self.accept_timeout()).boxed()
    }

    fn count(
        &self,
        to: Peer,
        counts: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<wire::Reply, AskError>> {
        self.call(to, wire::Call::Counts(counts), timeout).boxed()
    }

    fn usual_ack(&self, peer: NodeId) -> Option<Duration> {
        Self::usual_ack(self, peer)
    }
}
