//! Akamai's Fast Purge API v3: by URL and by tag, `invalidate` for a soft purge and `delete` for a hard one.

use std::sync::Arc;

use axum::{
    Extension, Json,
    body::Body,
    extract::Path,
    response::{IntoResponse, Response},
};
use http::{Request, StatusCode, header};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use starling_api::purge::PurgeBody;

use super::{
    edgegrid::{self, Nonces},
    purging::received,
};
use crate::admin::{Answer, Api, ApiError, purge::selectors};

#[derive(Deserialize, JsonSchema)]
#[schemars(rename = "AkamaiPurge")]
pub(crate) struct Objects {
    objects: Vec<String>,
    /// The host of objects that are paths.
    hostname: Option<String>,
}

#[derive(Deserialize)]
pub(crate) struct Captures {
    action: String,
    kind: String,
    network: Option<String>,
}

pub(crate) async fn purge(
    api: Api,
    Extension(nonces): Extension<Arc<Nonces>>,
    Path(Captures { action, kind, network }): Path<Captures>,
    request: Request<Body>,
) -> Answer {
    let (head, body) = received(request).await?;
    let permit = edgegrid::permit(&api, &nonces, &head, &body)?;
    let body = named([&action, &kind, network.as_deref().unwrap_or("production")], &body)?;
    let services = api.state.service_views();
    let receipt = api.purge(selectors::request(&body, &services, &permit, api.timeouts())?).await?;
    let answer = json!({
        "httpStatus": 201,
        "detail": "Request accepted",
        "supportId": receipt.id,
        "purgeId": receipt.id,
        "estimatedSeconds": if receipt.complete { 0 } else { 5 },
    });
    Ok((StatusCode::CREATED, Json(answer)).into_response())
}

/// The purge that `/ccu/v3/{action}/{kind}/{network}` means.
fn named([action, kind, network]: [&str; 3], body: &[u8]) -> Result<PurgeBody, ApiError> {
    let wrong = |message: String| ApiError::bad_request("invalid", message);
    let soft = match action {
        "invalidate" => true,
        "delete" => false,
        _ => {
            return Err(ApiError::not_found("purge by `invalidate` or `delete`"));
        }
    };
    if network != "production" {
        return Err(wrong(format!("there is no network {network:?} here: the only network is `production`")));
    }
    if !matches!(kind, "url" | "tag") {
        return Err(wrong(format!("objects are named by `url` or `tag` here, not by {kind:?}")));
    }
    let Objects { objects, hostname } = serde_json::from_slice(body)
        .map_err(|error| wrong(format!("the body is not {{\"objects\": [\"...\"]}}: {error}")))?;
    let named = PurgeBody { soft, ..PurgeBody::default() };
    if kind == "tag" {
        return Ok(PurgeBody { tags: objects, ..named });
    }
    let host = hostname.unwrap_or_default();
    let url = |object: String| if object.starts_with('/') { format!("{host}{object}") } else { object };
    Ok(PurgeBody { urls: objects.into_iter().map(url).collect(), ..named })
}

pub(super) fn refusal(error: &ApiError) -> Response {
    let problem = json!({
        "supportId": format!("{:032x}", rand::random::<u128>()),
        "title": error.status.canonical_reason(),
        "httpStatus": error.status.as_u16(),
        "detail": error.message,
        "describedBy": "/v1/openapi.json",
    });
    (error.status, [(header::CONTENT_TYPE, "application/problem+json")], Json(problem)).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn strings(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|text| (*text).to_owned()).collect()
    }

    #[test]
    fn objects_are_urls_paths_of_a_host_or_tags() {
        let body = |path, text: &str| named(path, text.as_bytes()).ok();
        let urls = r#"{"objects": ["https://a.org/x", "/y?z"], "hostname": "b.org"}"#;
        let expected = PurgeBody {
            urls: strings(&["https://a.org/x", "b.org/y?z"]),
            soft: true,
            ..PurgeBody::default()
        };
        assert_eq!(body(["invalidate", "url", "production"], urls), Some(expected));
        let expected = PurgeBody { tags: strings(&["a", "b"]), ..PurgeBody::default() };
        assert_eq!(body(["delete", "tag", "production"], r#"{"objects": ["a", "b"]}"#), Some(expected));
        for path in [
            ["delete", "cpcode", "production"],
            ["delete", "url", "staging"],
            ["remove", "url", "production"],
        ] {
            assert_eq!(body(path, urls), None, "{path:?}");
        }
        assert_eq!(body(["delete", "url", "production"], r#"{"objects": [1]}"#), None);
    }
}
