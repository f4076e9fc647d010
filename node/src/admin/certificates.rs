//! `/v1/certificates`: what clients are shown, and certificates that somebody gives to all nodes. Keys go in, and never out.

use axum::{
    Json,
    extract::{Path, Request, State},
};
use futures_util::future::BoxFuture;
use http::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Answer, Api, ApiError, extract::body_of};

/// Who has the certificates.
pub trait Certificates: Send + Sync {
    /// Those that clients are shown.
    fn list(&self) -> Vec<CertificateStatus>;

    /// Gives a chain with its key to all nodes under a name, or takes back what was given. Answers with the nodes that could not
    /// be told, each with the reason.
    fn set(&self, name: String, pem: Option<String>) -> BoxFuture<'static, Result<Vec<String>, ApiError>>;
}

/// Where a certificate is from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum CertificateSource {
    /// The node's own configuration names its file.
    File,
    /// An authority signed it for the mesh.
    Ordered,
    /// Somebody gave it to all nodes.
    Uploaded,
}

/// A certificate that clients are shown.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Certificate")]
pub struct CertificateStatus {
    /// What it was called by who gave it.
    pub name: Option<String>,
    /// Where it is from.
    pub source: CertificateSource,
    /// For whom.
    pub hosts: Vec<String>,
    /// Its end.
    #[schemars(extend("format" = "date-time"))]
    pub ends_at: String,
    /// What is wrong with its time, or soon will be.
    pub problem: Option<String>,
}

/// What became of a change.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CertificateSet {
    /// Which.
    pub name: String,
    /// The nodes that could not be told, each with the reason. They find out by themselves.
    pub missed: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct CertificateList {
    certificates: Vec<CertificateStatus>,
}

pub(super) async fn list(State(api): State<Api>) -> Json<CertificateList> {
    Json(CertificateList { certificates: api.state.certificates.list() })
}

pub(super) async fn upload(
    State(api): State<Api>,
    Path(name): Path<String>,
    request: Request,
) -> Answer<Json<CertificateSet>> {
    let pem = String::from_utf8(body_of(request).await?.into()).map_err(|_| {
        let message =
            "the body is not PEM: send the certificate, who signed it, and its key, one after the other";
        ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid", message)
    })?;
    set(&api, name, Some(pem)).await
}

pub(super) async fn delete(State(api): State<Api>, Path(name): Path<String>) -> Answer<Json<CertificateSet>> {
    set(&api, name, None).await
}

async fn set(api: &Api, name: String, pem: Option<String>) -> Answer<Json<CertificateSet>> {
    let missed = api.state.certificates.set(name.clone(), pem).await?;
    Ok(Json(CertificateSet { name, missed }))
}
