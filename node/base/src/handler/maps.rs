//! Requests and responses with their fields in a `HeaderMap`, as [`Handler::handle`](super::Handler::handle) has them.

use std::{net::SocketAddr, time::Instant};

use http::{HeaderMap, Method, StatusCode, Version};
use starling_proto::FieldList;
use tokio::sync::mpsc;

use super::{ClientBody, ConnectionOptions, Interim, Request, RequestBody, Response, Scheme};

/// A request that was parsed and checked by the front.
pub struct ClientRequest {
    pub head: ClientHead,
    pub body: RequestBody,
    /// When the head was complete.
    pub arrived: Instant,
}

/// See [`Request`].
pub struct ClientHead {
    pub method: Method,
    pub scheme: Scheme,
    pub authority: String,
    pub path_and_query: String,
    pub version: Version,
    pub headers: HeaderMap,
    pub body_bytes: Option<u64>,
    pub peer: SocketAddr,
    /// Where 1xx responses of the origin go; a full channel drops them.
    pub interim: mpsc::Sender<Interim>,
    pub options: ConnectionOptions,
}

/// See [`Response`].
pub struct ClientResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: ClientBody,
}

impl ClientHead {
    pub(super) fn new(request: Request, interim: mpsc::Sender<Interim>) -> Self {
        let Request { method, scheme, authority, target, version, fields, body_bytes, peer, options, .. } =
            request;
        let (path_and_query, headers) = (target, fields.to_map());
        Self {
            method,
            scheme,
            authority,
            path_and_query,
            version,
            headers,
            body_bytes,
            peer,
            interim,
            options,
        }
    }
}

impl From<&ClientHead> for Request {
    fn from(head: &ClientHead) -> Self {
        Self {
            method: head.method.clone(),
            scheme: head.scheme,
            authority: head.authority.clone(),
            target: head.path_and_query.clone(),
            version: head.version,
            fields: FieldList::from(&head.headers),
            body_bytes: head.body_bytes,
            peer: head.peer,
            options: head.options.clone(),
            takes_file: false,
        }
    }
}

impl From<ClientResponse> for Response {
    fn from(ClientResponse { status, headers, body }: ClientResponse) -> Self {
        Self { status, fields: FieldList::from(&headers), body }
    }
}

impl From<Response> for ClientResponse {
    fn from(Response { status, fields, body }: Response) -> Self {
        Self { status, headers: fields.to_map(), body }
    }
}
