//! Tells clients that HTTP/3 is spoken here, too (RFC 7838, RFC 9114 section 3.1.1).

use std::sync::Arc;

use http::{HeaderValue, header::ALT_SVC};
use starling_proto::Authority;

use super::client::Client;
use crate::edge::types::{ClientBody, ClientRequest, ClientResponse, FieldSink, Handler, PlainGet};

/// What clients that speak TLS are told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Offer {
    /// Nothing: HTTP/3 is off.
    None,
    /// The UDP port of the same number speaks it, until they are asked to go elsewhere.
    Made,
    /// It does not any more.
    Withdrawn,
}

/// A handler whose responses to one client say so.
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

    /// The port is the one that the client itself used: behind a mapping of ports it may be none of this node's.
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
        // What an origin says of itself is nothing to a client of this node.
        if let Some(value) = self.value(port) {
            response.headers.insert(ALT_SVC, value);
        }
        response
    }

    fn fast_path(&self, request: &PlainGet<'_>, fields: &mut impl FieldSink) -> Option<ClientBody> {
        let value = self.value(Authority::split(request.authority).port());
        let body = self.handler.fast_path(request, fields)?;
        if let Some(value) = value {
            fields.put(ALT_SVC.as_str().as_bytes(), value.as_bytes());
        }
        Some(body)
    }
}
