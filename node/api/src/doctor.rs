//! The findings of `doctor`.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use starling_proto::{problem::Problem, text::without_error_numbers};

/// A whole diagnosis ends within this time, however many nodes are silent.
pub const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(25);

/// The `problem` of a host without a certificate begins with these words.
pub const WITHOUT_CERTIFICATE: &str = "no certificate is for ";

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Diagnosis {
    /// Failures come first.
    pub findings: Vec<Finding>,
    pub nodes: Vec<ExaminedNode>,
    /// The number of hosts that were looked up in DNS.
    pub hosts: usize,
}

/// A fault and its remedy. Only `detail` may quote a configuration or another server, so that the rest holds no secret.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    pub severity: Severity,
    /// One of `nodes`, `ports`, `congestion`, `clocks`, `limits`, `dns`, `certificates`, `origins`, `requests`, `configuration`
    /// and `status`. Later releases may add others.
    pub check: String,
    pub problem: String,
    /// The cause as it was reported. Support bundles leave it out.
    pub detail: Option<String>,
    pub remedy: String,
    /// The nodes at which it was found. It is empty for a finding about the mesh.
    pub nodes: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Something does not work.
    Failure,
    /// Something may stop working, works worse than it could, or was not checked.
    Warning,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ExaminedNode {
    pub node: String,
    pub region: String,
    pub pop: String,
    /// If it is false, a finding says why.
    pub examined: bool,
    /// The node's release and commit, if it has answered.
    pub version: Option<String>,
    /// How far its clock is ahead of that of the node that was asked.
    pub clock_ahead_ms: Option<i64>,
    /// With `details`: its counters, the limits of its machine, and its settings without their secrets.
    pub details: Option<Value>,
}

impl Finding {
    pub fn failure(check: &str, problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            severity: Severity::Failure,
            check: check.to_owned(),
            problem: without_error_numbers(&problem.into()),
            detail: None,
            remedy: remedy.into(),
            nodes: Vec::new(),
        }
    }

    pub fn warning(check: &str, problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::failure(check, problem, remedy).failing_if(false)
    }

    pub fn failing_if(self, is_failure: bool) -> Self {
        Self { severity: if is_failure { Severity::Failure } else { Severity::Warning }, ..self }
    }

    pub fn because(self, detail: impl ToString) -> Self {
        Self { detail: Some(without_error_numbers(&detail.to_string())), ..self }
    }

    /// The beginning of a `problem` about an origin. Nodes of all releases name its service only there, so these words are a part
    /// of the protocol.
    #[doc(hidden)]
    pub fn origin_subject(url: &str, service: &str) -> String {
        format!("the origin {url} of {service}")
    }

    /// The `problem` of a host that has no certificate. These words are a part of the protocol too.
    #[doc(hidden)]
    pub fn without_certificate(host: &str) -> String {
        format!("{WITHOUT_CERTIFICATE}{host}")
    }

    /// A `problem` line of the status, about which nothing else is known.
    pub fn of_status(line: &str) -> Self {
        let remedy =
            "follow that message; the node's log has more, and `starling status` there shows when it is over";
        Self::warning("status", "the status has a problem", remedy).because(line)
    }
}

impl Diagnosis {
    pub fn has_failure(&self) -> bool {
        self.findings.iter().any(|finding| finding.severity == Severity::Failure)
    }
}

impl From<&Problem> for Finding {
    fn from(problem: &Problem) -> Self {
        let finding =
            |text| Self::warning(problem.check, text, &problem.remedy).failing_if(problem.is_failure);
        match plain_sentence(problem) {
            Some(sentence) => finding(sentence).because(&problem.text),
            None => finding(problem.text.clone()),
        }
    }
}

/// The sentence for a problem whose text may quote a raw error.
fn plain_sentence(problem: &Problem) -> Option<String> {
    let Some((label, name)) = &problem.subject else { return problem.summary.map(str::to_owned) };
    Some(match (problem.code, *label) {
        ("BucketNotMerged", _) => format!("a node cannot merge its writes into the bucket of {name}"),
        ("CertificateMissing", "host") => {
            format!("HTTPS for {name} is refused, because it has no certificate")
        }
        ("CertificateNotRenewed", _) => format!("the certificate of {name} is not renewed"),
        ("DiskFailing", _) => format!("the disk of {name} fails"),
        ("FunctionFailing", _) => format!("a function of the service {name} does not run"),
        ("GroupFailed", _) => format!("the node {name} takes no part in ordering purges and changes"),
        ("NodeWithdrawn", _) => {
            format!("the node {name} is withdrawn from DNS, because it fails a request that others serve")
        }
        ("ServiceInvalid", _) => format!("the latest definition of the service {name} is not in effect"),
        ("SettingFailing", _) => format!("the section {name} of the settings is not in effect"),
        ("VolumeDown", _) => format!("the cache volume {name} is out of use"),
        ("WaitingForDns", _) => format!("the host {name} is waiting for DNS"),
        _ => problem.summary?.to_owned(),
    })
}
