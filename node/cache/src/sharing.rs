//! The node's own causes against sharing a response that HTTP lets it store.

use http::header;
use starling_outcomes::cause::Cause;
use starling_proto::cache::{NoStoreReason, StoredHead};
use starling_service::{
    RoutedRequest,
    forward::{is_per_client, may_repeat_unkeyed},
    service::Service,
};

use crate::{reply::Reply, state::Cache};

/// `head` is what would be stored of `reply`.
pub fn check_sharing(
    cache: &Cache,
    service: &Service,
    request: &RoutedRequest,
    head: &StoredHead,
    reply: &Reply,
) -> Result<(), Cause> {
    if reply.headers.get(header::LOCATION).is_some_and(|to| may_repeat_unkeyed(request, to)) {
        return Err(Cause::UnkeyedRedirect);
    }
    if let Some(cause) = service.cause_against_sharing(request, reply.status.as_u16(), &reply.headers) {
        return Err(cause);
    }
    cache.check_storing(service, request, head.status, &reply.headers)?;
    if reply.changes_key(service, request) {
        return Err(Cause::KeyCookie);
    }
    if is_per_client(head) { Err(NoStoreReason::VaryAny.into()) } else { Ok(()) }
}
