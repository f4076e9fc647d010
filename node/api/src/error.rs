//! The body of every refusal.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The body of an error response.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Error")]
pub struct ErrorBody {
    pub error: ErrorDetail,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ErrorDetail {
    /// A stable identifier that programs can match.
    pub code: String,
    pub message: String,
    /// The field or parameter that is invalid.
    pub field: Option<String>,
}

/// The message for a path or a method that the API does not have.
pub const NO_SUCH_ROUTE: &str = "see /v1/openapi.json";
