//! The router that is built from the table of routes: it checks tokens, and audits changes.

use axum::{
    RequestExt, Router,
    extract::{Path, Request, State},
    middleware::{self, Next},
    response::Response,
    routing::{self, MethodFilter},
};
use http::{HeaderMap, StatusCode};
use percent_encoding::percent_decode_str;
use starling_api::error::NO_SUCH_ROUTE;
use starling_base::tokens::{Author, Scope, bearer};
use starling_state::audit::{Audit, AuditEntry, AuditKind};

use super::{
    Answer, Api, ApiError, audit,
    auth::demand_same_origin,
    discovery, manual, node,
    routes::{
        self,
        row::{Access, Route},
    },
    s3, strangers, vendors,
};

pub(super) fn router(api: Api) -> Router {
    let mut router = manual::router();
    for Route { method, path, access, handler, operation, is_audited, body_limit } in routes::all() {
        let filter = MethodFilter::try_from(method).expect("routes use standard methods");
        let mut handler = routing::on(filter, move |api, request| handler(request, api));
        if let Some(limit) = body_limit {
            handler = handler.route_layer(middleware::from_fn_with_state(limit, strangers::limit_body));
        }
        let check = middleware::from_fn_with_state((api.clone(), access), authorise);
        handler = handler.route_layer(check);
        if is_audited {
            let state = (api.state.audit.clone(), access.audit_kind(), operation.id);
            handler = handler.route_layer(middleware::from_fn_with_state(state, record));
        }
        router = router.route(path, handler);
    }
    let not_found = async || ApiError::not_found(NO_SUCH_ROUTE);
    let not_allowed =
        async || ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "method-not-allowed", NO_SUCH_ROUTE);
    vendors::layers(router.fallback(not_found).method_not_allowed_fallback(not_allowed))
        .layer((
            middleware::from_fn_with_state(api.clone(), strangers::limit_head),
            middleware::from_fn_with_state(api.clone(), with_author),
            middleware::from_fn_with_state(api.clone(), s3::intercept),
        ))
        .with_state(api)
}

/// The routes that load balancers on other machines may call in cleartext when the listener has TLS.
pub(super) fn health_only(api: Api) -> Router {
    let message = "this API requires TLS from other machines: use https://";
    Router::new()
        .route("/healthz", routing::get(node::healthz))
        .route("/readyz", routing::get(node::readyz))
        .fallback(ApiError::bad_request("tls", message))
        .with_state(api)
}

/// The routes of the listener for metrics, which has this port on all nodes.
pub(super) fn metrics_only(api: Api, port: u16) -> Router {
    let targets = move |api: Api, headers: HeaderMap| discovery::targets(api, headers, port);
    let check = middleware::from_fn_with_state((api.clone(), Access::Global(&[Scope::Read])), authorise);
    Router::new()
        .route("/metrics", routing::get(node::metrics))
        .route("/targets", routing::get(targets))
        .route_layer((middleware::from_fn_with_state(api.clone(), with_author), check))
        .route("/readyz", routing::get(node::readyz))
        .fallback(ApiError::not_found("this port serves only /metrics, /readyz and /targets"))
        .with_state(api)
}

/// Runs a request once the node can judge its token, and lets its commits check that token again.
async fn with_author(api: Api, request: Request, next: Next) -> Response {
    api.authorizer.await_current_tokens(request.headers(), request.uri().query()).await;
    Author::default().scope(next.run(request)).await
}

async fn record(
    State((log, kind, action)): State<(Audit, AuditKind, &'static str)>,
    request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path();
    let named = ["/v1/services/", "/v1/buckets/", "/v1/functions/", "/v1/kv/"]
        .iter()
        .find_map(|start| path.strip_prefix(start));
    let service = named.and_then(|rest| rest.split('/').next());
    let entry = AuditEntry {
        kind,
        action: action.to_owned(),
        // Fastly's API has a whole URL in its path, whose query may be escaped.
        target: ["%3F", "%3f"]
            .iter()
            .fold(path, |path, mark| path.split(mark).next().unwrap_or(path))
            .to_owned(),
        service: service.map(|name| percent_decode_str(name).decode_utf8_lossy().into_owned()),
        ..AuditEntry::default()
    };
    audit::audited(&log, entry, next.run(request)).await
}

/// Checks the token before the handler reads the query or the body.
async fn authorise(State((api, access)): State<(Api, Access)>, mut request: Request, next: Next) -> Answer {
    let scopes = match access {
        Access::Public if !request.method().is_safe() => {
            // A foreign web page must not use up the sign-ins of the browser that shows it.
            demand_same_origin(request.headers())?;
            api.authorizer.attempts.count_sign_in_request(request.headers())?;
            api.authorizer.demand_current_tokens().await?;
            return Ok(next.run(request).await);
        }
        Access::Public | Access::Vendor(..) => return Ok(next.run(request).await),
        Access::Global(scopes) | Access::PerService(scopes) => scopes,
        Access::Editor => &Scope::OF_FILE,
    };
    let permit = api.authorizer.check_presented(request.headers(), scopes, bearer(request.headers()))?;
    if matches!(access, Access::Global(_)) {
        permit.demand_all()?;
    }
    if matches!(access, Access::Editor) {
        let captures = request.extract_parts::<Path<Vec<String>>>().await;
        let service = captures.ok().and_then(|Path(all)| all.into_iter().next()).unwrap_or_default();
        if !permit.may_edit(&service) {
            audit::skip();
            return Err(ApiError::forbidden(format!(
                "this token does not hold the scope `admin`, or `edit` for {service:?}"
            )));
        }
    }

    request.extensions_mut().insert(permit);
    Ok(next.run(request).await)
}
