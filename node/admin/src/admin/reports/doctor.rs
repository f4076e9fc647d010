//! The examination that one node asks of another for `/v1/doctor`.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use starling_api::doctor::{Finding, Severity, WITHOUT_CERTIFICATE};

use crate::admin::faults::{Fault, HOST_WITHOUT_CERTIFICATE, ORIGIN_DOWN, ORIGIN_FAILED_EARLIER};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ExaminationRequest {
    /// Only this service's origins and certificates are checked.
    pub service: Option<String>,
    /// The addresses to which the services' hosts resolve.
    pub addresses: Vec<IpAddr>,
    pub details: bool,
}

/// The result of one node's checks.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Examination {
    pub version: String,
    pub findings: Vec<Finding>,
    /// Those addresses of the request at which this node serves clients.
    pub addresses: Vec<IpAddr>,
    /// The machine's time when the examination began and ended.
    pub times_ms: (u64, u64),
    pub details: Option<Value>,
}

/// The fault that [`Finding::origin_subject`] or [`Finding::without_certificate`] has named.
pub(crate) fn named_fault(finding: &Finding) -> Option<Fault> {
    if let Some(host) = finding.problem.strip_prefix(WITHOUT_CERTIFICATE) {
        return Some(Fault::new(HOST_WITHOUT_CERTIFICATE).with("host", host));
    }
    let (url, rest) = finding.problem.strip_prefix("the origin ")?.split_once(" of ")?;
    let (service, _) = rest.split_once(' ')?;
    let code = if finding.severity == Severity::Failure { ORIGIN_DOWN } else { ORIGIN_FAILED_EARLIER };
    Some(Fault::new(code).with("service", service).with_origin(url))
}
