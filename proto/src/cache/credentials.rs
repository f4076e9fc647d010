//! Requests that may identify their visitor.
//!
//! Without a lifetime from the origin or the operator, nothing says that the response to such a request is for others. The
//! node shares it only if the origin sends the same to a request without credentials.

use std::{
    borrow::Cow,
    hash::{DefaultHasher, Hash, Hasher},
};

use http::{
    HeaderMap, HeaderName,
    header::{CONTENT_TYPE, ETAG, LAST_MODIFIED},
};

use super::{
    Policy, StoredHead,
    directives::Directives,
    head::LifetimeSource::{Heuristic, Unsaid},
    packed::Lines,
    personal,
};

/// The names of the fields that may hold credentials.
pub fn named_in(request: &HeaderMap) -> Vec<HeaderName> {
    request.keys().filter(|name| !is_harmless(name.as_str())).cloned().collect()
}

/// Whether a request field is known to hold no credential.
#[rustfmt::skip]
pub fn is_harmless(name: &str) -> bool {
    matches!(
        name,
        // HTTP
        "accept" | "accept-charset" | "accept-encoding" | "accept-language" | "alt-used" | "available-dictionary"
        | "cache-control" | "content-length" | "content-type" | "dictionary-id" | "early-data" | "from" | "host"
        | "if-match" | "if-modified-since" | "if-none-match" | "if-range" | "if-unmodified-since" | "pragma"
        | "priority" | "range" | "referer" | "te" | "user-agent"
        // Browsers and players
        | "device-memory" | "dnt" | "downlink" | "dpr" | "ect" | "icy-metadata" | "origin" | "purpose" | "rtt"
        | "save-data" | "sec-gpc" | "sec-purpose" | "service-worker" | "upgrade-insecure-requests" | "viewport-width"
        | "width" | "x-playback-session-id" | "x-requested-with"
        // Proxies and tracing
        | "cdn-loop" | "surrogate-capability" | "traceparent" | "tracestate" | "via" | "x-amzn-trace-id"
        | "x-forwarded-for" | "x-forwarded-host" | "x-forwarded-proto" | "x-request-id"
        // Starling
        | "starling-asn" | "starling-country" | "starling-debug" | "starling-esi-depth" | "starling-function-depth"
        | "starling-request-id"
        // The labels of requests from cache-tests.fyi
        | "req-num" | "test-id" | "test-name"
    ) || ["sec-ch-", "sec-fetch-", "cmcd-"].iter().any(|start| name.starts_with(start))
}

/// Whether a revalidation would give the response a heuristic lifetime.
pub fn is_guessed(head: &StoredHead, policy: &Policy) -> bool {
    let says_no_cache =
        || Directives::governing(&head.headers.to_map(), policy.read_surrogate_control).0.no_cache.is_whole();
    matches!(head.lifetime.source, Heuristic | Unsaid)
        && head.headers.has(&LAST_MODIFIED)
        && !(head.rules.no_cache && says_no_cache())
}

/// Whether a stored response is shared for a heuristic lifetime.
pub fn is_confirmed(head: &StoredHead) -> bool {
    head.lifetime.source == Heuristic && !head.rules.no_cache
}

/// What two responses with a body of `total` bytes have in common if they are the same. `None` if confirming the response
/// gains nothing, or is impossible: the date of a page does not tell for whom it was made.
pub fn fingerprint(head: &StoredHead, total: Option<u64>) -> Option<u64> {
    let is_identified = head.headers.has(&ETAG) || personal::is_page(&head.headers.to_map()) == Some(false);
    let mut hasher = DefaultHasher::new();
    (head.status, total).hash(&mut hasher);
    [ETAG, LAST_MODIFIED, CONTENT_TYPE].iter().for_each(|name| head.headers.first(name).hash(&mut hasher));
    (is_identified && head.lifetime.ms > 0).then(|| hasher.finish())
}

/// The head as the disk keeps it. Earlier releases wrote `Heuristic` whoever had asked. They never wrote `Unsaid` with a
/// lifetime but can read it, so that stands for a heuristic that took credentials into account.
pub fn to_disk(head: &StoredHead) -> Cow<'_, StoredHead> {
    let mut head = Cow::Borrowed(head);
    if head.lifetime.source == Heuristic {
        head.to_mut().lifetime.source = Unsaid;
    }
    head
}

/// The inverse of [`to_disk`]. A guess of an earlier release is not served before it is confirmed.
pub fn from_disk(mut head: StoredHead) -> StoredHead {
    match head.lifetime.source {
        Heuristic => head.rules.no_cache = true,
        Unsaid if head.lifetime.ms > 0 => head.lifetime.source = Heuristic,
        _ => {}
    }
    head
}
