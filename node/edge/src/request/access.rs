//! Asks the origin whether a visitor may have a shared response. [`starling_service::sharing`] has the design.

use std::sync::Arc;

use http::Method;

use super::RequestContext;
use crate::{forward::Forward, overload::Admitted, synthetic::Synthetic};

impl RequestContext {
    /// Lifts the request's bypass if the origin admits it. Otherwise the origin gets the request itself, and refuses it in its
    /// own words.
    pub async fn check_access(&mut self) -> Result<Option<Admitted>, Box<Synthetic>> {
        let admitted = self.admit(&self.first_step(), &mut None).await?;
        let Self { shared, service, request, requester, .. } = self;
        let head = Forward { method: Method::HEAD, ..Forward::storable(shared, service, request, false) };
        let asked =
            shared.ask_source(requester, service, head.request(None), shared.store.stamp(), false).await;
        let reply = asked.map_err(|error| Synthetic::of_failure(&error))?;
        if let Some(key) = service.checked_key(Arc::make_mut(request), reply.status, &reply.headers) {
            if let Some(mesh) = &shared.mesh {
                mesh.count_request(&key.key, shared.clock.now_ms());
            }
            (self.key, self.bypass) = (Arc::new(key), None);
        }
        Ok(admitted)
    }
}
