//! Serves requests through the edge's fast path.

use http::{HeaderMap, Method, StatusCode, Version};
use starling_base::handler::{ClientBody, ClientResponse, FieldSink, Handler};

use super::{
    pairs,
    request::{Head, Pseudo},
};
use crate::{client::Client, plain, target};

/// Tries the edge's fast path for a plain request without a body.
pub(crate) fn find<'a, H: Handler>(
    (method, version): (&Method, Version),
    pseudo: Pseudo<'_>,
    headers: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    client: &Client,
    handler: &H,
    answer: &mut impl FieldSink,
) -> Option<ClientBody> {
    let limits = &client.shared.limits;
    let is_plain = *method == Method::GET && pseudo.scheme == Some(client.scheme.as_str().as_bytes());
    if !is_plain {
        return None;
    }
    let fields = plain::Fields::of(headers, limits.headers_max)?;
    let authority = &*target::authority(pseudo.authority?).ok()?;
    client.check_directed(authority).ok()?;
    target::check(pseudo.path).ok().filter(|()| pseudo.path.len() <= limits.request_line_bytes_max)?;
    handler.fast_path(
        &fields.request(client, version, authority, std::str::from_utf8(pseudo.path).ok()?),
        answer,
    )
}

/// Tries the edge's tiered path for a request without a body.
pub(super) async fn tiered(
    head: &Head,
    version: Version,
    client: &Client,
    handler: &impl Handler,
) -> Option<ClientResponse> {
    if head.method != Method::GET {
        return None;
    }
    let fields = plain::Fields::of(pairs(&head.headers), client.shared.limits.headers_max)?;
    let (request, mut headers) =
        (fields.request(client, version, &head.authority, &head.path_and_query), HeaderMap::new());
    let body = handler.tiered_path(&request, &mut headers).await?;
    Some(ClientResponse { status: StatusCode::OK, headers, body })
}
