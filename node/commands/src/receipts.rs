//! The list that `starling receipts` shows.

use futures_util::{StreamExt, stream};
use http::StatusCode;
use serde_json::{Value, json};

use super::{Client, ClientError, NETWORK_TIMEOUT, purge::receipt_path};

/// Receipts that are requested at a time.
const CONCURRENCY: usize = 16;

/// Returns the last purges of the mesh, each with the fields of its receipt.
pub(super) async fn list(client: &Client) -> Result<Value, ClientError> {
    let mut recent = match client.get("/v1/mesh/purges", NETWORK_TIMEOUT).await {
        // A token that may only purge, or an earlier release, still lists the purges that were sent to this node.
        Err(ClientError::Refused { status: StatusCode::FORBIDDEN | StatusCode::NOT_FOUND, .. }) => {
            return client.get("/v1/purges", NETWORK_TIMEOUT).await;
        }
        recent => recent?,
    };
    let purges = recent["purges"].as_array_mut().map(std::mem::take).unwrap_or_default();
    let purges: Vec<_> =
        stream::iter(purges).map(|purge| with_receipt(client, purge)).buffered(CONCURRENCY).collect().await;
    Ok(json!({ "purges": purges.into_iter().collect::<Result<Vec<_>, _>>()? }))
}

async fn with_receipt(client: &Client, mut purge: Value) -> Result<Value, ClientError> {
    let Some(id) = purge["id"].as_str().and_then(|id| id.parse().ok()) else { return Ok(purge) };
    let receipt = match client.get(&receipt_path(&id, None), NETWORK_TIMEOUT).await {
        // The log has dropped the entry meanwhile.
        Err(ClientError::Refused { status: StatusCode::NOT_FOUND, .. }) => {
            json!({ "complete": false, "fenced": false, "applied": [], "missing": [] })
        }
        receipt => receipt?,
    };
    if let (Value::Object(fields), Value::Object(receipt)) = (&mut purge, receipt) {
        fields.extend(receipt);
    }
    Ok(purge)
}
