//! `/v1/buckets`: the files and the releases of a service's bucket.

use std::time::Duration;

use axum::{
    Json, Router,
    body::{Body, HttpBody},
    extract::{FromRequestParts, Path, Query, State, rejection::QueryRejection},
    response::{IntoResponse, Response},
    routing::{get, post, put},
};
use futures_util::StreamExt;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header, request::Parts};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::Semaphore;

use super::{
    ApiError,
    routes::{Answer, Room, json, json_within, understood},
};
use crate::{
    access_log::timestamp,
    bucket::{BlockId, Bucket, BucketError, Condition, File, Receipt, SiteResponse, check_key},
    tokens::Scope,
};

/// Path and method of each route; the test of `openapi.json` reads this list.
#[cfg(test)]
pub(super) const ROUTES: [(&str, &str); 12] = [
    ("get", "/v1/buckets/{service}"),
    ("delete", "/v1/buckets/{service}"),
    ("get", "/v1/buckets/{service}/files"),
    ("get", "/v1/buckets/{service}/files/{*path}"),
    ("put", "/v1/buckets/{service}/files/{*path}"),
    ("delete", "/v1/buckets/{service}/files/{*path}"),
    ("post", "/v1/buckets/{service}/missing"),
    ("put", "/v1/buckets/{service}/blocks/{id}"),
    ("post", "/v1/buckets/{service}/releases"),
    ("post", "/v1/buckets/{service}/rollback"),
    ("get", "/v1/buckets/{service}/copies"),
    ("post", "/v1/buckets/{service}/home"),
];

const LIST_MAX: usize = 10_000;
const MANIFEST_BYTES_MAX: usize = 64 << 20;
const MANIFEST_TIMEOUT: Duration = Duration::from_secs(60);
/// A manifest is held in memory, so few are read at a time.
static MANIFESTS: Semaphore = Semaphore::const_new(4);
/// The rest of a refused upload is read for this long: many clients see no response until they have sent all of it.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);
/// The fields of a `PUT` that are served with the file.
const STORED_FIELDS: [&str; 9] = [
    "cache-control",
    "cache-tag",
    "cdn-cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
    "surrogate-key",
];

pub(super) fn routes() -> Router<Room> {
    Router::new()
        .route("/v1/buckets/{service}", get(summary).delete(clear))
        .route("/v1/buckets/{service}/files", get(list))
        .route("/v1/buckets/{service}/files/{*path}", get(download).put(upload).delete(delete))
        .route("/v1/buckets/{service}/missing", post(missing))
        .route("/v1/buckets/{service}/blocks/{id}", put(upload_block))
        .route("/v1/buckets/{service}/releases", post(release))
        .route("/v1/buckets/{service}/rollback", post(rollback))
        .route("/v1/buckets/{service}/copies", get(copies))
        .route("/v1/buckets/{service}/home", post(move_home))
}

/// The bucket of a request whose token may use it, and the path or block id in its URL.
struct Authorised(Bucket, String);

impl FromRequestParts<Room> for Authorised {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, room: &Room) -> Result<Self, ApiError> {
        let scopes: &[Scope] =
            if parts.method.is_safe() { &[Scope::Upload, Scope::Read] } else { &[Scope::Upload] };
        let permit = room.guard.check_any(&parts.headers, scopes)?;
        let captures = Path::<Vec<String>>::from_request_parts(parts, room).await;
        let Path(captures) =
            captures.map_err(|error| ApiError::new(StatusCode::BAD_REQUEST, "path", error.body_text()))?;
        let mut captures = captures.into_iter();
        let service = captures.next().unwrap_or_default();
        permit.demand(&service)?;
        let bucket = match parts.method {
            Method::PUT | Method::POST => room.state.buckets.open(&service)?,
            _ => room.state.buckets.open_retained(&service)?,
        };
        Ok(Self(bucket, captures.next().unwrap_or_default()))
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ListQuery {
    prefix: String,
    after: String,
    limit: Option<usize>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MissingBody {
    blocks: Vec<BlockId>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RollbackBody {
    release: Option<u64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HomeBody {}

async fn summary(Authorised(bucket, _): Authorised) -> Answer {
    Ok(Json(bucket.summary().await?).into_response())
}

async fn copies(Authorised(bucket, _): Authorised) -> Answer {
    Ok(Json(bucket.copies().await?).into_response())
}

async fn list(Authorised(bucket, _): Authorised, query: Result<Query<ListQuery>, QueryRejection>) -> Answer {
    let ListQuery { prefix, after, limit } = understood(query)?;
    let limit = limit.unwrap_or(1_000);
    if !(1..=LIST_MAX).contains(&limit) {
        return Err(ApiError::field("limit", format!("give 1 to {LIST_MAX}")));
    }
    let found = bucket.list(&prefix, &after, limit + 1).await?;
    let next = (found.len() > limit).then(|| &found[limit - 1].0);
    let files = found.iter().take(limit).map(|(path, file)| {
        let modified_at = timestamp(file.modified_ms);
        json!({ "path": path, "bytes": file.content.bytes, "etag": file.etag, "modified_at": modified_at })
    });
    Ok(Json(json!({ "files": files.collect::<Vec<_>>(), "next": next })).into_response())
}

async fn download(
    State(room): State<Room>,
    Authorised(bucket, key): Authorised,
    method: Method,
    asked: HeaderMap,
) -> Answer {
    // The scope `read` is for monitoring: it shows names and sizes, and no content.
    room.guard.check(&asked, Scope::Upload)?;
    let file = bucket
        .get(&key)
        .await?
        .ok_or_else(|| BucketError::NotFound(format!("the bucket has no file {key:?}")))?;
    let SiteResponse { status, mut headers, body } = bucket.respond(&key, &file, &method, &asked).await?;
    // An uploaded page must not run scripts with the origin of the admin API.
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
    Ok((status, headers, Body::from_stream(body)).into_response())
}

async fn upload(Authorised(bucket, key): Authorised, headers: HeaderMap, body: Body) -> Answer {
    check_key(&key)?;
    if headers.contains_key(header::CONTENT_RANGE) {
        // RFC 9110 section 14.5: the part must not be taken for the whole.
        return Err(ApiError::new(
            StatusCode::BAD_REQUEST,
            "invalid",
            "a PUT replaces the whole file: send no Content-Range",
        ));
    }
    let condition = condition(&headers)?;
    let length = body.size_hint().exact();
    let mut body = body.into_data_stream().fuse();
    let content = bucket.upload(&mut body, length).await;
    if content.is_err()
        && !matches!(content, Err(BucketError::Body(_)))
        && !headers.contains_key(header::EXPECT)
    {
        let discard = async { while let Some(Ok(_)) = body.next().await {} };
        // The connection is closed if more is left.
        let _ = tokio::time::timeout(DISCARD_TIMEOUT, discard).await;
    }
    let file = File { headers: stored_fields(&headers), ..File::new(content?) };
    let etag = [(header::ETAG, format!("\"{}\"", file.etag))];
    Ok((etag, acknowledged(&bucket.put(&key, file, condition).await?)).into_response())
}

async fn delete(Authorised(bucket, key): Authorised, headers: HeaderMap) -> Answer {
    if condition(&headers)? != Condition::Always {
        return Err(BucketError::Invalid("a DELETE takes no condition".to_owned()).into());
    }
    Ok(acknowledged(&bucket.delete(&[key]).await?))
}

async fn missing(Authorised(bucket, _): Authorised, request: Request<Body>) -> Answer {
    let MissingBody { blocks } = json(request).await?;
    let missing = bucket.missing(&blocks).await;
    Ok(Json(json!({ "missing": missing, "renew_ms": bucket.renew_every().as_millis() })).into_response())
}

async fn upload_block(Authorised(bucket, id): Authorised, body: Body) -> Answer {
    bucket.upload_block(id.parse()?, body.into_data_stream()).await?;
    Ok(Json(json!({})).into_response())
}

async fn release(Authorised(bucket, _): Authorised, request: Request<Body>) -> Answer {
    let _turn = MANIFESTS.acquire().await;
    let released = bucket.release(json_within(request, MANIFEST_BYTES_MAX, MANIFEST_TIMEOUT).await?).await?;
    Ok(committed(released.receipt.as_ref().is_none_or(|receipt| receipt.complete), &released))
}

async fn rollback(Authorised(bucket, _): Authorised, request: Request<Body>) -> Answer {
    let RollbackBody { release } = json(request).await?;
    Ok(acknowledged(&bucket.rollback(release).await?))
}

async fn clear(State(room): State<Room>, Authorised(bucket, _): Authorised, headers: HeaderMap) -> Answer {
    room.guard.check(&headers, Scope::Admin)?;
    Ok(acknowledged(&bucket.clear().await?))
}

async fn move_home(
    State(room): State<Room>,
    Authorised(bucket, _): Authorised,
    request: Request<Body>,
) -> Answer {
    room.guard.check(request.headers(), Scope::Admin)?;
    let HomeBody {} = json(request).await?;
    Ok(acknowledged(&bucket.move_home().await?))
}

fn acknowledged(receipt: &Receipt) -> Response {
    committed(receipt.complete, receipt)
}

fn committed(is_complete: bool, body: &impl Serialize) -> Response {
    (if is_complete { StatusCode::OK } else { StatusCode::ACCEPTED }, Json(body)).into_response()
}

fn condition(headers: &HeaderMap) -> Result<Condition, BucketError> {
    let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    match (text(header::IF_MATCH), text(header::IF_NONE_MATCH)) {
        (None, None) => Ok(Condition::Always),
        (None, Some("*")) => Ok(Condition::Absent),
        (Some(etag), None) if !etag.contains(',') => {
            Ok(Condition::Matches(etag.trim_matches('"').to_owned()))
        }
        _ => Err(BucketError::Invalid(
            "a condition is `If-None-Match: *`, or `If-Match` with one tag".to_owned(),
        )),
    }
}

fn stored_fields(headers: &HeaderMap) -> Vec<(String, String)> {
    let stored = headers.iter().filter(|(name, value)| {
        // `curl --data-binary` sends this type unless it is told another.
        STORED_FIELDS.contains(&name.as_str()) && *value != "application/x-www-form-urlencoded"
    });
    stored
        .map(|(name, value)| (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into_owned()))
        .collect()
}

impl From<BucketError> for ApiError {
    fn from(error: BucketError) -> Self {
        let (status, code) = match &error {
            BucketError::NoBucket(_) | BucketError::NotFound(_) => (StatusCode::NOT_FOUND, "not-found"),
            BucketError::Invalid(_) => (StatusCode::UNPROCESSABLE_ENTITY, "invalid"),
            BucketError::TooLarge(_) => (StatusCode::PAYLOAD_TOO_LARGE, "too-large"),
            BucketError::Body(_) => (StatusCode::BAD_REQUEST, "body"),
            BucketError::Precondition(_) => (StatusCode::PRECONDITION_FAILED, "precondition"),
            BucketError::Missing(_) => (StatusCode::CONFLICT, "missing-blocks"),
            BucketError::Full(_) => (StatusCode::INSUFFICIENT_STORAGE, "disk-full"),
            BucketError::Unavailable(_) => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            BucketError::Unknown(_) => (StatusCode::GATEWAY_TIMEOUT, "unknown"),
        };
        Self::new(status, code, error.to_string())
    }
}
