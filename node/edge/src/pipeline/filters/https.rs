//! Sends clients from `http://` to `https://`.

use std::sync::Arc;

use http::{Method, StatusCode};
use starling_proto::{Authority, cache::path::Readings};

use crate::{
    ServiceSettings, Shared,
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
        let status = to_https(request)?;
        let host = Authority::split(&request.authority).name();
        Some(Answer::now(match (shared.awaits_certificate)(host) {
            true => Synthetic::of_awaited_certificate(host),
            false => Synthetic::redirect(
                status,
                &format!("https://{}{}", Authority::split(&request.authority).host(), request.target),
            ),
        }))
    }
}

/// The status of a redirect to the same URL over HTTPS. ACME challenges are exempt, because there may be no certificate yet.
pub fn to_https(request: &Request) -> Option<StatusCode> {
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
