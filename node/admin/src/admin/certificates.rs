//! `/v1/certificates`: lists certificates, and uploads them to all nodes. No response contains a private key.

use std::{collections::BTreeMap, time::Duration};

use axum::{
    Json,
    extract::{Path, Request, State},
};
use futures_util::future::BoxFuture;
use http::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Answer, Api, ApiError, extract::body_of};

const CHANGE_TIMEOUT: Duration = Duration::from_secs(120);

/// The node's certificate store.
pub trait Certificates: Send + Sync {
    fn list(&self) -> Vec<CertificateStatus>;

    /// The hosts whose first certificate is still to come.
    fn pending(&self) -> Vec<PendingCertificate> {
        Vec::new()
    }

    /// Uploads a chain with its key to all nodes, or deletes the upload if `pem` is `None`. Returns the nodes that it
    /// could not reach, each with the reason.
    fn set(&self, name: String, pem: Option<String>) -> BoxFuture<'static, Result<Vec<String>, ApiError>>;

    /// Exchanges certificates with other nodes. Returns whether one of them now has all of this node's, if it needs to.
    fn hand_over(&self) -> BoxFuture<'_, bool>;

    /// All stored records with their keys, for a backup.
    fn export(&self) -> BTreeMap<String, String>;

    /// Gives the records of a backup to all nodes. Returns how many were newer than the present ones.
    fn import(&self, records: BTreeMap<String, String>) -> BoxFuture<'_, Result<usize, ApiError>>;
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
        Self { host, state, cause, records }
    }
}

/// The result of a change.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CertificateSet {
    pub name: String,
    /// The nodes that could not be reached, each with the reason. They catch up by themselves once they are reachable.
    pub missed: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct CertificateList {
    certificates: Vec<CertificateStatus>,
    pending: Vec<PendingCertificate>,
}

pub(super) async fn list(State(api): State<Api>) -> Json<CertificateList> {
    Json(CertificateList {
        certificates: api.state.certificates.list(),
        pending: api.state.certificates.pending(),
    })
}

pub(super) async fn upload(
    State(api): State<Api>,
    Path(name): Path<String>,
    request: Request,
) -> Answer<Json<CertificateSet>> {
    let pem = String::from_utf8(body_of(request).await?.into()).map_err(|_| {
        let message = "the body is not PEM: send the certificate, its chain and its key, in this order";
        ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid", message)
    })?;
    set(&api, name, Some(pem)).await
}

pub(super) async fn delete(State(api): State<Api>, Path(name): Path<String>) -> Answer<Json<CertificateSet>> {
    set(&api, name, None).await
}

async fn set(api: &Api, name: String, pem: Option<String>) -> Answer<Json<CertificateSet>> {
    // A stopping node ends its operations before its link, so it acknowledges nothing that it cannot pass on.
    let missed =
        api.state.operations.run(CHANGE_TIMEOUT, api.state.certificates.set(name.clone(), pem)).await?;
    Ok(Json(CertificateSet { name, missed }))
}
