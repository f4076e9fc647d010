//! Fetches URLs through the edge as a client would, so that they are stored.

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{HeaderMap, HeaderValue, Method, Version, header};
use http_body_util::{BodyExt, Empty};
use starling_api::warm::{WARM_PEER, WarmResult};
use starling_base::handler::{ClientHead, ClientRequest, ConnectionOptions, Scheme};
use starling_edge::Edge;
use starling_inputs::urls::TargetUrl;
use starling_proto::cache::fields;
use tokio::sync::mpsc;

/// URLs of one request that are fetched at a time.
const CONCURRENCY: usize = 8;
const BROWSER_CODINGS: HeaderValue = HeaderValue::from_static("gzip, deflate, br, zstd");

/// Returns one result for each URL, in order.
pub async fn warm(edge: Edge, urls: Vec<TargetUrl>) -> Vec<WarmResult> {
    stream::iter(urls).map(|url| warm_one(&edge, url)).buffered(CONCURRENCY).collect().await
}

/// Fetches the plain response, and also the one for browsers if that is another.
async fn warm_one(edge: &Edge, url: TargetUrl) -> WarmResult {
    let (plain, headers) = fetch(edge, &url, HeaderMap::new()).await;
    let vary = fields::joined(&headers, &header::VARY).unwrap_or_default();
    let varies = fields::list(&vary).any(|name| name.eq_ignore_ascii_case(b"accept-encoding"));
    if !varies || !plain.is_success() || !plain.is_stored() {
        return plain;
    }
    let (encoded, _) =
        fetch(edge, &url, HeaderMap::from_iter([(header::ACCEPT_ENCODING, BROWSER_CODINGS)])).await;
    match (encoded.is_success(), encoded.was_cached()) {
        (false, _) => encoded,
        (true, true) => plain,
        (true, false) => WarmResult { body_bytes: plain.body_bytes + encoded.body_bytes, ..encoded },
    }
}

/// Asks the edge as a client would, and reads the answer to its end.
async fn fetch(edge: &Edge, url: &TargetUrl, headers: HeaderMap) -> (WarmResult, HeaderMap) {
    let (interim, _) = mpsc::channel(1);
    let head = ClientHead {
        method: Method::GET,
        scheme: if url.scheme == "https" { Scheme::Https } else { Scheme::Http },
        authority: url.authority.clone(),
        path_and_query: url.path_and_query.clone(),
        version: Version::HTTP_11,
        headers,
        body_bytes: Some(0),
        peer: WARM_PEER,
        interim,
        options: ConnectionOptions::default(),
    };
    let body = Empty::<Bytes>::new().map_err(|never| match never {}).boxed_unsync();
    let mut response = edge.prefill(ClientRequest { head, body, arrived: std::time::Instant::now() }).await;
    let mut body_bytes = 0;
    let mut failure = None;
    while let Some(chunk) = response.body.next().await {
        match chunk {
            Ok(chunk) => {
                response.body.sent(chunk.len());
                body_bytes += chunk.len() as u64;
            }
            Err(error) => failure = Some(error.to_string()),
        }
    }
    if failure.is_none() {
        response.body.finish();
    }
    let cache = response.headers.get("cache-status").and_then(|value| value.to_str().ok());
    let result = WarmResult {
        url: url.url.clone(),
        status: Some(response.status.as_u16()),
        cache: cache.unwrap_or_default().to_owned(),
        body_bytes,
        error: failure,
    };
    (result, response.headers)
}
