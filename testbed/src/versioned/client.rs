//! The client of the versioned origin's control API.

use std::{net::SocketAddr, time::Duration};

use anyhow::{Context, ensure};
use bytes::Bytes;
use http::Method;
use serde::Deserialize;

use crate::client::{Client, HttpRequest, HttpResponse};

use super::{Behaviour, ContentVersions, JSON_BYTES_MAX, Scope, Stats};

/// Injected delays apply only to objects, so commands are fast.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub struct VersionedOrigin {
    pub address: SocketAddr,
    client: Client,
}

impl VersionedOrigin {
    pub fn at(address: SocketAddr) -> Self {
        Self { address, client: Client::new(TIMEOUT, JSON_BYTES_MAX) }
    }

    /// Publishes a new version of a scope and returns it. After an error it may have been published anyway.
    pub async fn next(&self, scope: &Scope) -> anyhow::Result<u64> {
        #[derive(Deserialize)]
        struct Next {
            #[serde(rename = "edition")]
            version: u64,
        }
        let next: Next =
            self.send(Method::POST, "/control/next", serde_json::to_vec(scope)?).await?.json()?;
        Ok(next.version)
    }

    pub async fn content_versions(&self) -> anyhow::Result<ContentVersions> {
        self.send(Method::GET, "/control/versions", Bytes::new()).await?.json()
    }

    /// Replaces all content versions.
    pub async fn set_versions(&self, content_versions: &ContentVersions) -> anyhow::Result<()> {
        self.send(Method::PUT, "/control/versions", serde_json::to_vec(content_versions)?).await.map(drop)
    }

    pub async fn behave(&self, behaviour: Behaviour) -> anyhow::Result<()> {
        self.send(Method::POST, "/control/behave", serde_json::to_vec(&behaviour)?).await.map(drop)
    }

    pub async fn stats(&self) -> anyhow::Result<Stats> {
        self.send(Method::GET, "/control/stats", Bytes::new()).await?.json()
    }

    pub async fn reset_stats(&self) -> anyhow::Result<()> {
        self.send(Method::POST, "/control/stats/reset", Bytes::new()).await.map(drop)
    }

    async fn send(
        &self,
        method: Method,
        target: &str,
        body: impl Into<Bytes>,
    ) -> anyhow::Result<HttpResponse> {
        let what = format!("{method} {target} of the origin");
        let ask = HttpRequest { method, body: body.into(), ..HttpRequest::get(self.address, "", target) };
        let answer = self.client.ask(&ask).await.with_context(|| what.clone())?;
        let text = || String::from_utf8_lossy(&answer.body[..answer.body.len().min(500)]).into_owned();
        ensure!(answer.status.is_success(), "{what}: {}: {}", answer.status, text());
        Ok(answer)
    }
}
