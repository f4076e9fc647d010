//! `/v1/certificates`: lists certificates, and uploads them to all nodes. No response contains a private key.

use std::time::Duration;

use axum::{
    Json,
    extract::{Path, Request},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Answer, Api, ApiError, CertificateStatus, PendingCertificate, extract::body_of};

const CHANGE_TIMEOUT: Duration = Duration::from_secs(120);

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

pub(super) async fn list(api: Api) -> Json<CertificateList> {
    Json(CertificateList {
        certificates: api.state.certificates.list(),
        pending: api.state.certificates.pending(),
    })
}

pub(super) async fn upload(
    api: Api,
    Path(name): Path<String>,
    request: Request,
) -> Answer<Json<CertificateSet>> {
    let pem = String::from_utf8(body_of(request).await?.into()).map_err(|_| {
        let message = "the body is not PEM: send the certificate, its chain and its key, in this order";
        ApiError::invalid(message)
    })?;
    set(&api, name, Some(pem)).await
}

pub(super) async fn delete(api: Api, Path(name): Path<String>) -> Answer<Json<CertificateSet>> {
    set(&api, name, None).await
}

async fn set(api: &Api, name: String, pem: Option<String>) -> Answer<Json<CertificateSet>> {
    // A stopping node ends its operations before its link, so it acknowledges nothing that it cannot pass on.
    let missed =
        api.state.operations.run(CHANGE_TIMEOUT, api.state.certificates.set(name.clone(), pem)).await?;
    Ok(Json(CertificateSet { name, missed }))
}
