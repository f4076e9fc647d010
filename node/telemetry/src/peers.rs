//! The calls between nodes. They are JSON inside [`Call::Telemetry`], so that a later release can add members.

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use starling_link::{AskErrorKind, Link, Peer};
use starling_proto::{
    NodeId,
    members::View,
    wire::{Call, Refusal, Reply},
};

use super::{
    alerts::{History, Survey},
    tail::Poll,
};

const CALL_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    /// Asks for the lines that were collected for a follower.
    Tail(Poll),
    /// Asks whether the node could evaluate alerts.
    HasWebhook,
    /// Asks for the input to the alert rules.
    Observe(Survey),
    /// Hands over the evaluator's alerts.
    Alerts(History),
}

#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    #[error("it runs an earlier release")]
    Unsupported,
    #[error("{0}")]
    Failed(String),
}

/// The other nodes.
#[derive(Clone)]
pub struct Peers {
    /// The mesh as this node sees it now.
    pub view: Arc<dyn Fn() -> Arc<View> + Send + Sync>,
    /// `None` on a standalone node.
    pub link: Option<Link>,
}

impl Peers {
    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        node: NodeId,
        request: &Request,
    ) -> Result<T, CallError> {
        let (Some(link), Some(peer)) = (&self.link, Peer::of(&(self.view)(), node)) else {
            return Err(CallError::Failed("it has left the mesh".to_owned()));
        };
        let call = Call::Telemetry(serde_json::to_vec(request).expect("keys are strings").into());
        match link.call(peer, call, CALL_TIMEOUT).await.map_err(|error| error.kind) {
            Ok(Reply::Telemetry(reply)) => {
                serde_json::from_slice(&reply).map_err(|error| CallError::Failed(error.to_string()))
            }
            Ok(Reply::Refused(Refusal::NotServed)) | Err(AskErrorKind::Refused(Refusal::NotServed)) => {
                Err(CallError::Unsupported)
            }
            Ok(Reply::Refused(refusal)) => Err(CallError::Failed(refusal.to_string())),
            Ok(_) => Err(CallError::Failed("it answers something else".to_owned())),
            Err(kind) => Err(CallError::Failed(kind.to_string())),
        }
    }
}
