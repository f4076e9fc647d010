//! The purge APIs of other CDNs. A customer who migrates changes a base URL and keeps their scripts and SDKs.
//!
//! Each vendor's file translates requests into a [`PurgeBody`], and receipts and errors into the vendor's format.
//! Validation, authorisation and the commit are the same as for `/v1/purge`.
//!
//! | paths | vendor | a token comes as |
//! | --- | --- | --- |
//! | `/client/v4/` | Cloudflare | `Authorization: Bearer`, `X-Auth-Key` |
//! | `/service/`, `/purge/` | Fastly | `Fastly-Key` |
//! | `/2020-05-31/` | CloudFront | a signature, [`sigv4`] |
//! | `/ccu/v3/` | Akamai | a signature, [`edgegrid`] |

pub(super) mod akamai;
pub(super) mod cloudflare;
pub(super) mod cloudfront;
mod edgegrid;
pub(super) mod fastly;
mod invalidations;

use std::sync::Arc;

use axum::{
    Extension, Router,
    body::{Body, Bytes},
    middleware::{self, Next},
    response::Response,
};
use http::{Request, StatusCode, header, request::Parts};

use super::{
    Api, ApiError, PurgeBody, PurgeReceipt, ServiceView, auth::Permit, extract::body_of, purge, signing,
    sigv4,
};
use crate::services::id_of;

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
    router
        .layer(Extension(Arc::new(edgegrid::Nonces::default())))
        .layer(Extension(Arc::new(invalidations::Invalidations::default())))
        .layer(middleware::from_fn(translate_errors))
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

/// Reads a whole request, because its signature covers the body.
async fn received(request: Request<Body>) -> Result<(Parts, Bytes), ApiError> {
    let (head, body) = request.into_parts();
    let body = body_of(Request::new(body)).await?;
    Ok((head, body))
}

/// Finds a service by its id, its name, one of its `purge_ids`, or a host.
fn service(api: &Api, permit: &Permit, id: &str) -> Result<ServiceView, ApiError> {
    let services = Arc::clone(&api.state.services.borrow());
    // A host must have a dot. Otherwise every typo would match the catch-all service.
    let by_host = || services.for_host(id).filter(|_| id.contains('.'));
    match services.for_id(id).or_else(by_host) {
        Some(service) if permit.covers(&service.name) => Ok(service.clone()),
        // A limited token must not learn which other services exist.
        _ => {
            permit.demand_all()?;
            let message = format!(
                "there is no service {id:?}: give its name or one of its hosts, or put this id into its `purge_ids`"
            );
            Err(ApiError::new(StatusCode::NOT_FOUND, "no-service", message))
        }
    }
}

/// Purges within one service. It refuses the URLs of another service, because they would purge nothing.
async fn purge_of(
    api: &Api,
    permit: &Permit,
    service: &ServiceView,
    body: PurgeBody,
) -> Result<PurgeReceipt, ApiError> {
    let has_hosts = !(body.urls.is_empty() && body.hosts.is_empty() && body.prefixes.is_empty());
    let body = PurgeBody { service: (!has_hosts).then(|| service.name.clone()), ..body };
    let services = Arc::clone(&api.state.services.borrow());
    let request = purge::request(&body, &services, permit)?;
    if request.service != service.name {
        let message =
            format!("the selectors belong to the service {:?}, not to {:?}", request.service, service.name);
        return Err(ApiError::new(StatusCode::BAD_REQUEST, "invalid", message));
    }
    api.purge(request).await
}
