//! Turns the response with a template into the page.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::{Method, StatusCode};
use starling_base::handler::{BodyError, ClientBody};
use starling_cache::{Background, Delivery, Exchange, TEMPLATE, coding::Stream};
use starling_markup::esi::Lifetime;
use starling_outcomes::cache_result::Path;
use starling_service::{rules::Decision, synthetic::Synthetic};
use tokio::sync::mpsc;

use super::fragments::{Page, Rendering};
use crate::subrequest::parent::{Parent, is_from_cache};

/// A page that takes longer is sent as it becomes ready.
const HEAD_TIMEOUT: Duration = Duration::from_millis(100);
/// A longer page is not copied into one piece.
const JOINED_BYTES_MAX: usize = 1 << 20;

/// Turns the response with a template into the page. It does not wait if all fragments are hits in memory.
pub(crate) async fn assemble(
    exchange: Exchange<'_>,
    decision: &mut Decision,
    parent: Arc<Parent>,
    mut response: Delivery,
) -> Delivery {
    let template_bytes = if is_from_cache(&response.result) { response.body.bytes() } else { None };
    let head = response.fields.clone();
    let body = std::mem::replace(&mut response.body, ClientBody::empty());
    for name in [TEMPLATE, "etag", "last-modified", "content-length", "content-encoding", "accept-ranges"] {
        response.fields.remove(name);
    }
    if exchange.request.method == Method::HEAD {
        Lifetime::unknown().limit(&mut response.fields);
        return response;
    }
    let page = Page::new(&exchange.request.target, Arc::clone(&parent), template_bytes.unwrap_or(0));
    let mut rendering = match page.begin(&head, body, response.ttl_s.is_some()).await {
        Ok(rendering) => rendering,
        Err(error) => {
            return Synthetic::new(StatusCode::BAD_GATEWAY, error.as_str(), error.to_string()).into();
        }
    };
    let mut pieces = Vec::new();
    let render = async {
        while let Some(part) = rendering.next().await {
            pieces.extend(part.into_iter().flatten().filter(|piece| !piece.is_empty()));
            if parent.gathered.lock().refusal.is_some() {
                break;
            }
        }
    };
    // After the head, a challenge for a fragment could only leave a hole. The page's own deadline bounds the wait.
    let is_whole = if parent.visitor.can_be_challenged {
        render.await;
        true
    } else {
        tokio::time::timeout(HEAD_TIMEOUT, render).await.is_ok()
    };
    parent.report_to(decision);
    if let Some(refusal) = parent.gathered.lock().refusal.take() {
        return *refusal;
    }
    let (lifetime, failure, has_waited) = page.outcome();
    if has_waited && response.result.path == Path::Fast {
        response.result.path = Path::General;
    }
    let lifetime = if is_whole { lifetime } else { Lifetime::unknown() };
    // No edit of a rule may give such a page a lifetime for others.
    decision.dependence.is_private |= lifetime.is_personal || lifetime.is_private;
    decision.dependence.is_transient |= lifetime.is_no_store;
    lifetime.limit(&mut response.fields);
    response.result.detail = failure.or(response.result.detail);

    let bytes = is_whole.then(|| pieces.iter().map(Bytes::len).sum::<usize>());
    let length = bytes.map(|bytes| bytes as u64);
    response.body = if bytes.is_some_and(|bytes| bytes <= JOINED_BYTES_MAX) {
        let coding = exchange.choose_coding(response.status, &mut response.fields, length);
        let is_shared = response.ttl_s.is_some() && !lifetime.is_personal;
        ClientBody::full(
            parent.node().esi.encoded(is_shared.then_some(exchange.key.key), &pieces, coding).await,
        )
    } else {
        let page =
            stream::iter(pieces).map(Ok).chain(in_background(&exchange.cache.background, rendering)).boxed();
        exchange.encode(response.status, &mut response.fields, ClientBody::stream(page, length))
    };
    if let Some(bytes) = response.body.bytes() {
        response.fields.set_number("content-length", bytes);
    }
    response
}

/// The rest of a page. A task fetches it, so that the fragments of a slow client do not time out.
fn in_background(background: &Background, mut rendering: Rendering) -> Stream {
    let parts = rendering.len();
    let (sender, mut receiver) = mpsc::channel(parts + 1);
    background.spawn(async move {
        let forward = async {
            while let Some(part) = rendering.next().await {
                // The channel has room for all parts, so this fails only if the client has left.
                let _ = sender.try_send(part.unwrap_or_default());
            }
        };
        tokio::select! {
            () = forward => {}
            () = sender.closed() => {}
        }
    });
    let stopped = || BodyError("the node stopped before the page was assembled".into());
    let parts = stream::poll_fn(move |cx| receiver.poll_recv(cx).map(|part| Some(part.ok_or_else(stopped))))
        .take(parts);
    parts
        .map_ok(|part| stream::iter(part.into_iter().filter(|piece| !piece.is_empty()).map(Ok)))
        .try_flatten()
        .boxed()
}
