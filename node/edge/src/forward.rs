//! The request as the origin sees it.
//!
//! The client's end-to-end fields are forwarded. Fields that an origin could attribute to a trusted proxy are replaced
//! with this node's values for client address, scheme and host. Fields that could select a resource other than the
//! keyed one are removed.

use std::net::IpAddr;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Version, header, uri::PathAndQuery};
use http_body_util::{BodyExt, Empty};
use starling_origin as origin;
use starling_proto::cache::{
    StoredHead, encoding, fields,
    key::{self, KeyRules},
};
use tokio::sync::mpsc;

use super::{
    Shared,
    request::bypass_reason,
    service::Service,
    settings::HeaderEdit,
    types::{ClientHead, Interim, RequestBody},
};

const CDN_LOOP: HeaderName = HeaderName::from_static("cdn-loop");
const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const SURROGATE_CAPABILITY: HeaderName = HeaderName::from_static("surrogate-capability");

/// Fields by which a client could pass for a trusted proxy or ask for another resource than the key names.
const UNTRUSTED: [&str; 22] = [
    "client-ip",
    "forwarded",
    "front-end-https",
    "proxy",
    "true-client-ip",
    "x-client-ip",
    "x-forwarded-ssl",
    "x-http-host-override",
    "x-url-scheme",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-port",
    "x-forwarded-prefix",
    "x-forwarded-proto",
    "x-forwarded-scheme",
    "x-forwarded-server",
    "x-forwarded-path",
    "x-host",
    "x-original-host",
    "x-original-url",
    "x-real-ip",
    "x-rewrite-url",
];

/// Fields that this node sets per client. A response that varies by one of them is not shared.
const PER_CLIENT: [&str; 3] = ["x-forwarded-for", "via", "cdn-loop"];

/// Fields that turn one method into another; harmless only where the answer is not cached.
const METHOD_OVERRIDES: [&str; 3] = ["x-http-method-override", "x-http-method", "x-method-override"];

/// Fields that make a request conditional (RFC 9110 section 13.1) or partial (section 14.2).
pub const CONDITIONS: [HeaderName; 6] = [
    header::IF_MATCH,
    header::IF_NONE_MATCH,
    header::IF_MODIFIED_SINCE,
    header::IF_UNMODIFIED_SINCE,
    header::IF_RANGE,
    header::RANGE,
];

/// A repeatable request to the origin.
#[derive(Clone)]
pub struct Forward {
    pub method: Method,
    /// The target: as the client spelled it, or in normal form where the answer may be stored.
    pub path_and_query: String,
    /// The host, in the form that the cache key saw.
    pub host: String,
    /// End-to-end fields, ready to go.
    pub headers: HeaderMap,
    /// The protocol that the client wants to upgrade to.
    pub upgrade: Option<HeaderValue>,
    pub client: IpAddr,
}

impl Forward {
    /// The client's request, as it goes to the origin of `service`.
    pub fn of(shared: &Shared, service: &Service, request: &ClientHead) -> Self {
        let mut headers = request.headers.clone();
        for name in UNTRUSTED {
            headers.remove(name);
        }
        headers.remove(header::EXPECT);
        if request.method.is_safe() {
            for name in METHOD_OVERRIDES {
                headers.remove(name);
            }
        }
        remove_look_alikes(&mut headers, service, request.method.is_safe());
        let peer = request.peer.ip().to_string();
        insert(&mut headers, X_FORWARDED_FOR, &peer);
        let host = key::normalise_host(&request.authority);
        insert(&mut headers, X_FORWARDED_HOST, &host);
        insert(&mut headers, X_FORWARDED_PROTO, request.scheme.as_str());
        mark(shared, request.version, &mut headers);
        if service.settings.policy.read_surrogate_control {
            insert(&mut headers, SURROGATE_CAPABILITY, "starling=\"Surrogate/1.0\"");
        }
        if bypass_reason(service, request).is_none() {
            match encoding::origin_accept_encoding(&headers) {
                Some(coding) => insert(&mut headers, header::ACCEPT_ENCODING, coding),
                None => drop(headers.remove(header::ACCEPT_ENCODING)),
            }
            // Forward the client's cache directives only if they are honoured here.
            if !service.settings.policy.honour_request_directives {
                headers.remove(header::CACHE_CONTROL);
                headers.remove(header::PRAGMA);
            }
        } else if request.options.trailers {
            headers.insert(header::TE, HeaderValue::from_static("trailers"));
        }
        edit(&mut headers, &service.settings.request_headers);
        Self {
            method: request.method.clone(),
            path_and_query: spelled(&request.path_and_query),
            host,
            headers,
            upgrade: request.options.upgrade.clone(),
            client: request.peer.ip(),
        }
    }

    /// Converts to an unconditional GET for exactly the keyed target, so that the response may be stored.
    pub fn storable(mut self, rules: &KeyRules) -> Self {
        self.method = Method::GET;
        self.path_and_query = key::keyed_target(&self.path_and_query, rules);
        for name in CONDITIONS {
            self.headers.remove(name);
        }
        self.headers.remove(header::CONTENT_LENGTH);
        self
    }

    /// The request, without a body.
    pub fn request(&self, interim: Option<mpsc::Sender<Interim>>) -> origin::Request {
        let body = Empty::<Bytes>::new().map_err(|never| match never {}).boxed_unsync();
        self.clone().request_with(body, Some(0), interim)
    }

    pub fn request_with(
        self,
        body: RequestBody,
        body_bytes: Option<u64>,
        interim: Option<mpsc::Sender<Interim>>,
    ) -> origin::Request {
        origin::Request {
            method: self.method,
            path_and_query: self.path_and_query,
            host: self.host,
            headers: self.headers,
            body,
            body_bytes,
            client: self.client,
            upgrade: self.upgrade,
            interim,
        }
    }
}

/// Keeps the target's spelling, which a signature may cover, except for characters that are illegal in a request line.
fn spelled(target: &str) -> String {
    let goes_out = target.parse::<PathAndQuery>().is_ok_and(|parsed| parsed.as_str() == target);
    if goes_out { target.to_owned() } else { key::encode(target).into_owned() }
}

/// Adds `Via` and `CDN-Loop` (RFC 9110 section 7.6.3, RFC 8586 section 2).
pub fn mark(shared: &Shared, version: Version, headers: &mut HeaderMap) {
    headers.append(header::VIA, shared.via.member(version));
    if let Ok(mark) = HeaderValue::from_str(&shared.loop_mark) {
        headers.append(CDN_LOOP, mark);
    }
}

/// Whether an application would read `name` as `known`. CGI, WSGI, Rack and PHP treat `-` and `_` alike.
fn reads_as(name: &HeaderName, known: &str) -> bool {
    let is_same = |(a, b): (u8, u8)| a == b || matches!((a, b), (b'_', b'-') | (b'-', b'_'));
    name.as_str().len() == known.len() && name.as_str().bytes().zip(known.bytes()).all(is_same)
}

/// Removes fields that an application could confuse with a removed, replaced or hop-by-hop field.
fn remove_look_alikes(headers: &mut HeaderMap, service: &Service, is_safe: bool) {
    const OWN: [&str; 4] = ["starling-request-id", "content-length", "cdn-loop", "surrogate-capability"];
    let names = headers.keys().filter(|name| name.as_str().contains('_')).cloned().collect::<Vec<_>>();
    for name in names {
        let edited = service.settings.request_headers.iter().map(|edit| edit.name().as_str());
        let overrides = METHOD_OVERRIDES.iter().filter(|_| is_safe);
        let mut known = UNTRUSTED.iter().chain(&OWN).chain(overrides).copied().chain(edited);
        if fields::reads_as_hop_by_hop(&name) || known.any(|known| reads_as(&name, known)) {
            headers.remove(name);
        }
    }
}

/// Whether a request asks for another method than it names.
pub fn overrides_method(headers: &HeaderMap) -> bool {
    headers.keys().any(|name| METHOD_OVERRIDES.iter().any(|known| reads_as(name, known)))
}

/// Whether this process has seen the request before (RFC 8586 section 2).
pub fn is_loop(shared: &Shared, headers: &HeaderMap) -> bool {
    headers
        .get_all(CDN_LOOP)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .any(|member| member.split(';').next().is_some_and(|id| id.trim() == shared.loop_mark))
}

/// Whether the response varies by a field that this node sets per client.
pub fn is_per_client(head: &StoredHead) -> bool {
    head.vary.iter().any(|(name, _)| PER_CLIENT.contains(&name.as_str()))
}

/// This node's member of `Via` (RFC 9110 section 7.6.3) for each HTTP version.
pub struct Vias {
    http10: HeaderValue,
    http11: HeaderValue,
    http2: HeaderValue,
    http3: HeaderValue,
}

impl Vias {
    /// Omits `name` if it is not a valid token.
    pub fn of(name: &str) -> Self {
        let member = |protocol: &str| {
            HeaderValue::from_str(&format!("{protocol} {name}"))
                .unwrap_or_else(|_| HeaderValue::from_static("1.1 starling"))
        };
        Self { http10: member("1.0"), http11: member("1.1"), http2: member("2.0"), http3: member("3.0") }
    }

    pub fn member(&self, version: Version) -> HeaderValue {
        match version {
            Version::HTTP_10 => self.http10.clone(),
            Version::HTTP_2 => self.http2.clone(),
            Version::HTTP_3 => self.http3.clone(),
            _ => self.http11.clone(),
        }
    }
}

/// Applies the configured header edits in order.
pub fn edit(headers: &mut HeaderMap, edits: &[HeaderEdit]) {
    for edit in edits {
        match edit {
            HeaderEdit::Set(name, value) => {
                headers.insert(name, value.clone());
            }
            HeaderEdit::Add(name, value) => {
                headers.append(name, value.clone());
            }
            HeaderEdit::Remove(name) => {
                headers.remove(name);
            }
        }
    }
}

/// Sets a field, unless the value is invalid.
fn insert(headers: &mut HeaderMap, name: HeaderName, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        headers.insert(name, value);
    }
}
