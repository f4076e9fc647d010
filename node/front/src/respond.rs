//! Response rules common to all HTTP versions.

use starling_base::handler::Response;
use starling_proto::{FieldList, field_list::NameSet};

use super::metrics::Counters;

/// The connection-specific fields (RFC 9110 section 7.6.1). They are never forwarded, and HTTP/2 forbids them
/// (RFC 9113 section 8.2.2).
pub(crate) const CONNECTION_FIELDS: NameSet =
    NameSet::new(&["connection", "transfer-encoding", "upgrade", "keep-alive", "proxy-connection"]);

#[inline]
pub(crate) fn is_connection_field(name: &[u8]) -> bool {
    CONNECTION_FIELDS.contains(name)
}

/// The body's own length if known, otherwise `Content-Length`.
pub(crate) fn body_bytes(response: &Response) -> Option<u64> {
    let declared = || str::from_utf8(response.fields.get("content-length")?).ok()?.parse().ok();
    response.body.bytes().or_else(declared)
}

/// Makes the head have one `Content-Length`, of this value.
pub(crate) fn declare_length(fields: &mut FieldList, bytes: u64) {
    if !fields.all("content-length").eq([itoa::Buffer::new().format(bytes).as_bytes()]) {
        fields.set_number("content-length", bytes);
    }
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
