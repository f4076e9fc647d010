//! Sends clients from `http://` to `https://`.

use std::sync::Arc;

use http::{Method, StatusCode};
use starling_proto::{Authority, cache::path::Readings};

use crate::{
    Redirect, ServiceSettings, Shared,
    pipeline::{Answer, Filter},
    synthetic::Synthetic,
    types::{CHALLENGES, Request, Scheme},
};

struct HttpsOnly;

pub(in crate::pipeline) fn compile(settings: &Arc<ServiceSettings>) -> Option<Box<dyn Filter>> {
    settings.https_only.then(|| Box::new(HttpsOnly) as _)
}

impl Filter for HttpsOnly {
    fn request(&self, shared: &Arc<Shared>, request: &Request) -> Option<Answer> {
        let redirect = to_https(request)?;
        let host = Authority::split(&request.authority).name();
        Some(Answer::now(match (shared.awaits_certificate)(host) {
            true => Synthetic::of_awaited_certificate(host),
            false => redirect.respond(request),
        }))
    }
}

/// Redirects to the same URL over HTTPS. ACME challenges are exempt, because there may be no certificate yet.
pub fn to_https(request: &Request) -> Option<Redirect> {
    let is_challenge = || Readings::of(&request.target).all(|path| path.starts_with(CHALLENGES));
    if request.scheme == Scheme::Https || is_challenge() {
        return None;
    }
    let status = match request.method {
        Method::GET | Method::HEAD => StatusCode::MOVED_PERMANENTLY,
        // Else clients repeat it as a GET.
        _ => StatusCode::PERMANENT_REDIRECT,
    };
    Some(Redirect { to: "https://{host}{uri}".to_owned(), status, pattern: None })
}
