//! Response rules common to all HTTP versions.

use http::{
    HeaderMap, HeaderName,
    header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING, UPGRADE},
};
use starling_base::handler::ClientResponse;

use super::metrics::Counters;

/// Whether a field is connection-specific (RFC 9110 section 7.6.1). These are never forwarded, and HTTP/2 forbids them
/// (RFC 9113 section 8.2.2).
pub(crate) fn is_connection_field(name: &HeaderName) -> bool {
    *name == CONNECTION
        || *name == TRANSFER_ENCODING
        || *name == UPGRADE
        || name == "keep-alive"
        || name == "proxy-connection"
}

/// Removes what [`is_connection_field`] finds.
pub(crate) fn remove_connection_fields(headers: &mut HeaderMap) {
    for name in [CONNECTION, TRANSFER_ENCODING, UPGRADE] {
        headers.remove(name);
    }
    headers.remove("keep-alive");
    headers.remove("proxy-connection");
}

/// The body's own length if known, otherwise `Content-Length`.
pub(crate) fn body_bytes(response: &ClientResponse) -> Option<u64> {
    let said = || response.headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok();
    response.body.bytes().or_else(said)
}

/// Why a response was aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Abort {
    ClientGone,
    /// The client took nothing for too long.
    WriteIdle,
    /// The client read too slowly.
    WriteRate,
    /// The body ended early, or was longer than it said.
    Source,
}

impl Abort {
    pub(crate) fn count(&self, counters: &Counters) {
        match self {
            Self::ClientGone => counters.client_aborts.increment(),
            Self::WriteIdle => counters.timeout_write.increment(),
            Self::WriteRate => counters.timeout_write_rate.increment(),
            Self::Source => counters.response_resets.increment(),
        }
    }
}
