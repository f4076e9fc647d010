//! What a node answers by itself, before any rule: ACME, loops, purges, the redirect to HTTPS, maintenance, a monthly limit
//! and its own URLs.

use http::{HeaderValue, Method, StatusCode, header};
use starling_proto::{Authority, cache::path::Readings};

use crate::{
    Action, Caller, Context, Service,
    request::is_purge,
    synthetic::Synthetic,
    types::{CHALLENGES, Request, Scheme},
};

pub const MAINTENANCE: &str = "maintenance";

/// What those answers need of a running node. No method may block.
pub trait Node: Sync {
    /// The key authorization for an HTTP-01 token, if an order of this mesh has it.
    fn key_authorization(&self, _token: &str) -> Option<String> {
        None
    }

    /// Whether `CDN-Loop` names this process (RFC 8586).
    fn is_loop(&self, _: &Request) -> bool {
        false
    }

    fn awaits_certificate(&self, _host: &str) -> bool {
        false
    }

    /// Answers the URLs of `rum` and `steering`.
    fn own_url(&self, _: &Service, _: &Request) -> Option<Synthetic> {
        None
    }
}

/// A command that reads a file has no node.
impl Node for () {}

#[inline(always)]
pub(crate) fn answer(service: &Service, cx: &Context<'_>, request: &Request) -> Option<Action> {
    let (settings, node) = (&service.settings, cx.node);
    let is_allowed = || {
        let client = request.peer.ip().to_canonical();
        cx.caller == Caller::Operator
            || settings.maintenance_allow.iter().any(|network| network.contains(&client))
    };
    let is_reserved = request.target.starts_with("/.");
    let answer = if is_reserved && let Some(answer) = challenge(node, request) {
        answer
    } else if request.fields.has("cdn-loop") && node.is_loop(request) {
        let text = "this request has passed this node before; an origin points back here";
        Synthetic::new(StatusCode::LOOP_DETECTED, "loop", text)
    } else if is_purge(request) {
        return Some(Action::Purge);
    } else if settings.https_only
        && let Some(status) = to_https(request)
    {
        let authority = Authority::split(&request.authority);
        match node.awaits_certificate(authority.name()) {
            true => Synthetic::of_awaited_certificate(authority.name()),
            false => Synthetic::redirect(status, &format!("https://{}{}", authority.host(), request.target)),
        }
    } else if settings.maintenance && !is_allowed() {
        Synthetic::new(StatusCode::SERVICE_UNAVAILABLE, MAINTENANCE, "the site is down for maintenance")
            .retry_after(60)
    } else if service.counted.is_refusing() && matches!(cx.caller, Caller::Client | Caller::Trial) {
        let text = "the site has reached its monthly limit";
        Synthetic::new(StatusCode::TOO_MANY_REQUESTS, "monthly-limit", text).retry_after(3_600)
    } else if is_reserved && request.target.starts_with("/.starling/") {
        node.own_url(service, request)?
    } else {
        return None;
    };
    Some(Action::Answer(Box::new(answer)))
}

/// A name may need a certificate although no service answers for it.
pub fn without_service(node: &dyn Node, request: &Request) -> Synthetic {
    challenge(node, request).unwrap_or_else(|| {
        let text = format!("no service answers for `{}`", request.authority);
        Synthetic::new(StatusCode::MISDIRECTED_REQUEST, "unknown-host", text)
    })
}

/// RFC 8555 section 8.3.
fn challenge(node: &dyn Node, request: &Request) -> Option<Synthetic> {
    let token = request
        .target
        .strip_prefix(CHALLENGES)
        .filter(|_| matches!(request.method, Method::GET | Method::HEAD))?;
    let body = Some(node.key_authorization(token)?.into());
    let mut answer = Synthetic { body, ..Synthetic::new(StatusCode::OK, "acme-challenge", "") };
    answer.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    Some(answer)
}

/// The status of a redirect to the same URL over HTTPS. ACME challenges are exempt, because there may be no certificate yet.
pub(crate) fn to_https(request: &Request) -> Option<StatusCode> {
    let is_challenge = || Readings::of(&request.target).all(|path| path.starts_with(CHALLENGES));
    if request.scheme == Scheme::Https || is_challenge() {
        return None;
    }
    Some(match request.method {
        Method::GET | Method::HEAD => StatusCode::MOVED_PERMANENTLY,
        // Else clients repeat it as a GET.
        _ => StatusCode::PERMANENT_REDIRECT,
    })
}
