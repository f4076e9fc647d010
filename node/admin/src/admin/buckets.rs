//! `/v1/buckets`: the files and the releases of a service's bucket.

use std::time::Duration;

use axum::{
    Json,
    body::{Body, HttpBody},
    extract::{FromRequestParts, Path},
    response::IntoResponse,
};
use futures_util::StreamExt;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, header, request::Parts};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_base::access_log::timestamp;
use starling_bucket::{
    BlockId, Bucket, BucketError, Condition, Copies, File, Inventory, Receipt, Released, SiteResponse,
    Summary, check_key,
};
use tokio::sync::Semaphore;

use super::{
    Answer, Api, ApiError, Empty, JsonBody, Params, Permit, describe::Describe, extract::json_within,
};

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

/// The bucket of a request whose token may use it, and the path or block id in its URL.
pub(super) struct Authorised(Bucket, String);

impl Describe for Authorised {}

impl FromRequestParts<Api> for Authorised {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self, ApiError> {
        let captures = Path::<Vec<String>>::from_request_parts(parts, api).await;
        let Path(captures) = captures.map_err(|error| ApiError::bad_request("path", error.body_text()))?;
        let mut captures = captures.into_iter();
        let service = captures.next().unwrap_or_default();
        let permit = parts.extensions.get::<Permit>().expect("bucket routes need a token");
        if let Some(owner) = service.strip_suffix(starling_bucket::FUNCTIONS_SUFFIX) {
            // A deployment uploads blocks. All else is for backups.
            let is_upload = matches!(parts.uri.path().split('/').nth(4), Some("missing" | "blocks"));
            if !(permit.is_admin() || (is_upload && permit.may_edit(owner))) {
                return Err(ApiError::forbidden(format!("this token is not for the functions of {owner:?}")));
            }
        } else {
            permit.demand(&service)?;
        }
        let bucket = match parts.method {
            Method::PUT | Method::POST => api.state.buckets.open(&service)?,
            _ => api.state.buckets.open_retained(&service)?,
        };
        Ok(Self(bucket, captures.next().unwrap_or_default()))
    }
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ListQuery {
    prefix: String,
    after: String,
    #[schemars(range(min = 1, max = LIST_MAX), extend("default" = 1_000))]
    limit: Option<usize>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "BlockList")]
pub(super) struct MissingBody {
    blocks: Vec<BlockId>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Rollback")]
pub(super) struct RollbackBody {
    release: Option<u64>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct FileQuery {
    /// A kept release. The default is the one that is served.
    release: Option<u64>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct FileList {
    files: Vec<FileInfo>,
    /// The `after` of the next page.
    next: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct FileInfo {
    path: String,
    bytes: u64,
    etag: String,
    modified_at: String,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct MissingBlocks {
    missing: Vec<BlockId>,
    renew_ms: u64,
    /// Why the missing blocks will not fit, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    no_room: Option<String>,
}

type Written<T = Receipt> = (StatusCode, Json<T>);

pub(super) async fn summary(Authorised(bucket, _): Authorised) -> Answer<Json<Summary>> {
    Ok(Json(bucket.summary().await?))
}

pub(super) async fn copies(Authorised(bucket, _): Authorised) -> Answer<Json<Copies>> {
    Ok(Json(bucket.copies().await?))
}

pub(super) async fn list(
    Authorised(bucket, _): Authorised,
    Params(query): Params<ListQuery>,
) -> Answer<Json<FileList>> {
    let ListQuery { prefix, after, limit } = query;
    let limit = limit.unwrap_or(1_000);
    if !(1..=LIST_MAX).contains(&limit) {
        return Err(ApiError::field("limit", format!("give 1 to {LIST_MAX}")));
    }
    let found = bucket.list(&prefix, &after, limit + 1).await?;
    let next = (found.len() > limit).then(|| found[limit - 1].0.clone());
    let files = found.into_iter().take(limit).map(|(path, file)| FileInfo {
        path,
        bytes: file.content.bytes,
        etag: file.etag,
        modified_at: timestamp(file.modified_ms),
    });
    Ok(Json(FileList { files: files.collect(), next }))
}

pub(super) async fn download(
    Authorised(bucket, key): Authorised,
    Params(FileQuery { release }): Params<FileQuery>,
    method: Method,
    asked: HeaderMap,
) -> Answer {
    let file = match release {
        Some(release) => bucket.get_in(release, &key).await?,
        None => bucket.get(&key).await?,
    };
    let file = file.ok_or_else(|| BucketError::NotFound(format!("the bucket has no file {key:?}")))?;
    let SiteResponse { status, mut headers, body } = bucket.respond(&key, &file, &method, &asked).await?;
    // An uploaded page must not run scripts with the origin of the admin API.
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
    Ok((status, headers, Body::from_stream(body)).into_response())
}

pub(super) async fn upload(
    Authorised(bucket, key): Authorised,
    headers: HeaderMap,
    body: Body,
) -> Answer<([(HeaderName, String); 1], Written)> {
    check_key(&key)?;
    if headers.contains_key(header::CONTENT_RANGE) {
        // RFC 9110 section 14.5: the part must not be taken for the whole.
        return Err(ApiError::bad_request("invalid", "a PUT replaces the whole file: send no Content-Range"));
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
    Ok((etag, acknowledged(bucket.put(&key, file, condition).await?)))
}

pub(super) async fn delete(Authorised(bucket, key): Authorised, headers: HeaderMap) -> Answer<Written> {
    if condition(&headers)? != Condition::Always {
        return Err(BucketError::Invalid("a DELETE takes no condition".to_owned()).into());
    }
    Ok(acknowledged(bucket.delete(&[key]).await?))
}

pub(super) async fn missing(
    Authorised(bucket, _): Authorised,
    JsonBody(body): JsonBody<MissingBody>,
) -> Answer<Json<MissingBlocks>> {
    let missing = bucket.missing(&body.blocks).await;
    let no_room = match missing.iter().map(BlockId::bytes).sum() {
        0 => None,
        bytes => bucket.check_room(bytes).await.err().map(|error| error.to_string()),
    };
    Ok(Json(MissingBlocks { missing, renew_ms: bucket.renew_every().as_millis() as u64, no_room }))
}

pub(super) async fn upload_block(Authorised(bucket, id): Authorised, body: Body) -> Answer<Json<Empty>> {
    bucket.upload_block(id.parse()?, body.into_data_stream()).await?;
    Ok(Json(Empty {}))
}

pub(super) async fn download_block(Authorised(bucket, id): Authorised) -> Answer {
    Ok(Box::pin(bucket.block(id.parse()?)).await?.into_response())
}

pub(super) async fn inventory(Authorised(bucket, _): Authorised) -> Answer<Json<Inventory>> {
    Ok(Json(Box::pin(bucket.inventory()).await?))
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct RestoreBody {
    /// The `head` of the inventory.
    head: String,
    /// Serve its files as a new release, whatever the bucket has.
    #[serde(default)]
    overwrite: bool,
    /// Overwrite only these files.
    paths: Option<Vec<String>>,
}

pub(super) async fn restore(
    Authorised(bucket, _): Authorised,
    JsonBody(body): JsonBody<RestoreBody>,
) -> Answer<Written> {
    Ok(acknowledged(match body.paths {
        Some(paths) => bucket.restore_files(&body.head, paths).await?,
        None if body.overwrite => bucket.restore_release(&body.head).await?,
        None if bucket.has_seen(&body.head)? => {
            let message = "the bucket has had all writes of the backup";
            return Err(ApiError::new(StatusCode::PRECONDITION_FAILED, "restored-already", message));
        }
        None => bucket.restore(body.head).await?,
    }))
}

pub(super) async fn release(
    Authorised(bucket, _): Authorised,
    request: Request<Body>,
) -> Answer<Written<Released>> {
    let _turn = MANIFESTS.acquire().await;
    let released = bucket.release(json_within(request, MANIFEST_BYTES_MAX, MANIFEST_TIMEOUT).await?).await?;
    if released.receipt.is_none() {
        super::audit::skip();
    }
    Ok(committed(released.receipt.as_ref().is_none_or(|receipt| receipt.complete), released))
}

pub(super) async fn rollback(
    Authorised(bucket, _): Authorised,
    JsonBody(body): JsonBody<RollbackBody>,
) -> Answer<Written> {
    Ok(acknowledged(bucket.rollback(body.release).await?))
}

pub(super) async fn clear(Authorised(bucket, _): Authorised) -> Answer<Written> {
    Ok(acknowledged(bucket.clear().await?))
}

pub(super) async fn move_home(Authorised(bucket, _): Authorised, _: JsonBody<Empty>) -> Answer<Written> {
    Ok(acknowledged(bucket.move_home().await?))
}

fn acknowledged(receipt: Receipt) -> Written {
    committed(receipt.complete, receipt)
}

fn committed<T>(is_complete: bool, body: T) -> Written<T> {
    (if is_complete { StatusCode::OK } else { StatusCode::ACCEPTED }, Json(body))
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
