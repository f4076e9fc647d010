//! A row of the table of routes, and the router that is built from the table.

use std::sync::Arc;

use axum::{
    RequestExt, Router,
    extract::{Path, Request, State},
    handler::Handler,
    middleware::{self, Next},
    response::Response,
    routing::{self, MethodFilter},
};
use futures_util::future::BoxFuture;
use http::{Method, StatusCode};
use percent_encoding::percent_decode_str;
use starling_base::tokens::Scope;

use super::{
    Answer, Api, ApiError, audit,
    auth::IS_ADMIN,
    node,
    openapi::{Operation, SchemaFn, Signature},
    routes, s3, vendors,
};
use crate::audit::{Audit, AuditEntry, AuditKind};

pub(super) struct Route {
    pub method: Method,
    pub path: &'static str,
    pub access: Access,
    pub operation: Operation,
    is_audited: bool,
    handler: BoxedHandler,
}

/// All handlers have this one type, so axum's routing is compiled once and not for each of them.
type BoxedHandler = Arc<dyn Fn(Request, Api) -> BoxFuture<'static, Response> + Send + Sync>;

/// The callers of a route. A token needs any one of the scopes.
#[derive(Clone, Copy)]
pub(super) enum Access {
    Public,
    /// The token must not be limited to some services.
    Global(&'static [Scope]),
    /// The token may be limited to some services. The handler gets its `Permit` and applies the limit.
    PerService(&'static [Scope]),
    /// An administrator, or an editor of the service in the path's first capture.
    Editor,
    /// The handler checks the token itself, because the vendor's clients send it in their own way.
    Vendor(&'static VendorApi, &'static [Scope]),
}

pub(super) struct VendorApi {
    /// The names of its security schemes in the OpenAPI document.
    pub schemes: &'static [&'static str],
    /// The description of its error responses.
    pub errors: &'static str,
}

/// Begins a row. The handler's signature gives the query parameters and the JSON bodies.
pub(super) fn route<H, T, Arguments>(method: Method, path: &'static str, access: Access, handler: H) -> Route
where
    H: Handler<T, Api, Future = BoxFuture<'static, Response>> + Signature<Arguments>,
    T: 'static,
{
    let is_audited = !method.is_safe() && !access.scopes().contains(&Scope::Read);
    Route {
        method,
        path,
        access,
        operation: H::operation(),
        is_audited,
        handler: Arc::new(move |request, api| handler.clone().call(request, api)),
    }
}

impl Access {
    fn scopes(self) -> &'static [Scope] {
        match self {
            Self::Public | Self::Editor => &[],
            Self::Global(scopes) | Self::PerService(scopes) | Self::Vendor(_, scopes) => scopes,
        }
    }

    fn audit_kind(self) -> AuditKind {
        match self.scopes() {
            [Scope::Purge, ..] => AuditKind::Purge,
            [Scope::Upload, ..] => AuditKind::Upload,
            _ => AuditKind::Change,
        }
    }
}

impl Route {
    /// Keeps a route out of the audit log, because it changes nothing that clients see. So is every route with a safe method
    /// or the scope `read`.
    pub fn unaudited(self) -> Self {
        Self { is_audited: false, ..self }
    }

    pub fn audited(self) -> Self {
        Self { is_audited: true, ..self }
    }

    pub fn named(mut self, id: &'static str, summary: &'static str) -> Self {
        (self.operation.id, self.operation.summary) = (id, summary);
        self
    }

    /// Appends to the description.
    pub fn note(mut self, text: &'static str) -> Self {
        self.operation.notes.push(text);
        self
    }

    /// Describes the parameter of this name in the path.
    pub fn parameter(mut self, name: &'static str, text: &'static str) -> Self {
        self.operation.path_parameters.insert(name, text);
        self
    }

    /// Describes an optional request header.
    pub fn header(mut self, name: &'static str, text: &'static str) -> Self {
        self.operation.headers.push((name, text));
        self
    }

    /// Describes a request body that the handler reads itself.
    pub fn accepts(mut self, media_type: &'static str, schema: SchemaFn) -> Self {
        self.operation.request.push((media_type, schema));
        self
    }

    /// Describes a response body that the handler writes itself.
    pub fn produces(mut self, media_type: &'static str, schema: SchemaFn) -> Self {
        self.operation.response.push((media_type, schema));
        self
    }

    /// Adds documentation that several routes share.
    pub fn with(self, shared: fn(Self) -> Self) -> Self {
        shared(self)
    }

    pub fn status(self, code: u16, meaning: &'static str) -> Self {
        self.statuses(&[(code, meaning)])
    }

    pub fn statuses(mut self, statuses: &[(u16, &'static str)]) -> Self {
        self.operation.statuses.extend(statuses.iter().copied());
        self
    }
}

pub(super) fn router(api: Api) -> Router {
    let mut router = Router::new();
    for Route { method, path, access, handler, operation, is_audited } in routes::all() {
        let filter = MethodFilter::try_from(method).expect("routes use standard methods");
        let handler = routing::on(filter, move |State(api), request| handler(request, api));
        let check = middleware::from_fn_with_state((api.clone(), access), authorise);
        let mut handler = handler.route_layer(check);
        if is_audited {
            let state = (api.state.audit.clone(), access.audit_kind(), operation.id);
            handler = handler.route_layer(middleware::from_fn_with_state(state, record));
        }
        router = router.route(path, handler);
    }
    let not_found = async || ApiError::not_found("see /v1/openapi.json");
    let not_allowed =
        async || ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "method-not-allowed", "see /v1/openapi.json");
    vendors::layers(router.fallback(not_found).method_not_allowed_fallback(not_allowed))
        .layer(middleware::from_fn_with_state(api.clone(), s3::intercept))
        .with_state(api)
}

/// The routes that load balancers on other machines may call in cleartext when the listener has TLS.
pub(super) fn health_only(api: Api) -> Router {
    let message = "this API requires TLS from other machines: use https://";
    Router::new()
        .route("/healthz", routing::get(node::healthz))
        .route("/readyz", routing::get(node::readyz))
        .fallback(ApiError::new(StatusCode::BAD_REQUEST, "tls", message))
        .with_state(api)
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
    let permit = match access {
        Access::Public | Access::Vendor(..) => return Ok(next.run(request).await),
        Access::Global(scopes) | Access::PerService(scopes) => {
            api.authorizer.check_any(request.headers(), scopes)?
        }
        Access::Editor => api.authorizer.check_any(request.headers(), &Scope::ALL)?,
    };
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
    let is_admin = permit.is_admin();
    request.extensions_mut().insert(permit);
    Ok(IS_ADMIN.scope(is_admin, next.run(request)).await)
}
