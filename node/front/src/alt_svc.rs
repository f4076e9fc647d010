//! Advertises HTTP/3 with `Alt-Svc` (RFC 7838, RFC 9114 section 3.1.1).

use starling_proto::FieldList;

/// The state of the HTTP/3 advertisement to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Offer {
    /// HTTP/3 is off, or the client uses no TLS.
    None,
    /// HTTP/3 is advertised on the same port number, until the client is asked to leave.
    Made,
    /// HTTP/3 is no longer available.
    Withdrawn,
}

impl Offer {
    /// Replaces the origin's `Alt-Svc`, which does not apply to this node's clients. `port` is the one in the request's
    /// authority, which port mapping may make different from this node's.
    pub(super) fn advertise(self, port: Option<u16>, is_leaving: bool, fields: &mut FieldList) {
        match (self, port) {
            (Self::None, _) => {}
            (Self::Withdrawn, _) => fields.set("alt-svc", "clear"),
            (Self::Made, _) if is_leaving => fields.set("alt-svc", "clear"),
            (Self::Made, None) => fields.set("alt-svc", "h3=\":443\"; ma=86400"),
            (Self::Made, Some(port)) => fields.set("alt-svc", format!("h3=\":{port}\"; ma=86400")),
        }
    }
}
