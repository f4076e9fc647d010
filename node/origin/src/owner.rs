//! Whom a connection may serve, once an origin may have authenticated it.

use http::{HeaderMap, HeaderValue, header};
use starling_base::handler::login;

/// A connection has one owner for life, and serves only that owner's requests.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Owner {
    Everybody,
    /// One connection of a client.
    Client(HeaderValue),
    /// Whoever sends these credentials, such as a service that adds its own to each request.
    Credentials(Vec<HeaderValue>),
}

impl Owner {
    /// Removes the field that names the client. Without credentials, a client stays the owner only if it `has_connection`.
    pub(super) fn take(headers: &mut HeaderMap, has_connection: impl Fn(&Self) -> bool) -> Self {
        let client = headers.remove(login::FIELD).map(Self::Client);
        let credentials = headers.get_all(header::AUTHORIZATION);
        if credentials.iter().any(|value| login::may_bind(value.as_bytes())) {
            client.unwrap_or_else(|| Self::Credentials(credentials.iter().cloned().collect()))
        } else {
            client.filter(has_connection).unwrap_or(Self::Everybody)
        }
    }

    /// Makes a client's response private. Its request may have had no `Authorization` that would warn a cache.
    pub(super) fn restrict(&self, response: &mut HeaderMap) {
        if let Self::Client(_) = self {
            response.append(header::CACHE_CONTROL, HeaderValue::from_static("private"));
            for name in ["cdn-cache-control", "surrogate-control"] {
                if response.contains_key(name) {
                    response.append(name, HeaderValue::from_static("no-store"));
                }
            }
        }
    }

    /// Whether the origin says that it has authenticated a connection that others would use next.
    pub(super) fn must_close(&self, response: &HeaderMap) -> bool {
        *self == Self::Everybody
            && response
                .get("persistent-auth")
                .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true"))
    }
}
