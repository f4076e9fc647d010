//! The certificates that a node has, or is ordering.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The node works this long at most on a change of a certificate.
pub const CERTIFICATE_TIMEOUT: Duration = Duration::from_secs(120);

/// The result of a change.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CertificateSet {
    pub name: String,
    /// The nodes that could not be reached, each with the reason. They catch up by themselves once they are reachable.
    pub missed: Vec<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct CertificateList {
    pub certificates: Vec<CertificateStatus>,
    #[serde(default)]
    #[schemars(!default)]
    pub pending: Vec<PendingCertificate>,
}

/// The source of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum CertificateSource {
    /// The node's own configuration names its file.
    File,
    /// The mesh ordered it through ACME.
    Ordered,
    /// An operator uploaded it to all nodes.
    Uploaded,
}

/// A certificate that the node presents to clients.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Certificate")]
pub struct CertificateStatus {
    /// The name of an uploaded certificate.
    pub name: Option<String>,
    pub source: CertificateSource,
    pub hosts: Vec<String>,
    /// The expiry time.
    #[schemars(extend("format" = "date-time"))]
    pub ends_at: String,
    /// A current or imminent problem with the validity period.
    pub problem: Option<String>,
}

/// A host for which HTTPS is refused until its certificate is issued.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PendingCertificate {
    pub host: String,
    pub state: PendingState,
    /// Why the last order failed.
    pub cause: Option<String>,
    /// The DNS records to add, as lines of a zone file.
    pub records: Vec<String>,
    /// The host leads to another server. Its visitors should stay there until it has a certificate, by an upload or by
    /// `challenge_records`.
    #[serde(default)]
    pub certificate_first: bool,
    /// The records that let the nodes prove such a host, and move no visitor. They need the nodes' DNS.
    #[serde(default)]
    pub challenge_records: Vec<String>,
}

/// How far the order of a certificate is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum PendingState {
    /// No order has failed.
    Ordering,
    /// DNS does not lead to the nodes yet.
    WaitingForDns,
    /// An order has failed for another reason, and will be repeated.
    Failed,
}

impl PendingCertificate {
    pub fn new(host: String, state: PendingState, cause: Option<String>, records: Vec<String>) -> Self {
        Self { host, state, cause, records, certificate_first: false, challenge_records: Vec::new() }
    }
}
