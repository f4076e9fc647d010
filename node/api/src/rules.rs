//! Rules, and what they do to a request.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The name of the service whose rules apply to all services.
pub const ALL: &str = "*";

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct RulesReport {
    /// The matches are those of all nodes that answered. `when` is empty unless the token may edit the service.
    pub rules: Vec<RuleReport>,
    /// The nodes that did not answer.
    pub missing: Vec<String>,
    /// The TOML of the rules for all services, if they were set at run time and the token may change them.
    pub definition: Option<String>,
    /// The value for `If-Match` in a change of the rules for all services, if the token may change them.
    pub etag: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Explanation {
    pub service: String,
    /// The rules in the order in which they run.
    pub rules: Vec<RuleTrace>,
    /// What the request must pass first.
    pub checks: Vec<String>,
    /// The status, if the node answers by itself.
    pub status: Option<u16>,
    /// The rule or the reason that answers, or else the first with `log_only` that matches.
    pub rule: Option<String>,
    pub location: Option<String>,
    /// The target that the origin is asked for.
    pub target: String,
    /// `function NAME` if a function takes the request, and `bucket` before origins that a bucket precedes.
    pub origins: Vec<String>,
    pub bypass: bool,
    /// The lifetime that a rule gives a 200.
    pub ttl_ms: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RuleTrace {
    pub name: String,
    pub when: String,
    pub actions: Vec<String>,
    /// `matches`, `matches-another-reading`, `matches-another-name`, `no-match`, `skipped` or `awaits-response`.
    pub result: String,
    pub comparisons: Vec<Comparison>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Comparison {
    pub text: String,
    /// The value that was compared.
    pub found: String,
    pub holds: bool,
}

/// A rule, and how often it has matched since its service was last changed or its node started.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RuleReport {
    /// `*` stands for all services.
    pub service: String,
    pub name: String,
    pub when: String,
    pub actions: Vec<String>,
    pub matches: u64,
}

/// One request that a new or changed rule applies to.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RuleExample {
    pub rule: String,
    /// Its method and URL, and what else the rule reads of it.
    pub request: String,
    /// What becomes of it now.
    pub before: String,
    /// What becomes of it after the change.
    pub after: String,
}
