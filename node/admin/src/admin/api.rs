//! The state of all handlers, and the purges and receipts that many of them need.

use std::{convert::Infallible, ops::Deref, sync::Arc, time::Duration};

use axum::extract::FromRequestParts;
use http::request::Parts;
use serde_json::{Map, Value};
use starling_cluster::purges::Timeouts;
use starling_proto::purge::EntryId;
use starling_state::audit::describe_purge;

use super::{
    AdminState, Answer, PurgeReceipt, PurgeRequest, Wait, audit, auth::Authorizer, describe::Describe,
    operations::after_validation,
};

/// The trait object saves build time: the compiler would otherwise prove that the whole node is `Send`, for each use of an extractor.
#[derive(Clone)]
pub(crate) struct Api(pub Arc<dyn std::borrow::Borrow<ApiParts> + Send + Sync>);

pub(crate) struct ApiParts {
    pub state: AdminState,
    pub authorizer: Authorizer,
    pub log_followers: starling_telemetry::places::FollowerPlaces,
    /// The OpenAPI document follows from the table of routes, which no handler can import.
    pub openapi: fn() -> &'static Map<String, Value>,
}

impl Deref for Api {
    type Target = ApiParts;

    fn deref(&self) -> &ApiParts {
        (*self.0).borrow()
    }
}

impl Api {
    pub fn timeouts(&self) -> Timeouts {
        self.state.purges.timeouts()
    }

    pub async fn purge(&self, mut request: PurgeRequest) -> Answer<PurgeReceipt> {
        let mut shown = request.selectors.clone();
        if let Some(edge) = &self.state.edge
            && let Some(service) = edge.current_services().by_name(&request.service)
        {
            shown = service.masked_selectors(&shown);
            service.complete_purge(&mut request.selectors);
        }
        audit::note(Some(&request.service), describe_purge(&shown, request.mode));
        let purges = Arc::clone(&self.state.purges);
        self.state.operations.commit(request.timeout, async move { Ok(purges.purge(request).await?) }).await
    }

    pub async fn receipt(&self, id: EntryId, wait: Wait, timeout: Duration) -> Answer<Option<PurgeReceipt>> {
        let purges = Arc::clone(&self.state.purges);
        let receipt = async move { purges.receipt(id, wait, timeout).await.map_err(after_validation) };
        self.state.operations.run(timeout, receipt).await
    }

    /// Waits until all nodes have applied a change, and returns whether they have and which have not. It is committed, so a
    /// missing receipt is not an error.
    pub async fn applied(&self, id: EntryId) -> (bool, Vec<String>) {
        let timeout = self.timeouts().default_for(Wait::Applied);
        let receipt = self.receipt(id, Wait::Applied, timeout).await.ok().flatten();
        receipt.map(|receipt| (receipt.complete, receipt.missing)).unwrap_or_default()
    }
}

impl FromRequestParts<Self> for Api {
    type Rejection = Infallible;

    async fn from_request_parts(_: &mut Parts, api: &Self) -> Result<Self, Infallible> {
        Ok(api.clone())
    }
}

impl Describe for Api {}
