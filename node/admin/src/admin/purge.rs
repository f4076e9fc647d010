//! The handlers for purges and receipts.

mod mistakes;
pub(super) mod preview;
pub(super) mod selectors;

use std::time::Duration;

use axum::{
    Json,
    extract::{Path, rejection::PathRejection},
};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use schemars::JsonSchema;
use serde::Deserialize;
use starling_api::purge::{PurgeBody, ReceiptList, ReceiptReport};
use starling_cluster::purges::Timeouts;
use starling_proto::purge::EntryId;

use self::selectors::{checked, named_timeout};
use super::{Answer, Api, ApiError, JsonBody, Params, Permit, Wait};

/// The field that carries an idempotency key (draft-ietf-httpapi-idempotency-key-header).
pub(super) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

pub(super) async fn create(
    api: Api,
    permit: Permit,
    headers: HeaderMap,
    JsonBody(mut body): JsonBody<PurgeBody>,
) -> Answer<(StatusCode, Json<ReceiptReport>)> {
    take_key(&mut body, &headers)?;
    let services = api.state.service_views();
    let receipt = api.purge(checked(body, &services, &permit, api.timeouts())?).await?;
    let status = if receipt.id.is_some() { StatusCode::OK } else { StatusCode::ACCEPTED };
    Ok((status, Json(ReceiptReport::new(receipt, &(api.state.view)()))))
}

/// A receipt does not show what was purged, so the token of any service may read it.
pub(super) async fn receipt(
    api: Api,
    path: Result<Path<String>, PathRejection>,
    Params(query): Params<ReceiptQuery>,
) -> Answer<Json<ReceiptReport>> {
    let Path(text) = path.map_err(|error| ApiError::bad_request("id", error.body_text()))?;
    let (id, (wait, timeout)) = (id(&text)?, query.wait(api.timeouts())?);
    let receipt = api.receipt(id, wait, timeout).await?;
    let receipt = receipt.ok_or_else(|| ApiError::not_found(format!("no purge {text} is known here")))?;
    Ok(Json(ReceiptReport::new(receipt, &(api.state.view)())))
}

pub(super) async fn receipts(api: Api) -> Answer<Json<ReceiptList>> {
    let view = (api.state.view)();
    let purges = api.state.purges.receipts().into_iter().map(|receipt| ReceiptReport::new(receipt, &view));
    Ok(Json(ReceiptList { purges: purges.collect() }))
}

/// Copies the idempotency key from the header into the body.
fn take_key(body: &mut PurgeBody, headers: &HeaderMap) -> Result<(), ApiError> {
    let wrong = |why: &str| ApiError::field(IDEMPOTENCY_KEY.as_str(), why);
    let mut values = headers.get_all(IDEMPOTENCY_KEY).iter();
    let Some(value) = values.next() else { return Ok(()) };
    if values.next().is_some() {
        return Err(wrong("the header appears more than once"));
    }
    let key = header_key(value).ok_or_else(|| wrong("write it as text in quotes, such as \"8e03978e\""))?;
    match &body.idempotency_key {
        Some(other) if *other != key => Err(wrong("the body has another idempotency_key: give one of them")),
        _ => {
            body.idempotency_key = Some(key);
            Ok(())
        }
    }
}

/// The draft demands a string of RFC 8941 section 3.3.3. Many clients omit the quotes, so they are optional.
fn header_key(value: &HeaderValue) -> Option<String> {
    let text = value.to_str().ok()?.trim();
    let Some(rest) = text.strip_prefix('"') else {
        return (!text.contains(['"', '\\'])).then(|| text.to_owned());
    };
    let inner = rest.strip_suffix('"')?;
    let mut key = String::with_capacity(inner.len());
    let mut chars = inner.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => key.push(chars.next().filter(|c| matches!(c, '"' | '\\'))?),
            '"' => return None,
            c => key.push(c),
        }
    }
    Some(key)
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ReceiptQuery {
    /// The state to wait for. Without it, the node answers at once.
    #[schemars(with = "Option<String>", extend("enum" = ["applied", "fenced"]))]
    wait: Option<Wait>,
    /// The longest wait. It requires `wait`. The default is that of a purge.
    #[schemars(range(max = 60_000))]
    timeout_ms: Option<u64>,
}

impl ReceiptQuery {
    /// The state to wait for, and the timeout.
    pub fn wait(&self, timeouts: Timeouts) -> Result<(Wait, Duration), ApiError> {
        match self.wait {
            Some(wait @ (Wait::Applied | Wait::Fenced)) => {
                Ok((wait, named_timeout(self.timeout_ms)?.unwrap_or(timeouts.default_for(wait))))
            }
            Some(Wait::Accepted | Wait::Committed) => {
                let message =
                    "a purge with an id is already committed: wait for `applied` or `fenced`, or for nothing";
                Err(ApiError::field("wait", message))
            }
            None if self.timeout_ms.is_some() => {
                Err(ApiError::field("timeout_ms", "a timeout needs a state to wait for: give `wait` too"))
            }
            None => Ok((Wait::Committed, Duration::ZERO)),
        }
    }
}

/// The id of a purge, as a path names it.
pub(super) fn id(text: &str) -> Result<EntryId, ApiError> {
    let is_plain =
        text.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.' | b':' | b'/'));
    let id = text.parse::<EntryId>().map_err(|error| error.to_string());
    id.and_then(|id| {
        let is_one = is_plain && !id.region.as_str().contains('/');
        is_one.then_some(id).ok_or_else(|| format!("{text:?} names no purge: an id is `region/epoch/index`"))
    })
    .map_err(|message| ApiError::bad_request("id", message))
}
