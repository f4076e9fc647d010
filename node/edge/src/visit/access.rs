//! Asks the origin whether a visitor may have a shared response. [`starling_service::sharing`] has the design.

use std::sync::Arc;

use http::{Method, header};
use starling_cache::Ask;
use starling_origin::{FetchErrorKind, redirects};
use starling_service::{forward::Forward, synthetic::Synthetic};

use crate::node::Node;

/// Lifts the request's bypass if the origin admits it. Otherwise the origin gets the request itself, and refuses it in its
/// own words.
pub async fn check_access(node: &Node, ask: &mut Ask) -> Result<(), Box<Synthetic>> {
    let cache = &node.cache;
    let Ask { service, request, requester, .. } = ask;
    let mut check =
        Forward { method: Method::HEAD, ..Forward::storable(&cache.marks, service, request, false) };
    check.headers.set(redirects::KEEP, redirects::CHECK);
    let key = loop {
        let asked =
            node.ask_origin(requester, service, check.request(None), cache.store.stamp(), false).await;
        let may_get_differ = match asked {
            Ok(reply) => {
                if let Some(key) = service.checked_key(Arc::make_mut(request), reply.status, &reply.headers) {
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
            return Ok(());
        }
        check.method = Method::GET;
        check.headers.set(header::RANGE, redirects::FIRST_BYTE);
    };

    if let Some(mesh) = &cache.mesh {
        mesh.count_request(&key.key, cache.clock.now_ms());
    }
    ask.key = Arc::new(key);
    ask.bypass = None;
    Ok(())
}
