//! How the cache handled a request, in RFC 9211 terms.

use std::sync::Arc;

use starling_proto::cache::status::HopStatus;

use crate::cause::Cause;

/// The `Cache-Status` members of upstream nodes, if any.
pub type UpstreamCacheStatus = Option<Arc<str>>;

/// A request's outcome. Logs, metrics and docs use the same labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A fresh stored response was served.
    Hit,
    /// A stale stored response was served.
    Stale,
    /// A stored response was served after successful revalidation.
    Revalidated,
    /// The response was fetched and stored.
    Miss,
    /// The response was fetched and may not be stored.
    Uncacheable,
    /// The request bypassed the cache.
    Pass,
    /// The node generated the response: an error, a rejection or a purge result.
    Answered,
}

impl Outcome {
    /// All variants, in counter order.
    pub const ALL: [Self; 7] = [
        Self::Hit,
        Self::Stale,
        Self::Revalidated,
        Self::Miss,
        Self::Uncacheable,
        Self::Pass,
        Self::Answered,
    ];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Hit => "hit",
            Self::Stale => "stale",
            Self::Revalidated => "revalidated",
            Self::Miss => "miss",
            Self::Uncacheable => "uncacheable",
            Self::Pass => "pass",
            Self::Answered => "answered",
        }
    }
}

/// How far into the pipeline a request went.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Path {
    /// It was answered without waiting.
    Fast,
    /// It waited only for the disk.
    Disk,
    /// A lookup found it in its owner's cache.
    Owner,
    /// The state machine answered it.
    General,
}

impl Path {
    /// All variants in counter order, with their labels and the outcomes that they can have.
    pub const ALL: [(Self, &str, &[Outcome]); 4] = [
        (Self::Fast, "fast", &[Outcome::Hit, Outcome::Answered]),
        (Self::Disk, "disk", &[Outcome::Hit]),
        (Self::Owner, "owner", &[Outcome::Miss]),
        (Self::General, "general", &Outcome::ALL),
    ];
}

#[derive(Clone, Debug)]
pub struct CacheResult {
    pub outcome: Outcome,
    pub path: Path,
    /// Why the request was forwarded, as an RFC 9211 token; `None` for a hit.
    pub fwd: Option<&'static str>,
    /// The upstream status code.
    pub fwd_status: Option<u16>,
    pub stored: bool,
    /// Whether the request joined another request's fetch.
    pub collapsed: bool,
    /// A finer, Starling-specific reason.
    pub detail: Option<&'static str>,
    /// Why the response was not stored, which `detail` gives only roughly.
    pub cause: Option<Cause>,
    /// The origin or node that responded.
    pub origin: Option<Arc<str>>,
    /// The `Cache-Status` members of upstream nodes.
    pub upper: UpstreamCacheStatus,
    /// A rule supplied the body, so no error page replaces it.
    pub has_own_body: bool,
}

impl CacheResult {
    pub fn new(outcome: Outcome) -> Self {
        Self {
            outcome,
            path: Path::General,
            fwd: None,
            fwd_status: None,
            stored: false,
            collapsed: false,
            detail: None,
            cause: None,
            origin: None,
            upper: None,
            has_own_body: false,
        }
    }

    /// Whether the owner or a shield answered from its cache.
    pub fn is_upstream_hit(&self) -> bool {
        self.upper.as_deref().is_some_and(|members| members.contains("; hit"))
    }

    /// The outcome of the mesh as a whole. A hit at the owner or a shield is a hit, whether this node has stored the response,
    /// has revalidated its own copy with it, or may not store it.
    pub fn outcome_in_mesh(&self) -> Outcome {
        let is_forwarded = matches!(
            self.outcome,
            Outcome::Revalidated | Outcome::Miss | Outcome::Uncacheable | Outcome::Pass
        );
        if is_forwarded && self.is_upstream_hit() { Outcome::Hit } else { self.outcome }
    }

    /// Why the source was asked. The node that asked it knows best, since the others may simply keep no copy.
    pub fn miss_reason(&self) -> &str {
        let first = self.upper.as_deref().and_then(|members| members.split(',').next());
        let parameter = |name: &str| first?.split("; ").find_map(|parameter| parameter.strip_prefix(name));
        let upstream = || parameter("detail=").or_else(|| parameter("fwd="));
        let own = self.cause.map(Cause::as_str).or(self.detail);
        own.or_else(upstream).or(self.fwd).unwrap_or("miss")
    }

    /// A node's member of `Cache-Status` up to the TTL value, which must be its last parameter.
    pub fn before_ttl(&self, node: &str) -> String {
        format!("{}; ttl=", String::from_utf8_lossy(self.hop(node, None).render().as_bytes()))
    }

    /// This node's member of `Cache-Status`.
    pub fn hop<'a>(&self, node: &'a str, ttl_s: Option<i64>) -> HopStatus<'a> {
        HopStatus {
            cache: node,
            hit: self.fwd.is_none() && matches!(self.outcome, Outcome::Hit | Outcome::Stale),
            fwd: self.fwd,
            fwd_status: self.fwd_status,
            stored: self.stored,
            collapsed: self.collapsed,
            ttl_s,
            detail: self.detail,
        }
    }
}
