//! The members of the status that the released struct lacks.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use starling_base::{memory::budget, problem::Problem};
use starling_store::DiskStatus;

use super::{Severity, StatusReport};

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
        let report = |Problem { code, is_failure, text, remedy, subject, check, .. }| {
            let severity = if is_failure { Severity::Failure } else { Severity::Warning };
            ProblemReport { code, severity, text, remedy, subject: subject.into_iter().collect(), check }
        };
        let memory = Some(MemoryStatus {
            limit_bytes: budget().limit_bytes(),
            budget_bytes: budget().bytes(),
            leased_bytes: budget().uses().collect(),
        });
        Self { status, disks, memory, diagnosis: problems.into_iter().map(report).collect() }
    }
}
