//! Requests that a rule's `cache_methods` declares to be reads. Caches see a GET with the method and the body in its key, and the
//! source gets the request back.

use std::sync::Arc;

use bytes::Bytes;
use http::Method;
use starling_origin::{forwarding::overrides_method, parsed::Request};
use starling_proto::wire::KeyedBody;

use crate::{RoutedRequest, Service, forward::CONDITIONS, types::login};

/// A request with a longer body bypasses the cache.
const BODY_BYTES_MAX: u64 = 64 << 10;

/// These fields say what a body means, or what a preflight asks. Origins seldom name them in `Vary`.
pub(crate) const KEYED: [&str; 6] = [
    "content-type",
    "content-encoding",
    "origin",
    "access-control-request-method",
    "access-control-request-headers",
    "access-control-request-private-network",
];

/// Whether only its method keeps the request from the cache, and a rule lets that pass.
#[inline]
pub fn applies(service: &Service, request: &RoutedRequest) -> bool {
    service.cached_methods.contains(&request.method)
        && request.body_bytes.is_some_and(|bytes| bytes <= BODY_BYTES_MAX)
        && request.options.upgrade.is_none()
        && !overrides_method(&request.fields)
        && !CONDITIONS.iter().chain([&login::FIELD]).any(|name| request.fields.has(*name))
}

/// The GET that stands for a request with this body.
pub fn as_get(request: &RoutedRequest, body: Bytes) -> RoutedRequest {
    let RoutedRequest { mut head, mut notes } = request.clone();
    let method = std::mem::replace(&mut head.method, Method::GET).to_string();
    head.body_bytes = Some(0);
    head.fields.remove("content-length");
    notes.named_parts.push(format!("{method}={}", blake3::hash(&body)).into());
    for name in KEYED {
        notes.named_parts.extend(head.fields.all(name).map(|value| [name.as_bytes(), b"=", value].concat()));
    }
    notes.keyed_body = Some(Arc::new(KeyedBody { method, body }));
    RoutedRequest { head, notes }
}

/// Turns a cache's GET into the client's request. Conditions go, since they would mean something else with its method.
pub fn restore(keyed: &KeyedBody, request: &mut Request) {
    if request.method == Method::GET
        && let Ok(method) = keyed.method.parse()
    {
        request.method = method;
        request.set_body(keyed.body.clone());
        CONDITIONS.into_iter().for_each(|name| request.headers.remove(name));
    }
}
