//! Asks the origin whether a visitor may have a shared response. [`starling_service::sharing`] has the design.

use std::sync::Arc;

use http::{Method, header};
use starling_origin::{FetchErrorKind, redirects};

use super::RequestContext;
use crate::{forward::Forward, overload::Admitted, synthetic::Synthetic};

impl RequestContext {
    /// Lifts the request's bypass if the origin admits it. Otherwise the origin gets the request itself, and refuses it in its
    /// own words.
    pub async fn check_access(&mut self) -> Result<Option<Admitted>, Box<Synthetic>> {
        let admitted = self.admit(&self.first_step(), &mut None).await?;
        let Self { shared, service, request, requester, .. } = self;
        let mut check =
            Forward { method: Method::HEAD, ..Forward::storable(shared, service, request, false) };
        check.headers.set(redirects::KEEP, redirects::CHECK);
        let key = loop {
            let asked =
                shared.ask_source(requester, service, check.request(None), shared.store.stamp(), false).await;
            let may_get_differ = match asked {
                Ok(reply) => {
                    if let Some(key) =
                        service.checked_key(Arc::make_mut(request), reply.status, &reply.headers)
                    {
                        break key;
                    }
                    let may_redirect =
                        service.settings.pool.follows_redirects() && !reply.headers.has(redirects::FOLLOWED);
                    matches!(reply.status.as_u16(), 400..=405 | 501) || (reply.status == 200 && may_redirect)
                }
                Err(error) if error.kind == FetchErrorKind::Reset && check.method == Method::HEAD => true,
                Err(error) => return Err(Synthetic::of_failure(&error).into()),
            };
            if !may_get_differ || check.method == Method::GET {
                return Ok(admitted);
            }
            check.method = Method::GET;
            check.headers.set(header::RANGE, redirects::FIRST_BYTE);
        };
        if let Some(mesh) = &shared.mesh {
            mesh.count_request(&key.key, shared.clock.now_ms());
        }
        (self.key, self.bypass) = (Arc::new(key), None);
        Ok(admitted)
    }
}
