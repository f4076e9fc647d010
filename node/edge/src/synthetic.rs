//! Responses that the node generates.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use starling_origin::{FetchError, FetchErrorKind};
use starling_proto::FieldList;

use super::{
    cache_result::CacheResult,
    pipeline::{Delivery, source::BUCKET},
    types::ClientBody,
};

/// A generated response and its reason.
pub struct Synthetic {
    pub status: StatusCode,
    /// Additional fields.
    pub headers: HeaderMap,
    /// One human-readable line.
    pub text: String,
    pub result: CacheResult,
}

impl Synthetic {
    /// An answer with a reason that logs and `Cache-Status` repeat.
    pub fn new(status: StatusCode, reason: &'static str, text: impl Into<String>) -> Self {
        let mut result = CacheResult::new(super::cache_result::Outcome::Answered);
        result.detail = Some(reason);
        Self { status, headers: HeaderMap::new(), text: text.into(), result }
    }

    /// No origin could give the content (RFC 9110 sections 15.6.3 to 15.6.5).
    pub fn of_failure(error: &FetchError) -> Self {
        if &*error.origin == BUCKET {
            let text = "bucket: the content cannot be read at present".to_owned();
            return Self::new(StatusCode::SERVICE_UNAVAILABLE, "bucket-unavailable", text);
        }
        let status = if error.is_timeout() {
            StatusCode::GATEWAY_TIMEOUT
        } else if matches!(error.kind, FetchErrorKind::QueueFull | FetchErrorKind::CircuitOpen) {
            StatusCode::SERVICE_UNAVAILABLE
        } else if error.is_clients_fault() {
            StatusCode::BAD_REQUEST
        } else {
            StatusCode::BAD_GATEWAY
        };
        let mut answer = Self::new(status, error.as_str(), format!("origin: {}", error.as_str()));
        if status == StatusCode::SERVICE_UNAVAILABLE {
            answer.headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        answer
    }

    /// The host requires HTTPS but has no certificate yet.
    pub fn of_awaited_certificate(host: &str) -> Self {
        let text = format!(
            "{host} is served over HTTPS, and its certificate is still being ordered: try again soon"
        );
        let mut answer = Self::new(StatusCode::SERVICE_UNAVAILABLE, "certificate-awaited", text);
        answer.headers.insert(header::RETRY_AFTER, HeaderValue::from_static("10"));
        answer
    }
}

impl From<Synthetic> for Delivery {
    fn from(Synthetic { status, headers, text, result }: Synthetic) -> Self {
        let (text, mut fields) =
            (Bytes::from(format!("{} {text}\n", status.as_u16())), FieldList::from(&headers));
        fields.add("content-type", "text/plain; charset=utf-8");
        fields.add("cache-control", "no-store");
        fields.set_number("content-length", text.len() as u64);
        Self { status, fields, body: ClientBody::full(text), result, ttl_s: None }
    }
}
