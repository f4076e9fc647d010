//! GetObject, HeadObject, and the source of a copy.

use std::{
    ops::Range,
    time::{Duration, SystemTime},
};

use axum::{
    body::Body,
    response::{IntoResponse, Response},
};
use futures_util::TryStreamExt;
use http::{HeaderMap, Method, StatusCode, header};
use md5::{Digest, Md5};
use starling_bucket::{Bucket, File, content_type};

use super::{
    call::{Call, bucket_and_key, set_field},
    error::{Result, S3Error},
    xml::{Xml, quoted},
};

/// The request fields that are stored with an object, beside `x-amz-meta-*`.
pub(super) const STORED_FIELDS: [&str; 6] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
];

pub(super) async fn get(call: &Call, method: &Method) -> Result<Response> {
    let file = find(&call.bucket, &call.key).await?;
    let mut fields = response_fields(call, &file);
    if !is_modified(call, "", &file)? {
        return Ok((StatusCode::NOT_MODIFIED, fields).into_response());
    }
    let range =
        [header::RANGE, header::IF_RANGE].map(|name| Some((name.clone(), call.headers.get(name)?.clone())));
    let range = range.into_iter().flatten().collect();
    let mut response = call.bucket.respond(&call.key, &file, method, &range).await?;
    if response.status == StatusCode::RANGE_NOT_SATISFIABLE {
        let message = format!("the object has {} bytes", file.content.bytes);
        return Err(S3Error::new(response.status, "InvalidRange", message));
    }
    for name in [header::CONTENT_LENGTH, header::CONTENT_RANGE] {
        fields.extend(response.headers.remove(&name).map(|value| (name, value)));
    }
    Ok((response.status, fields, Body::from_stream(response.body)).into_response())
}

/// Objects have no tags. The AWS command line asks for them before it copies an object in parts.
pub(super) async fn tags(call: &Call) -> Result<Response> {
    find(&call.bucket, &call.key).await?;
    Ok(Xml::new("Tagging").child(Xml::new("TagSet")).into_response())
}

/// The object that `x-amz-copy-source` names.
pub(super) struct Source {
    pub file: File,
    pub is_in_same_bucket: bool,
    bucket: Bucket,
}

impl Source {
    pub async fn open(call: &Call) -> Result<Self> {
        let source = call.field("x-amz-copy-source").unwrap_or_default().trim_end_matches("?versionId=null");
        if source.contains("?versionId=") {
            return Err(S3Error::not_implemented("versionId"));
        }
        let (name, key) = bucket_and_key(source)?;
        call.permit.demand(&name)?;
        let bucket = call.buckets.open(&name)?;
        let file = find(&bucket, &key).await?;
        if !is_modified(call, "x-amz-copy-source-", &file)? {
            return Err(S3Error::precondition());
        }
        Ok(Self { file, is_in_same_bucket: name == call.name, bucket })
    }

    /// Uploads a range of it, as a file whose ETag is its MD5.
    pub async fn copy(&self, range: Range<u64>, to: &Bucket) -> Result<File> {
        let (mut md5, length) = (Md5::new(), range.end - range.start);
        let body = self.bucket.read(&self.file.content, range).await?;
        // A source that fails is the server's fault, not a bad request body.
        let mut failure = None;
        let body =
            body.inspect_ok(|bytes| md5.update(bytes)).map_err(|error| failure.insert(error).to_string());
        let content = to.upload(body, Some(length)).await;
        let content = content.map_err(|error| failure.unwrap_or(error))?;
        Ok(File { etag: hex::encode(md5.finalize()), ..File::new(content) })
    }
}

async fn find(bucket: &Bucket, key: &str) -> Result<File> {
    let absent =
        || S3Error::new(StatusCode::NOT_FOUND, "NoSuchKey", format!("the key {key:?} does not exist"));
    bucket.get(key).await?.ok_or_else(absent)
}

fn response_fields(call: &Call, file: &File) -> HeaderMap {
    let mut fields = HeaderMap::new();
    let mut set = |name: &str, value: &str| set_field(&mut fields, name, value);
    set("content-type", content_type(&call.key));
    // A release may give a file any field, such as `Set-Cookie`. Those are for the site's visitors.
    for (name, value) in file.headers.iter().filter(|(name, _)| is_stored(name)) {
        set(name, value);
    }
    for name in STORED_FIELDS {
        if let Some(value) = call.query.get(&format!("response-{name}")) {
            set(name, value);
        }
    }
    set("etag", &quoted(&file.etag));
    set("last-modified", &httpdate::fmt_http_date(modified(file)));
    set("accept-ranges", "bytes");
    // An uploaded page must not run scripts in the origin of the admin API.
    set("content-security-policy", "sandbox");
    set("x-content-type-options", "nosniff");
    fields
}

/// Evaluates the conditional fields that begin with `prefix`, in the order of RFC 9110 section 13.2.2.
fn is_modified(call: &Call, prefix: &str, file: &File) -> Result<bool> {
    let field = |name: &str| call.field(&format!("{prefix}{name}"));
    let matches = |name| {
        let mut etags = field(name)?.split(',').map(str::trim);
        Some(etags.any(|etag| etag == "*" || etag.trim_matches('"') == file.etag))
    };
    let is_unchanged = |name| Some(modified(file) <= httpdate::parse_http_date(field(name)?).ok()?);
    if matches("if-match").or_else(|| is_unchanged("if-unmodified-since")) == Some(false) {
        return Err(S3Error::precondition());
    }
    Ok(matches("if-none-match").or_else(|| is_unchanged("if-modified-since")) != Some(true))
}

fn modified(file: &File) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(file.modified_ms / 1000)
}

pub(super) fn is_stored(name: &str) -> bool {
    STORED_FIELDS.contains(&name) || name.starts_with("x-amz-meta-")
}
