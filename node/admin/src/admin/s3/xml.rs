//! Response documents.

use std::{convert::Infallible, fmt::Display, time::Duration};

use axum::{
    body::Body,
    response::{IntoResponse, Response},
};
use futures_util::{StreamExt, stream};
use http::{HeaderMap, HeaderName, header};
use starling_base::access_log::timestamp;
use starling_bucket::File;
use tokio::time::timeout;

use super::error::Result;

const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";
const NAMESPACE: &str = " xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"";
const CONTENT_TYPE: [(HeaderName, &str); 1] = [(header::CONTENT_TYPE, "application/xml")];
/// Well below the 60 s after which the AWS SDKs give up on a silent connection.
const KEEP_ALIVE_EVERY: Duration = Duration::from_millis(if cfg!(test) { 1 } else { 15_000 });

/// An element with its content so far.
pub(super) struct Xml {
    name: &'static str,
    content: String,
}

impl Xml {
    pub fn new(name: &'static str) -> Self {
        Self { name, content: String::new() }
    }

    pub fn text(self, name: &'static str, value: impl Display) -> Self {
        self.child(Self { name, content: quick_xml::escape::escape(value.to_string()).into_owned() })
    }

    pub fn optional(self, name: &'static str, value: Option<impl Display>) -> Self {
        value.into_iter().fold(self, |xml, value| xml.text(name, value))
    }

    pub fn child(mut self, Self { name, content }: Self) -> Self {
        self.content.extend(["<", name, ">", &content, "</", name, ">"]);
        self
    }

    pub fn children(self, children: impl IntoIterator<Item = Self>) -> Self {
        children.into_iter().fold(self, Self::child)
    }

    pub fn version(self, etag: &str, modified_ms: u64) -> Self {
        // Listings must agree with `Last-Modified`, which has whole seconds.
        self.text("LastModified", timestamp(modified_ms / 1000 * 1000)).text("ETag", quoted(etag))
    }

    pub fn file(self, file: &File) -> Self {
        self.version(&file.etag, file.modified_ms).text("Size", file.content.bytes)
    }

    fn into_root(self) -> String {
        let Self { name, content } = self;
        // Clients recognise an error only without the namespace.
        format!("<{name}{}>{content}</{name}>", if name == "Error" { "" } else { NAMESPACE })
    }
}

impl IntoResponse for Xml {
    fn into_response(self) -> Response {
        (CONTENT_TYPE, format!("{DECLARATION}{}", self.into_root())).into_response()
    }
}

pub(super) fn quoted(etag: &str) -> String {
    format!("\"{etag}\"")
}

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
    use super::{super::S3Error, *};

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
