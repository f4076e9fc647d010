//! The admin API of one node.

use std::{net::SocketAddr, time::Duration};

use anyhow::{Context, anyhow, ensure};
use http::Method;

use crate::client::{Client, HttpRequest, HttpResponse, RequestError};

/// Nodes answer GET requests from memory.
const GET_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub struct Admin {
    pub address: SocketAddr,
    pub token: Option<String>,
    pub(super) client: Client,
}

impl Admin {
    /// `GET path` as JSON.
    pub async fn get<T: serde::de::DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        self.get_in(path, GET_TIMEOUT).await?.json().with_context(|| self.of(path))
    }

    /// The sum of all series of a metric. It is 0 if the node has none.
    pub async fn metric(&self, name: &str) -> anyhow::Result<f64> {
        let answer = self.get_in("/metrics", GET_TIMEOUT).await?;
        ensure!(answer.status.is_success(), "{}: {}", self.of("/metrics"), answer.status);
        let text = String::from_utf8_lossy(&answer.body);
        let series = text.lines().filter(|line| line.split(['{', ' ']).next() == Some(name));
        Ok(series.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum())
    }

    /// Posts JSON, and returns the response whatever its status.
    pub async fn post(&self, path: &str, body: &serde_json::Value) -> Result<HttpResponse, RequestError> {
        let mut ask = self.ask(path).field("content-type", "application/json");
        ask.method = Method::POST;
        ask.body = body.to_string().into();
        self.client.ask(&ask).await
    }

    /// Sends a request that began as [`ask`](Self::ask).
    pub async fn send(&self, ask: &HttpRequest) -> Result<HttpResponse, RequestError> {
        self.client.ask(ask).await
    }

    /// `GET path` of a node that may be dead, or paused.
    pub(super) async fn get_in(&self, path: &str, timeout: Duration) -> anyhow::Result<HttpResponse> {
        let ask = self.ask(path);
        let asked = tokio::time::timeout(timeout, async {
            match self.client.ask(&ask).await {
                // The pooled connection is dead if the node has restarted.
                Err(error) if error.is_unanswered && !error.is_unsent => self.client.ask(&ask).await,
                answer => answer,
            }
        });
        match asked.await {
            Ok(answer) => answer.with_context(|| format!("GET {path}")),
            Err(_) => Err(anyhow!("no answer within {timeout:?}")).with_context(|| self.of(path)),
        }
    }

    /// A `GET path` with the token.
    pub fn ask(&self, path: &str) -> HttpRequest {
        let ask = HttpRequest::get(self.address, "", path);
        match &self.token {
            Some(token) => ask.field("authorization", format!("Bearer {token}")),
            None => ask,
        }
    }

    fn of(&self, path: &str) -> String {
        format!("GET http://{}{path}", self.address)
    }
}
