//! Requests that may identify their visitor.
//!
//! Without a lifetime from the origin or the operator, nothing says that the response to such a request is for others. The
//! node shares it only if the origin sends the same to a request without credentials.

use std::{
    borrow::Cow,
    hash::{DefaultHasher, Hash, Hasher},
};

use http::{
    HeaderName,
    header::{CONTENT_TYPE, ETAG, LAST_MODIFIED},
};

use super::{
    Policy, StoredHead,
    directives::Directives,
    head::LifetimeSource::{Heuristic, Unsaid},
    packed::{AllLines, Lines},
    personal,
};

/// The names of the fields that may hold credentials.
pub fn named_in(request: &impl AllLines) -> Vec<HeaderName> {
    let doubtful = request.all_lines().filter(|(name, _)| !is_harmless(name));
    let mut names: Vec<_> = doubtful.flat_map(|(name, _)| HeaderName::from_bytes(name)).collect();
    names.sort_unstable_by(|a, b| a.as_str().cmp(b.as_str()));
    names.dedup();
    names
}

/// Whether a request field is known to hold no credential.
#[rustfmt::skip]
pub fn is_harmless(name: impl AsRef<[u8]>) -> bool {
    let name = name.as_ref();
    matches!(
        name,
        // HTTP
        b"accept" | b"accept-charset" | b"accept-encoding" | b"accept-language" | b"alt-used" | b"available-dictionary"
        | b"cache-control" | b"content-length" | b"content-type" | b"dictionary-id" | b"early-data" | b"from" | b"host"
        | b"if-match" | b"if-modified-since" | b"if-none-match" | b"if-range" | b"if-unmodified-since" | b"pragma"
        | b"priority" | b"range" | b"referer" | b"te" | b"user-agent"
        // Browsers and players
        | b"device-memory" | b"dnt" | b"downlink" | b"dpr" | b"ect" | b"icy-metadata" | b"origin" | b"purpose" | b"rtt"
        | b"save-data" | b"sec-gpc" | b"sec-purpose" | b"service-worker" | b"upgrade-insecure-requests" | b"viewport-width"
        | b"width" | b"x-playback-session-id" | b"x-requested-with"
        // Proxies and tracing
        | b"cdn-loop" | b"surrogate-capability" | b"traceparent" | b"tracestate" | b"via" | b"x-amzn-trace-id"
        | b"x-forwarded-for" | b"x-forwarded-host" | b"x-forwarded-proto" | b"x-request-id"
        // Starling
        | b"starling-asn" | b"starling-country" | b"starling-debug" | b"starling-esi-depth" | b"starling-function-depth"
        | b"starling-request-id"
        // The labels of requests from cache-tests.fyi
        | b"req-num" | b"test-id" | b"test-name"
    ) || ["sec-ch-", "sec-fetch-", "cmcd-"].iter().any(|start| name.starts_with(start.as_bytes()))
}

/// Whether a revalidation would give the response a heuristic lifetime.
pub fn is_guessed(head: &StoredHead, policy: &Policy) -> bool {
    let says_no_cache =
        || Directives::governing(&head.headers, policy.read_surrogate_control).0.no_cache.is_whole();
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
    let is_identified = head.headers.has(&ETAG) || personal::is_page(&head.headers) == Some(false);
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
