//! `ETag` and `If-Match` (RFC 9110 section 13.1.1): a client names the version that its change began from.

use std::convert::Infallible;

use axum::{
    extract::FromRequestParts,
    response::{IntoResponseParts, ResponseParts},
};
use http::{HeaderValue, StatusCode, header, request::Parts};
use starling_proto::purge::Catalog;

use super::{
    Answer, ApiError,
    describe::{Describe, Operation},
};

/// A hash of a value, which is thus the same at all nodes. What does not exist has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ETag(pub Option<String>);

/// The versions that a change may replace. The default allows all.
#[derive(Clone, Debug, Default)]
pub(super) struct IfMatch(Option<Vec<ETag>>);

pub(super) fn etag(catalog: &Catalog, kind: &str, key: &str) -> ETag {
    ETag::of(catalog.value(kind, key))
}

impl ETag {
    pub fn of(value: Option<&str>) -> Self {
        Self(value.map(|value| hex::encode(&blake3::hash(value.as_bytes()).as_bytes()[..8])))
    }
}

impl IfMatch {
    pub fn any_of(tags: impl Into<Vec<ETag>>) -> Self {
        Self(Some(tags.into()))
    }

    pub fn is_given(&self) -> bool {
        self.0.is_some()
    }

    pub fn check(&self, current: &ETag) -> Answer<()> {
        let matches = |tag: &ETag| tag == current || (tag.0.as_deref() == Some("*") && current.0.is_some());
        if self.0.as_ref().is_none_or(|tags| tags.iter().any(matches)) {
            return Ok(());
        }
        let message = "nothing was saved, because it has changed since it was read: read it again, and repeat the change";
        Err(ApiError::new(StatusCode::PRECONDITION_FAILED, "changed", message))
    }
}

impl<S: Sync> FromRequestParts<S> for IfMatch {
    type Rejection = Infallible;

    /// A weak or malformed tag matches nothing.
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let lines = parts.headers.get_all(header::IF_MATCH).into_iter();
        let tags = lines.flat_map(|line| line.to_str().unwrap_or_default().split(','));
        let tags: Vec<_> = tags.map(|tag| ETag(Some(tag.trim().trim_matches('"').to_owned()))).collect();
        Ok(Self((!tags.is_empty()).then_some(tags)))
    }
}

impl Describe for IfMatch {
    fn describe(operation: &mut Operation) {
        operation.headers.push(("If-Match", "The `ETag` of the version that the change began from."));
        operation.statuses.insert(412, "That version is no longer the current one. Nothing has changed.");
    }
}

impl IntoResponseParts for ETag {
    type Error = Infallible;

    fn into_response_parts(self, mut parts: ResponseParts) -> Result<ResponseParts, Infallible> {
        let value = self.0.and_then(|tag| HeaderValue::try_from(format!("\"{tag}\"")).ok());
        parts.headers_mut().extend(value.map(|value| (header::ETAG, value)));
        Ok(parts)
    }
}
