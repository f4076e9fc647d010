//! The members of the status that the released struct lacks.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use starling_base::{memory::budget, problem::Problem};
use starling_store::DiskStatus;

use super::{Finding, Severity, StatusReport};

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Status")]
pub(super) struct DiagnosedStatus {
    #[serde(flatten)]
    status: StatusReport,
    /// The same faults as `problems`, for programs. Earlier releases have none.
    #[serde(default)]
    diagnosis: Vec<ProblemReport>,
    /// The disks of the cache. A token for some services sees none.
    #[serde(default)]
    disks: Vec<DiskStatus>,
    /// Earlier releases have none.
    memory: Option<MemoryStatus>,
}

#[derive(Serialize, JsonSchema)]
struct MemoryStatus {
    /// The memory of the machine or the cgroup.
    limit_bytes: u64,
    /// What the cache and all work share.
    budget_bytes: u64,
    /// What each use holds of the budget. The `cache` holds its full size from the start.
    leased_bytes: BTreeMap<&'static str, u64>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Problem")]
struct ProblemReport {
    /// A stable name such as `NodeDown`, which is also that of its alert. Later releases may add others.
    code: &'static str,
    severity: Severity,
    /// One plain sentence.
    #[serde(default)]
    summary: String,
    /// The whole message, which may quote a raw error.
    text: String,
    remedy: String,
    /// What it is about, such as `{"node": "lon-1"}`.
    subject: BTreeMap<&'static str, String>,
    /// The check of `starling doctor` that lists it.
    check: &'static str,
}

impl DiagnosedStatus {
    pub fn new(
        status: StatusReport,
        problems: impl IntoIterator<Item = Problem>,
        disks: Vec<DiskStatus>,
    ) -> Self {
        let report = |problem: Problem| {
            let Finding { severity, problem: summary, remedy, .. } = Finding::from(&problem);
            let Problem { code, text, subject, check, .. } = problem;
            ProblemReport {
                code,
                severity,
                summary,
                text,
                remedy,
                subject: subject.into_iter().collect(),
                check,
            }
        };
        let memory = Some(MemoryStatus {
            limit_bytes: budget().limit_bytes(),
            budget_bytes: budget().bytes(),
            leased_bytes: budget().uses().collect(),
        });
        Self { status, disks, memory, diagnosis: problems.into_iter().map(report).collect() }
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
