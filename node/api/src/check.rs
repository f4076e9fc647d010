//! The check of a service by real requests.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{certificates::PendingCertificate, mesh::Missing};

/// A check ends within this time, however many nodes are silent.
pub const CHECK_TIMEOUT: Duration = Duration::from_secs(24);

/// A line names so many URLs.
const URLS_MAX: usize = 4;

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Check")]
#[non_exhaustive]
pub struct CheckReport {
    /// The gravest state among the results.
    pub verdict: CheckState,
    /// The number of hosts that were requested.
    pub hosts: usize,
    /// The number of hosts beyond the limit of one check.
    pub skipped_hosts: usize,
    /// The number of nodes at which they were requested.
    pub nodes: usize,
    /// The gravest come first.
    pub results: Vec<CheckResult>,
    /// The hosts that wait for a certificate, with the DNS records to add.
    pub pending: Vec<PendingCertificate>,
    /// The live nodes that took no part.
    pub missing: Vec<Missing>,
}

/// URLs that fared alike at the same nodes.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct CheckResult {
    pub state: CheckState,
    pub urls: Vec<String>,
    pub nodes: Vec<String>,
    /// The cause, such as `port-closed`, `redirect-loop` or `origin`. Later releases may add others.
    pub code: String,
    /// The status of the last response.
    pub status: Option<u16>,
    pub text: String,
    /// The redirects on the way, and the rule that answered.
    pub detail: Option<String>,
    pub remedy: Option<String>,
}

impl CheckResult {
    /// The first URLs and the text, in one line.
    pub fn summary(&self) -> String {
        self.summary_for(&self.urls)
    }

    #[doc(hidden)]
    pub fn summary_for(&self, urls: &[String]) -> String {
        let (named, rest) = urls.split_at(urls.len().min(URLS_MAX));
        let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
        format!("{}{more}: {}", named.join(", "), self.text)
    }
}

/// The gravest comes first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum CheckState {
    /// Visitors get no page.
    Failed,
    /// HTTPS is refused until the host has its certificate.
    Waiting,
    /// The site answers in a way that may be meant, such as with 403.
    Warning,
    Passed,
    /// No request was sent.
    #[default]
    Unchecked,
}
