//! Why a response was not stored.

use starling_proto::cache::NoStoreReason;

/// Each cause has its own [advice](crate::advice), though several share a `detail` in `Cache-Status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// HTTP or the service's policy forbids it.
    Http(NoStoreReason),
    /// A rule with `store = false` matches.
    Rule,
    /// A rule shares responses to credentials, and this status may refuse the visitor.
    UnsharedStatus,
    /// Under `shared = "checked"`, the origin has sent another version than it named in the check.
    OtherVersion,
    /// A redirect may repeat parameters that the key omits.
    UnkeyedRedirect,
    /// The response gives a cookie of the key another value.
    KeyCookie,
    /// `Authorization` holds a signature, so the request went to the origin unchanged.
    Signature,
    /// A function is the source, and its response is not public.
    NotPublic,
    /// An original stands in for the object that should have been derived from it.
    NotDerived,
    /// The owner or the shield has passed the response on without storing it.
    Upstream,
}

impl Cause {
    /// All but [`Self::Http`].
    pub const OF_THE_NODE: [Self; 9] = [
        Self::Rule,
        Self::UnsharedStatus,
        Self::OtherVersion,
        Self::UnkeyedRedirect,
        Self::KeyCookie,
        Self::Signature,
        Self::NotPublic,
        Self::NotDerived,
        Self::Upstream,
    ];

    /// The reason of HTTP that it counts as, whose label is the `detail` of `Cache-Status`.
    pub fn reason(self) -> NoStoreReason {
        match self {
            Self::Http(reason) => reason,
            Self::KeyCookie => NoStoreReason::SetCookie,
            Self::Signature => NoStoreReason::Authorization,
            _ => NoStoreReason::Private,
        }
    }

    /// The label in `starling why`, `starling top` and the analytics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Http(reason) => reason.as_str(),
            Self::Rule => "store-false",
            Self::UnsharedStatus => "unshared-status",
            Self::OtherVersion => "other-version",
            Self::UnkeyedRedirect => "unkeyed-redirect",
            Self::KeyCookie => "key-cookie",
            Self::Signature => "signature",
            Self::NotPublic => "not-public",
            Self::NotDerived => "not-derived",
            Self::Upstream => "unstored-upstream",
        }
    }
}

impl From<NoStoreReason> for Cause {
    fn from(reason: NoStoreReason) -> Self {
        Self::Http(reason)
    }
}
