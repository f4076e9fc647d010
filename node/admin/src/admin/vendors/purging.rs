//! What the vendors' handlers share: the service that a request means, and its purge.

use axum::body::{Body, Bytes};
use http::{Request, StatusCode, request::Parts};
use starling_api::purge::PurgeBody;

use crate::admin::{Api, ApiError, Permit, PurgeReceipt, ServiceView, extract::body_of, purge::selectors};

/// Reads a whole request, because its signature covers the body.
pub(super) async fn received(request: Request<Body>) -> Result<(Parts, Bytes), ApiError> {
    let (head, body) = request.into_parts();
    let body = body_of(Request::new(body)).await?;
    Ok((head, body))
}

/// Finds a service by its id, its name, one of its `purge_ids`, or a host.
pub(super) fn service(api: &Api, permit: &Permit, id: &str) -> Result<ServiceView, ApiError> {
    let services = api.state.service_views();
    // A host must have a dot. Otherwise every typo would match the catch-all service.
    let by_host = || if id.contains('.') { services.for_host(id) } else { None };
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
pub(super) async fn purge_of(
    api: &Api,
    permit: &Permit,
    service: &ServiceView,
    body: PurgeBody,
) -> Result<PurgeReceipt, ApiError> {
    let has_hosts = !(body.urls.is_empty() && body.hosts.is_empty() && body.prefixes.is_empty());
    let body = PurgeBody { service: (!has_hosts).then(|| service.name.clone()), ..body };
    let services = api.state.service_views();
    let request = selectors::request(&body, &services, permit, api.timeouts())?;
    if request.service != service.name {
        let message =
            format!("the selectors belong to the service {:?}, not to {:?}", request.service, service.name);
        return Err(ApiError::bad_request("invalid", message));
    }
    api.purge(request).await
}
