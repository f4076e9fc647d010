//! The errors of the API.

use std::time::Duration;

use axum::{
    Json,
    response::{IntoResponse, Response},
};
use http::StatusCode;
use starling_api::error::{ErrorBody, ErrorDetail};
use starling_base::{
    records::{CommitError, EditError},
    tokens::Author,
};
use starling_bucket::BucketError;
use tokio::task::JoinError;

/// The time for which wrong tokens of a client count against it.
pub(super) const ATTEMPTS_WINDOW: Duration = Duration::from_secs(60);

/// The result of a handler.
pub(super) type Answer<T = Response> = Result<T, ApiError>;

/// An error response. [`ErrorDetail`] explains the fields.
#[derive(Clone, Debug)]
pub struct ApiError {
    pub status: StatusCode,
    pub code: &'static str,
    pub message: String,
    pub field: Option<String>,
}

impl ApiError {
    pub fn new(status: StatusCode, code: &'static str, message: impl Into<String>) -> Self {
        let message = starling_base::text::without_error_numbers(&message.into());
        Self { status, code, message, field: None }
    }

    pub(super) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "not-found", message)
    }

    pub(super) fn forbidden(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, "forbidden", message)
    }

    pub(super) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", message)
    }

    pub(super) fn bad_request(code: &'static str, message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, code, message)
    }

    pub(super) fn conflict(code: &'static str, message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, code, message)
    }

    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid", message)
    }

    pub(super) fn no_service(name: &str) -> Self {
        Self::new(StatusCode::NOT_FOUND, "no-service", format!("there is no service {name:?}"))
    }

    /// A field of the request has an invalid value.
    pub fn field(field: impl Into<String>, message: impl Into<String>) -> Self {
        Self { field: Some(field.into()), ..Self::invalid(message) }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let Self { message, field, .. } = self.clone();
        let error = ErrorDetail { code: self.code.to_owned(), message, field };
        let mut response = (self.status, Json(ErrorBody { error })).into_response();
        if self.status == StatusCode::UNAUTHORIZED {
            // RFC 9110 section 15.5.2: a 401 carries a challenge.
            let challenge = http::HeaderValue::from_static("Bearer realm=\"starling\"");
            response.headers_mut().insert(http::header::WWW_AUTHENTICATE, challenge);
        }
        if self.status == StatusCode::SERVICE_UNAVAILABLE {
            // Requests in flight and elections both end within seconds.
            response.headers_mut().insert(http::header::RETRY_AFTER, http::HeaderValue::from_static("1"));
        }
        if self.code == "attempts" {
            response.headers_mut().insert(http::header::RETRY_AFTER, ATTEMPTS_WINDOW.as_secs().into());
        }
        // The vendors' APIs translate the error from this copy.
        response.extensions_mut().insert(self);
        response
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    #[error("{0}")]
    Failed(String),
    /// The node is busy or stopping, so a retry may help.
    #[error("the node cannot take it now: {0}")]
    Unavailable(String),
    /// The node is not configured for this.
    #[error("{0}")]
    Unsupported(String),
}

impl From<ControlError> for ApiError {
    fn from(error: ControlError) -> Self {
        match error {
            ControlError::Failed(why) => Self::new(StatusCode::INTERNAL_SERVER_ERROR, "failed", why),
            ControlError::Unavailable(_) => Self::unavailable(error.to_string()),
            ControlError::Unsupported(why) => Self::conflict("unsupported", why),
        }
    }
}

impl From<EditError> for ApiError {
    fn from(error: EditError) -> Self {
        let unavailable = |code, why| Self::new(StatusCode::SERVICE_UNAVAILABLE, code, why);
        match error {
            EditError::Stale(why) => Self::conflict("conflict", why),
            EditError::Commit(CommitError::Refused(why)) => Self::invalid(why),
            EditError::Commit(CommitError::NoQuorum(why)) => unavailable("no-quorum", why),
            EditError::Commit(CommitError::NotDurable(why)) => unavailable("not-durable", why),
            EditError::Commit(CommitError::Unknown(why)) => unavailable("unknown", why),
            EditError::Commit(CommitError::Unavailable(why)) if Author::current().was_revoked() => {
                Self::new(StatusCode::UNAUTHORIZED, "unauthorized", why)
            }
            EditError::Commit(CommitError::Unavailable(why)) => ControlError::Unavailable(why).into(),
        }
    }
}

impl From<CommitError> for ApiError {
    fn from(error: CommitError) -> Self {
        EditError::from(error).into()
    }
}

impl From<JoinError> for ApiError {
    fn from(error: JoinError) -> Self {
        Self::unavailable(error.to_string())
    }
}

impl From<BucketError> for ApiError {
    fn from(error: BucketError) -> Self {
        let (status, code) = match &error {
            BucketError::NoBucket(_) | BucketError::NotFound(_) => (StatusCode::NOT_FOUND, "not-found"),
            BucketError::Invalid(_) => (StatusCode::UNPROCESSABLE_ENTITY, "invalid"),
            BucketError::TooLarge(_) => (StatusCode::PAYLOAD_TOO_LARGE, "too-large"),
            BucketError::Body(_) => (StatusCode::BAD_REQUEST, "body"),
            BucketError::Precondition(_) => (StatusCode::PRECONDITION_FAILED, "precondition"),
            BucketError::Missing(_) => (StatusCode::CONFLICT, "missing-blocks"),
            BucketError::Full(_) => (StatusCode::INSUFFICIENT_STORAGE, "disk-full"),
            BucketError::Unavailable(_) if Author::current().was_revoked() => {
                (StatusCode::UNAUTHORIZED, "unauthorized")
            }
            BucketError::Unavailable(_) => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            BucketError::Unknown(_) => (StatusCode::GATEWAY_TIMEOUT, "unknown"),
        };
        Self::new(status, code, error.to_string())
    }
}
