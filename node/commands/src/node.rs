//! `starling ready` and `reload`.

use serde_json::json;

use super::{Client, ClientError, ClientOptions, DONE, FAILED, NETWORK_TIMEOUT, show};

pub(super) async fn ready(options: ClientOptions) -> Result<u8, ClientError> {
    let is_ready = Client::new(&options)?.is_ready().await?;
    let text = if is_ready { "ready" } else { "not ready: the node is starting or draining" };
    show::print_text(&json!({ "ready": is_ready }), options.json, text.to_owned());
    Ok(if is_ready { DONE } else { FAILED })
}

pub(super) async fn reload(options: ClientOptions) -> Result<u8, ClientError> {
    let answer = Client::of_one_node(&options)?.post("/v1/reload", &json!({}), NETWORK_TIMEOUT).await?;
    show::print(&answer, options.json, show::reloaded);
    Ok(DONE)
}
