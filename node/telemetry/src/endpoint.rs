//! An HTTP receiver of logs, spans or alerts, and the pauses between attempts.

use std::{fmt, path::Path, time::Duration};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri, header};
use http_body_util::{BodyExt as _, Limited};
use parking_lot::Mutex;
use rustls::RootCertStore;
use starling_base::{
    http_client::{self, HttpClient, root_cause},
    metrics::Counter,
    pem::{self, PemError},
};
use starling_proto::Backoff;
use tokio::time::{Instant, timeout_at};

/// Time for the last requests when the node stops.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);
const RESPONSE_BYTES_MAX: usize = 64 << 10;
const RETRY: Backoff = Backoff::from_millis(250, 30_000);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);

/// A receiver's URL and connection pool.
#[derive(Clone)]
pub struct Endpoint {
    url: Uri,
    headers: HeaderMap,
    timeout: Duration,
    client: HttpClient,
}

/// Why a receiver did not take a request.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct PostError {
    message: String,
    status: Option<StatusCode>,
    body: Bytes,
    retry_after: Duration,
}

impl Endpoint {
    /// Trusts the system's authorities and those in `ca_file`. Nothing is connected yet.
    pub fn new(
        url: Uri,
        headers: HeaderMap,
        ca_file: Option<&Path>,
        timeout: Duration,
    ) -> Result<Self, PemError> {
        let roots =
            if url.scheme_str() == Some("https") { pem::roots(ca_file)? } else { RootCertStore::empty() };
        let client = http_client::Builder::new(http_client::tls(roots)).build();
        Ok(Self { url, headers, timeout, client })
    }

    /// The default has no URL.
    pub(super) fn is_set(&self) -> bool {
        self.url.authority().is_some()
    }

    pub(super) async fn post_json(&self, body: Bytes) -> Result<(), PostError> {
        self.post(&[("content-type", "application/json")], body).await
    }

    /// Sends one request. The operator's fields override `fields`. Any 2xx is a success.
    pub(super) async fn post(&self, fields: &[(&'static str, &str)], body: Bytes) -> Result<(), PostError> {
        self.post_to(&self.url, fields, body).await.map(drop)
    }

    /// The same for another URL of this receiver. Returns the body of the response, unless that is long or broken.
    #[starling_base::boxed]
    pub async fn post_to(
        &self,
        url: &Uri,
        fields: &[(&'static str, &str)],
        body: Bytes,
    ) -> Result<Bytes, PostError> {
        let mut request = Request::new(body);
        (*request.method_mut(), *request.uri_mut()) = (Method::POST, url.clone());
        let agent = ("user-agent", concat!("starling/", env!("CARGO_PKG_VERSION")));
        for (name, value) in fields.iter().chain([&agent]) {
            if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
                request.headers_mut().insert(*name, value);
            }
        }
        request.headers_mut().extend(self.headers.clone());
        let failed = |what| PostError {
            message: format!("{self:?} {what}"),
            status: None,
            body: Bytes::new(),
            retry_after: Duration::ZERO,
        };
        let deadline = Instant::now() + self.timeout;
        let response = timeout_at(deadline, self.client.request(request))
            .await
            .map_err(|_| failed(format!("did not answer within {:?}", self.timeout)))?
            .map_err(|error| failed(format!("cannot be reached: {}", root_cause(&error))))?;
        let (head, body) = response.into_parts();
        let body = timeout_at(deadline, Limited::new(body, RESPONSE_BYTES_MAX).collect()).await;
        let body = body.ok().and_then(Result::ok).unwrap_or_default().to_bytes();
        if head.status.is_success() {
            return Ok(body);
        }
        let seconds =
            head.headers.get(header::RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
        Err(PostError {
            message: self.describe(head.status, &body, ""),
            status: Some(head.status),
            retry_after: Duration::from_secs(seconds.unwrap_or(0)).min(RETRY_AFTER_MAX),
            body,
        })
    }

    /// The error for a 2xx with this body, if the receiver had to confirm the request there.
    pub fn unacknowledged(&self, body: Bytes) -> PostError {
        let message = self.describe(StatusCode::OK, &body, "");
        PostError { message, status: Some(StatusCode::OK), body, retry_after: Duration::ZERO }
    }

    /// A response that is no acknowledgement, in words. It leaves out the longer words of `secrets` and of the receiver's target.
    #[doc(hidden)]
    pub fn describe(&self, status: StatusCode, body: &[u8], secrets: &str) -> String {
        let target = self.url.path_and_query().map_or("", |target| target.as_str());
        let excerpt = excerpt(body, &format!("{target} {secrets}"));
        if status.is_success() {
            format!("{self:?} answers without an acknowledgement: {excerpt:?}")
        } else {
            format!("{self:?} answers {status} {excerpt:?}")
        }
    }
}

/// The start of an error page, without the longer words of `secrets`. Many pages repeat a request, escaped in their own way.
fn excerpt(body: &[u8], secrets: &str) -> String {
    let words = secrets.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| word.len() >= 4);
    let text = words.fold(String::from_utf8_lossy(body).into_owned(), |text, word| text.replace(word, "*"));
    text.trim().chars().take(200).collect()
}

/// Shows host and port alone: the path and the fields often hold secrets.
impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.url.authority().map_or("", |authority| authority.as_str()))
    }
}

impl PostError {
    pub fn status(&self) -> Option<StatusCode> {
        self.status
    }

    /// The body of the response, unless that is long or broken. It may repeat secrets.
    pub fn body(&self) -> &[u8] {
        &self.body
    }

    /// Whether the receiver objects to this body, so that sending it again cannot help.
    pub fn is_rejection(&self) -> bool {
        self.status.is_some_and(|status| matches!(status.as_u16(), 400 | 413 | 415 | 422))
    }

    /// The pause after this many earlier failures in a row: exponential with jitter, or what the receiver asked for.
    pub fn pause(&self, failures: u32) -> Duration {
        RETRY.after(failures).mul_f64(rand::random_range(0.5..1.0)).max(self.retry_after)
    }
}

/// Whether something fails now. The beginning and the end of a failure are logged once each.
pub(super) struct Health {
    /// The section of the configuration that is concerned.
    subject: String,
    problem: Mutex<Option<String>>,
    pub failures: Counter,
}

impl Health {
    pub fn new(subject: impl Into<String>) -> Self {
        Self { subject: subject.into(), problem: Mutex::default(), failures: Counter::default() }
    }

    pub fn note(&self, result: &Result<(), impl fmt::Display>) {
        let now = result.as_ref().err().map(|error| format!("{}: {error}", self.subject));
        self.failures.add(now.is_some().into());
        let before = std::mem::replace(&mut *self.problem.lock(), now.clone());
        match (before, now) {
            (None, Some(problem)) => tracing::warn!("{problem}"),
            (Some(_), None) => tracing::info!("{} works again", self.subject),
            _ => {}
        }
    }

    pub fn clear(&self) {
        *self.problem.lock() = None;
    }

    pub fn problem(&self) -> Option<String> {
        self.problem.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_error_page_does_not_repeat_the_secrets_in_the_url() {
        let page = b" Cannot POST /in/T0KEN?key=s3cret&amp;a=1 ";
        assert_eq!(super::excerpt(page, "/in/T0KEN?key=s3cret&a=1"), "Cannot POST /in/*?key=*&amp;a=1");
    }
}
