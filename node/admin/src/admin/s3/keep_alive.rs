//! Keeps the connection of a slow operation alive.

use std::{convert::Infallible, time::Duration};

use axum::{
    body::Body,
    response::{IntoResponse, Response},
};
use futures_util::{StreamExt, stream};
use http::HeaderMap;
use tokio::time::timeout;

use super::{
    error::Result,
    xml::{CONTENT_TYPE, DECLARATION, Xml},
};

/// Well below the 60 s after which the AWS SDKs give up on a silent connection.
const KEEP_ALIVE_EVERY: Duration = Duration::from_millis(if cfg!(test) { 1 } else { 15_000 });

/// Answers work that may take long as S3 does: with status 200, spaces while it lasts, and then its result or its error.
pub(super) async fn keep_alive(
    work: impl Future<Output = Result<(HeaderMap, Xml)>> + Send + 'static,
) -> Response {
    let mut work = Box::pin(work);
    if let Ok(result) = timeout(KEEP_ALIVE_EVERY, &mut work).await {
        return result.into_response();
    }
    let rest = stream::unfold(Some(work), |work| async {
        let mut work = work?;
        Some(match timeout(KEEP_ALIVE_EVERY, &mut work).await {
            Ok(Ok((_, xml))) => (xml.into_root(), None),
            Ok(Err(error)) => (error.to_xml().into_root(), None),
            Err(_) => (" ".to_owned(), Some(work)),
        })
    });
    let body = stream::iter([DECLARATION.to_owned()]).chain(rest).map(Ok::<_, Infallible>);
    (CONTENT_TYPE, Body::from_stream(body)).into_response()
}

#[cfg(test)]
mod tests {
    use super::{super::error::S3Error, *};

    #[tokio::test]
    async fn long_work_sends_spaces_and_then_its_error() {
        let (finish, finished) = tokio::sync::oneshot::channel();
        let response = keep_alive(async { Err(finished.await.unwrap()) }).await;
        let mut body = response.into_body().into_data_stream().map(|piece| piece.unwrap());
        assert_eq!(body.by_ref().take(2).collect::<Vec<_>>().await, [DECLARATION, " "]);
        finish.send(S3Error::invalid("a < b")).unwrap();
        let error = "<Error><Code>InvalidArgument</Code><Message>a &lt; b</Message></Error>";
        assert_eq!(body.collect::<Vec<_>>().await, [error]);
    }
}
