//! What a stranger would get for a URL that a page preloads.

use std::{net::SocketAddr, sync::Arc};

use futures_util::{FutureExt, future};
use http::StatusCode;
use starling_base::{
    access_log::request_id,
    handler::{Request, Scheme},
};
use starling_cache::{Ask, Cache, Departure, ForVisitor, Gate, Got, Permission, Requester, Selection, Want};
use starling_proto::{FieldList, UrlParts};
use starling_service::{
    Action, Caller, Context, RoutedRequest, forward::STRANGER, route, rules::Decision, service::Service,
    synthetic::Synthetic,
};
use tokio::sync::mpsc;

use crate::pipeline::Pipeline;

const NOT_STORED: &str = "not-stored";

pub(super) enum Asset {
    /// No service has its host, or the link names only a host.
    Foreign,
    Guarded,
    /// The rules admit this request of a stranger.
    Open(Box<Ask>),
}

impl Asset {
    /// Routes a stranger's request for `url`, from the same kind of browser as the request for the page.
    pub fn at(url: &str, pipeline: &Pipeline, page: &Request) -> Self {
        let Some(url) = UrlParts::split(url) else { return Self::Foreign };
        let services = pipeline.node.services.load_full();
        let Some(service) = services.for_authority(url.authority) else { return Self::Foreign };

        let scheme = if url.scheme == "https" { Scheme::Https } else { Scheme::Http };
        let fields: FieldList = page
            .fields
            .iter()
            .filter(|(name, _)| matches!(*name, b"accept-encoding" | b"user-agent"))
            .collect();
        let peer = SocketAddr::new(STRANGER, 0);
        let request = Request::get(scheme, url.authority.to_owned(), url.target.to_owned(), fields, peer);

        let current = pipeline.current.load_full();
        let mut request = RoutedRequest::clean(request, &current);
        let mut decision = Decision::default();
        let routed = route(service, &Context::new(&current, Caller::Trial), &mut request, &mut decision);
        let is_fetched = matches!(routed.action, Action::Cache | Action::Pass(_));
        if !is_fetched || is_guarded(&routed.service, &request, &decision) {
            return Self::Guarded;
        }
        let visitor = ForVisitor { interim: mpsc::channel(1).0, has_shortcuts: true, may_store: false };
        let requester = Requester::client(request_id(), None);
        Self::Open(Box::new(Ask::new(routed, request, requester, Want::Response(visitor))))
    }

    /// Whether the stranger gets a hit, at this node or at the owner.
    pub async fn is_stored_for_everybody(&mut self, cache: &Arc<Cache>) -> bool {
        let Self::Open(ask) = self else { return false };
        let got = cache.get(ask, &mut StoredOnly).await;
        match got {
            Got::Found(response) | Got::Stored(Selection { response, .. }) => {
                response.status == StatusCode::OK
            }
            Got::Unstored(..) | Got::Failed(_) => false,
        }
    }
}

/// Whether a request needs a password, a login or a signature, or goes to a function, which may ask for one.
pub(super) fn is_guarded(service: &Service, request: &RoutedRequest, decision: &Decision) -> bool {
    let needs_proof =
        !decision.signed.is_empty() || decision.checks.iter().any(|check| check.authenticates());
    needs_proof || service.checks_each_visitor() || request.notes.is_rendered()
}

/// A gate that lets nothing be fetched.
struct StoredOnly;

impl Gate for StoredOnly {
    fn is_closed(&self, _: Departure) -> bool {
        true
    }

    async fn admit(&mut self, _: &Ask, _: Departure) -> Result<(), Box<Synthetic>> {
        Err(Box::new(Synthetic::new(StatusCode::NOT_FOUND, NOT_STORED, "no usable response is stored")))
    }

    fn may_stop_miss(&self, _: &Ask) -> bool {
        true
    }

    fn for_gaps(&self, _: &Ask) -> Option<Permission> {
        Some(future::ready(Err(NOT_STORED)).boxed())
    }
}
