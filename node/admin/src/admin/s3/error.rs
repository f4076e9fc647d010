//! Errors with the statuses and codes that S3 clients know.

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use starling_bucket::BucketError;

use super::xml::Xml;
use crate::admin::ApiError;

pub(super) type Result<T> = std::result::Result<T, S3Error>;

#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct S3Error {
    status: StatusCode,
    pub code: &'static str,
    message: String,
}

impl S3Error {
    pub fn new(status: StatusCode, code: &'static str, message: impl Into<String>) -> Self {
        Self { status, code, message: message.into() }
    }

    pub fn bad_request(code: &'static str, message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, code, message)
    }

    pub fn forbidden(code: &'static str, message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, code, message)
    }

    pub fn invalid(message: impl Into<String>) -> Self {
        Self::bad_request("InvalidArgument", message)
    }

    pub fn not_implemented(what: &str) -> Self {
        let message = format!("{} is not supported", what.trim_end_matches('?'));
        Self::new(StatusCode::NOT_IMPLEMENTED, "NotImplemented", message)
    }

    pub fn precondition() -> Self {
        Self::new(
            StatusCode::PRECONDITION_FAILED,
            "PreconditionFailed",
            "the object does not meet the condition",
        )
    }

    pub fn to_xml(&self) -> Xml {
        Xml::new("Error").text("Code", self.code).text("Message", &self.message)
    }
}

impl IntoResponse for S3Error {
    fn into_response(self) -> Response {
        (self.status, self.to_xml()).into_response()
    }
}

/// The refusals of the guard.
impl From<ApiError> for S3Error {
    fn from(error: ApiError) -> Self {
        let code = match error.code {
            "signer" => "InvalidAccessKeyId",
            "signature" => "SignatureDoesNotMatch",
            _ => "AccessDenied",
        };
        Self::forbidden(code, error.message)
    }
}

impl From<BucketError> for S3Error {
    fn from(error: BucketError) -> Self {
        let (status, code) = match &error {
            BucketError::NoBucket(_) => (StatusCode::NOT_FOUND, "NoSuchBucket"),
            BucketError::NotFound(_) => (StatusCode::NOT_FOUND, "NoSuchKey"),
            BucketError::Invalid(_) => (StatusCode::BAD_REQUEST, "InvalidArgument"),
            BucketError::TooLarge(_) => (StatusCode::BAD_REQUEST, "EntityTooLarge"),
            BucketError::Body(_) => (StatusCode::BAD_REQUEST, "IncompleteBody"),
            BucketError::Precondition(_) => (StatusCode::PRECONDITION_FAILED, "PreconditionFailed"),
            BucketError::Full(_) => (StatusCode::INSUFFICIENT_STORAGE, "InsufficientStorage"),
            BucketError::Unavailable(_) => (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable"),
            BucketError::Missing(_) | BucketError::Unknown(_) => {
                (StatusCode::INTERNAL_SERVER_ERROR, "InternalError")
            }
        };
        Self::new(status, code, error.to_string())
    }
}

pub(super) fn incomplete(message: &str) -> S3Error {
    S3Error::bad_request("IncompleteBody", message)
}
