//! What `starling why` tells an operator.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A result in plain words.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "CacheFinding")]
pub struct Finding {
    /// A word for programs, such as `cached`, `purged` or `set-cookie`.
    pub reason: String,
    pub summary: String,
    /// What changes the result.
    pub remedy: Option<String>,
}

impl Finding {
    pub fn new(reason: &str, summary: impl Into<String>, remedy: Option<&str>) -> Self {
        Self { reason: reason.to_owned(), summary: summary.into(), remedy: remedy.map(str::to_owned) }
    }
}
