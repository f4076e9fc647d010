//! Whom a connection may serve, once an origin may have authenticated it.

use starling_base::handler::login;
use starling_proto::FieldList;

/// A connection has one owner for life, and serves only that owner's requests.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Owner {
    Everybody,
    /// One connection of a client.
    Client(Vec<u8>),
    /// Whoever sends these credentials, such as a service that adds its own to each request.
    Credentials(Vec<Vec<u8>>),
}

impl Owner {
    /// Removes the field that names the client. Without credentials, a client stays the owner only if it `has_connection`.
    pub(super) fn take(headers: &mut FieldList, has_connection: impl Fn(&Self) -> bool) -> Self {
        let client = headers.take(login::FIELD).map(Self::Client);
        let credentials = || headers.all("authorization");
        if credentials().any(login::may_bind) {
            client.unwrap_or_else(|| Self::Credentials(credentials().map(Vec::from).collect()))
        } else {
            client.filter(has_connection).unwrap_or(Self::Everybody)
        }
    }

    /// Makes a client's response private. Its request may have had no `Authorization` that would warn a cache.
    pub(super) fn restrict(&self, response: &mut FieldList) {
        if let Self::Client(_) = self {
            response.add("cache-control", "private");
            for name in ["cdn-cache-control", "surrogate-control"] {
                if response.has(name) {
                    response.add(name, "no-store");
                }
            }
        }
    }

    /// Whether the origin says that it has authenticated a connection that others would use next.
    pub(super) fn must_close(&self, response: &FieldList) -> bool {
        *self == Self::Everybody
            && response.get("persistent-auth").is_some_and(|value| value.eq_ignore_ascii_case(b"true"))
    }
}
