//! PutObject, CopyObject, DeleteObject and DeleteObjects.

use axum::response::{IntoResponse, Response};
use http::{HeaderMap, StatusCode};
use serde::Deserialize;
use starling_bucket::{Condition, File, check_key};

use super::{
    call::{Call, PAGE_MAX, set_field},
    error::{Result, S3Error},
    payload::Payload,
    read::{STORED_FIELDS, Source, is_stored},
    xml::Xml,
};
use crate::admin::audit;

const METADATA_BYTES_MAX: usize = 4096;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Delete {
    object: Vec<Object>,
    #[serde(default)]
    quiet: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Object {
    key: String,
    version_id: Option<String>,
    e_tag: Option<String>,
    size: Option<String>,
    last_modified_time: Option<String>,
}

pub(super) async fn put(call: &Call, payload: Payload<'_>) -> Result<Response> {
    let (headers, condition) = (metadata(call)?, condition(call)?);
    let (file, checksums) = payload.store(&call.bucket).await?;
    let receipt = commit(call, File { headers, ..file }, condition).await?;
    Ok((checksums, receipt).into_response())
}

pub(super) async fn copy(call: Call) -> Result<(HeaderMap, Xml)> {
    let condition = condition(&call)?;
    let source = Source::open(&call).await?;
    let headers = match call.field("x-amz-metadata-directive") {
        Some("REPLACE") => metadata(&call)?,
        _ => source.file.headers.clone(),
    };
    let file = match source.is_in_same_bucket {
        true => source.file,
        false => source.copy(0..source.file.content.bytes, &call.bucket).await?,
    };
    let result = Xml::new("CopyObjectResult").version(&file.etag, call.now_ms);
    Ok((commit(&call, File { headers, ..file }, condition).await?, result))
}

pub(super) async fn delete(call: &Call) -> Result<Response> {
    if call.headers.keys().any(|name| name.as_str().contains("if-match")) {
        return Err(S3Error::not_implemented("a conditional delete"));
    }
    call.bucket.delete(std::slice::from_ref(&call.key)).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(super) async fn delete_many(call: &Call, payload: Payload<'_>) -> Result<Response> {
    let Delete { object: objects, quiet } = payload.document().await?;
    if objects.len() > PAGE_MAX {
        return Err(S3Error::bad_request(
            "MalformedXML",
            format!("a request deletes at most {PAGE_MAX} keys"),
        ));
    }
    if objects.iter().any(|object| object.version_id.as_deref().is_some_and(|id| id != "null")) {
        return Err(S3Error::not_implemented("VersionId"));
    }
    if objects
        .iter()
        .any(|object| object.e_tag.is_some() || object.size.is_some() || object.last_modified_time.is_some())
    {
        return Err(S3Error::not_implemented("a conditional delete"));
    }
    let keys: Vec<String> = objects.into_iter().map(|object| object.key).collect();
    audit::note(None, format!("{} keys: {}", keys.len(), keys.join(", ")));
    call.bucket.delete(&keys).await?;
    let deleted = keys.iter().filter(|_| !quiet).map(|key| Xml::new("Deleted").text("Key", key));
    Ok(Xml::new("DeleteResult").children(deleted).into_response())
}

/// Makes a file visible under the request's key, and returns its receipt as response fields.
pub(super) async fn commit(call: &Call, file: File, condition: Condition) -> Result<HeaderMap> {
    let receipt = call.bucket.put(&call.key, file, condition).await?;
    let mut fields = HeaderMap::new();
    set_field(&mut fields, "starling-copies", &receipt.copies.to_string());
    set_field(&mut fields, "starling-pops", &receipt.pops.to_string());
    set_field(&mut fields, "starling-complete", &receipt.complete.to_string());
    Ok(fields)
}

pub(super) fn condition(call: &Call) -> Result<Condition> {
    match (call.field("if-match"), call.field("if-none-match")) {
        (None, None) => Ok(Condition::Always),
        (Some(etag), None) => Ok(Condition::Matches(etag.trim_matches('"').to_owned())),
        (None, Some("*")) => Ok(Condition::Absent),
        _ => Err(S3Error::not_implemented("a condition other than If-Match or If-None-Match: *")),
    }
}

/// The fields to store with a new object. Their size and the key's are checked here, before the body is read.
pub(super) fn metadata(call: &Call) -> Result<Vec<(String, String)>> {
    check_key(&call.key).map_err(|error| S3Error::bad_request("KeyTooLongError", error.to_string()))?;
    let mut stored = Vec::new();
    for name in call.headers.keys().filter(|name| is_stored(name.as_str())) {
        let values = call.headers.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
        let mut value = values.collect::<Vec<_>>().join(",");
        if name == "content-encoding" {
            let codings = value.split(',').map(str::trim).filter(|coding| *coding != "aws-chunked");
            value = codings.collect::<Vec<_>>().join(", ");
        }
        if !value.is_empty() || !STORED_FIELDS.contains(&name.as_str()) {
            stored.push((name.to_string(), value));
        }
    }
    if stored.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > METADATA_BYTES_MAX {
        let message = format!("an object has at most {METADATA_BYTES_MAX} bytes of metadata");
        return Err(S3Error::bad_request("MetadataTooLarge", message));
    }
    Ok(stored)
}
