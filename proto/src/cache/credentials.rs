//! For whom a response is (guarantee P16).
//!
//! Origins decide by cookies, addresses, queries and `Referer`, and state lifetimes all the same. So a lifetime says how long a
//! response may be used, and a *stranger's request*, which has nothing of any visitor, shows whether it is for everybody.
//!
//! | the lifetime comes from | the response is shared |
//! | --- | --- |
//! | the origin, in answer to a request without credentials | at once |
//! | the origin, in answer to credentials that are not in the key or `Vary` | once a stranger's request has got the same |
//! | a guess | once a stranger's request has got the same, also without the query |
//! | the operator | at once |
//!
//! Until then the copy is *unconfirmed*: it is stored as if it had `no-cache`, so each visitor's own request revalidates it.
//! Under [`SharingRule::Stated`], only a guess in answer to credentials needs a confirmation.

use std::borrow::Cow;

use http::{HeaderName, header::COOKIE};

use super::{
    Policy, StoredHead,
    directives::Directives,
    head::LifetimeSource::{self, Heuristic, Unsaid},
    packed::AllLines,
    personal,
    policy::SharingRule,
    storing,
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
        // Functions see the visitor's country in this field too, as on Cloudflare, and pass it on with the request.
        | b"cf-ipcountry"
        // The labels of requests from cache-tests.fyi
        | b"req-num" | b"test-id" | b"test-name"
    ) || ["sec-ch-", "sec-fetch-", "cmcd-"].iter().any(|start| name.starts_with(start.as_bytes()))
}

/// Whether only a stranger's request can show that the response to a request with these `credentials` is for everybody.
pub fn needs_confirmation(head: &StoredHead, credentials: &[HeaderName], policy: &Policy) -> bool {
    // A variant reaches only requests with the same value.
    let is_unkeyed = |name: &HeaderName| !head.varies_by(name.as_str());
    match (head.lifetime.source, policy.shared) {
        (Heuristic, SharingRule::Confirmed) => true,
        (Heuristic, SharingRule::Stated) => {
            // A page changes within a session.
            let is_page = personal::is_page_for(&head.headers, true) != Some(false);
            credentials.iter().any(|name| is_unkeyed(name) || (name == COOKIE && is_page))
        }
        (source, SharingRule::Confirmed) => {
            let is_doubted =
                source.is_of_origin() || (source == LifetimeSource::Default && policy.confirms_default_ttl);
            is_doubted && credentials.iter().any(is_unkeyed)
        }
        (_, SharingRule::Stated) => false,
    }
}

/// Whether each request revalidates the copy because it may be for one visitor, although the origin did not say `no-cache`.
pub fn is_unconfirmed(head: &StoredHead, policy: &Policy) -> bool {
    head.rules.no_cache
        && !Directives::governing(&head.headers, policy.read_surrogate_control).0.no_cache.is_whole()
}

/// Whether a confirmation would turn the copy into hits.
pub fn awaits_confirmation(head: &StoredHead, policy: &Policy) -> bool {
    is_unconfirmed(head, policy) && has_lifetime(head)
}

/// Whether the response may be served for some time without a revalidation, once it is shared.
pub fn has_lifetime(head: &StoredHead) -> bool {
    head.lifetime.ms > 0 || storing::grants_stale(&head.rules)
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
