//! Advertises HTTP/3 with `Alt-Svc` (RFC 7838, RFC 9114 section 3.1.1).

use std::sync::Arc;

use http::{HeaderValue, header::ALT_SVC};
use starling_base::handler::{ClientBody, ClientRequest, ClientResponse, FieldSink, Handler, PlainGet};
use starling_proto::Authority;

use super::client::Client;

/// The state of the HTTP/3 advertisement to TLS clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Offer {
    /// HTTP/3 is off.
    None,
    /// HTTP/3 is advertised on the same port number, until the client is asked to leave.
    Made,
    /// HTTP/3 is no longer available.
    Withdrawn,
}

/// A handler that adds `Alt-Svc` to one client's responses.
#[derive(Clone)]
pub(super) struct WithAltSvc<H> {
    handler: H,
    client: Arc<Client>,
    offer: Offer,
}

impl<H> WithAltSvc<H> {
    pub(super) fn new(handler: H, client: Arc<Client>, offer: Offer) -> Self {
        Self { handler, client, offer }
    }

    fn put(&self, request: &PlainGet<'_>, fields: &mut impl FieldSink) {
        if let Some(value) = self.value(Authority::split(request.authority).port()) {
            fields.put(ALT_SVC.as_str().as_bytes(), value.as_bytes());
        }
    }

    /// Uses the port that the client connected to, which port mapping may make different from this node's.
    fn value(&self, port: Option<u16>) -> Option<HeaderValue> {
        match (self.offer, port) {
            (Offer::None, _) => None,
            (Offer::Made, _) if self.client.is_leaving() => Some(HeaderValue::from_static("clear")),
            (Offer::Withdrawn, _) => Some(HeaderValue::from_static("clear")),
            (Offer::Made, None | Some(443)) => Some(HeaderValue::from_static("h3=\":443\"; ma=86400")),
            (Offer::Made, Some(port)) => HeaderValue::try_from(format!("h3=\":{port}\"; ma=86400")).ok(),
        }
    }
}

impl<H: Handler> Handler for WithAltSvc<H> {
    async fn handle(&self, request: ClientRequest) -> ClientResponse {
        let port = Authority::split(&request.head.authority).port();
        let mut response = self.handler.handle(request).await;
        // The origin's `Alt-Svc` does not apply to this node's clients.
        if let Some(value) = self.value(port) {
            response.headers.insert(ALT_SVC, value);
        }
        response
    }

    fn fast_path(&self, request: &PlainGet<'_>, fields: &mut impl FieldSink) -> Option<ClientBody> {
        self.handler.fast_path(request, fields).inspect(|_| self.put(request, fields))
    }

    async fn tiered_path(&self, request: &PlainGet<'_>, fields: &mut impl FieldSink) -> Option<ClientBody> {
        self.handler.tiered_path(request, fields).await.inspect(|_| self.put(request, fields))
    }
}
