//! The purge APIs of other CDNs. A customer who migrates changes a base URL and keeps their scripts and SDKs.
//!
//! Each vendor's file translates requests into a `PurgeBody`, and receipts and errors into the vendor's format.
//! Validation, authorisation and the commit are the same as for `/v1/purge`.
//!
//! | paths | vendor | a token comes as |
//! | --- | --- | --- |
//! | `/client/v4/` | Cloudflare | `Authorization: Bearer`, `X-Auth-Key` |
//! | `/service/`, `/purge/` | Fastly | `Fastly-Key` |
//! | `/2020-05-31/` | CloudFront | a signature, [`super::sigv4`] |
//! | `/ccu/v3/` | Akamai | a signature, [`edgegrid`] |

pub(super) mod akamai;
mod batch;
pub(super) mod cloudflare;
pub(super) mod cloudfront;
mod edgegrid;
pub(super) mod fastly;
mod invalidations;
mod purging;

use std::sync::Arc;

use axum::{
    Extension, Router,
    body::Body,
    middleware::{self, Next},
    response::Response,
};
use http::{Request, StatusCode, header};

use super::{Api, ApiError};

/// Renders an error in a vendor's format.
type Refusal = fn(&ApiError) -> Response;

/// The path prefixes of the vendors.
const REFUSALS: [(&str, Refusal); 5] = [
    ("/client/v4/", cloudflare::refusal),
    ("/service", fastly::refusal),
    ("/purge/", fastly::refusal),
    ("/2020-05-31/", cloudfront::refusal),
    ("/ccu/v3/", akamai::refusal),
];

/// Adds the state of the vendors' handlers to a router, and the translation of their errors.
pub(super) fn layers(router: Router<Api>) -> Router<Api> {
    // Each call of `layer` boxes the route, which costs every request an allocation for each layer around it.
    router.layer((
        middleware::from_fn(translate_errors),
        Extension(Arc::new(invalidations::Invalidations::default())),
        Extension(Arc::new(edgegrid::Nonces::default())),
    ))
}

/// Rewrites errors into the vendor's format, including those for unknown paths.
async fn translate_errors(request: Request<Body>, next: Next) -> Response {
    let path = request.uri().path();
    let refusal = REFUSALS.iter().find(|(start, _)| path.starts_with(start)).map(|(_, refusal)| refusal);
    let response = next.run(request).await;
    let (Some(refusal), Some(error)) = (refusal, response.extensions().get::<ApiError>()) else {
        return response;
    };
    let mut error = error.clone();
    if error.status == StatusCode::UNPROCESSABLE_ENTITY {
        // None of their clients knows it.
        error.status = StatusCode::BAD_REQUEST;
    }
    let mut told = refusal(&error);
    if let Some(after) = response.headers().get(header::RETRY_AFTER) {
        told.headers_mut().insert(header::RETRY_AFTER, after.clone());
    }
    told
}
