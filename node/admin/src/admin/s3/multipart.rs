//! Multipart uploads.
//!
//! Their state is in the bucket's staging area, so parts are as durable as objects and any node can continue an upload:
//!
//! | staging key | file |
//! | --- | --- |
//! | `uploads/ID` | empty, with the object's metadata and its key |
//! | `parts/ID/NNNNN` | a part |

use std::{collections::BTreeMap, convert::Infallible, ops::Range};

use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::stream;
use http::{HeaderMap, StatusCode};
use md5::{Digest, Md5};
use percent_encoding::{percent_decode_str, utf8_percent_encode};
use serde::Deserialize;
use starling_base::access_log::timestamp;
use starling_bucket::{Bucket, Condition, File};

use super::{
    call::{Call, PAGE_MAX},
    error::{Result, S3Error},
    keep_alive::keep_alive,
    list::cut_page,
    payload::Payload,
    read::Source,
    write,
    xml::{Xml, quoted},
};
use crate::admin::sigv4;

const PARTS_MAX: usize = 10_000;
const UPLOADS: &str = "uploads/";
/// The field of an upload's file that holds the object's key, percent-encoded.
const KEY_FIELD: &str = "x-amz-key";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Completion {
    part: Vec<Part>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Part {
    part_number: usize,
    e_tag: String,
}

/// An upload that was created, and neither completed nor aborted.
struct Upload {
    staging: Bucket,
    id: String,
    metadata: Vec<(String, String)>,
}

pub(super) async fn create(call: &Call) -> Result<Response> {
    let mut headers = write::metadata(call)?;
    headers.push((KEY_FIELD.to_owned(), utf8_percent_encode(&call.key, sigv4::PATH).to_string()));
    // Ids sort by age, as the listing of uploads must.
    let id = format!("{:012x}{:016x}", call.now_ms, rand::random::<u64>());
    let staging = call.bucket.staging();
    let empty = staging.upload(stream::empty::<std::result::Result<Bytes, Infallible>>(), Some(0)).await?;
    staging.put(&format!("{UPLOADS}{id}"), File { headers, ..File::new(empty) }, Condition::Always).await?;
    Ok(result("InitiateMultipartUploadResult", call).text("UploadId", id).into_response())
}

pub(super) async fn upload_part(call: &Call, payload: Payload<'_>) -> Result<Response> {
    let (number, upload) = (part_number(call)?, Upload::open(call).await?);
    let (file, checksums) = payload.store(&upload.staging).await?;
    upload.staging.put(&upload.part_key(number), file, Condition::Always).await?;
    Ok(checksums.into_response())
}

pub(super) async fn copy_part(call: Call) -> Result<(HeaderMap, Xml)> {
    let (number, upload) = (part_number(&call)?, Upload::open(&call).await?);
    let source = Source::open(&call).await?;
    let total = source.file.content.bytes;
    let range = call.field("x-amz-copy-source-range").map_or(Some(0..total), |text| copy_range(text, total));
    let range = range
        .ok_or_else(|| S3Error::invalid(format!("the range is not within the source's {total} bytes")))?;
    let file = source.copy(range, &upload.staging).await?;
    let result = Xml::new("CopyPartResult").version(&file.etag, call.now_ms);
    upload.staging.put(&upload.part_key(number), file, Condition::Always).await?;
    Ok((HeaderMap::new(), result))
}

pub(super) async fn complete(call: Call, payload: Payload<'_>) -> Result<Response> {
    let Completion { part: parts } = payload.without_checksums().document().await?;
    if !parts.is_sorted_by(|one, next| one.part_number < next.part_number) {
        return Err(S3Error::bad_request("InvalidPartOrder", "the parts are not in ascending order"));
    }
    Ok(keep_alive(assemble(call, parts)).await)
}

async fn assemble(call: Call, parts: Vec<Part>) -> Result<(HeaderMap, Xml)> {
    let mut md5 = Md5::new();
    for part in &parts {
        md5.update(u128::from_str_radix(part.etag(), 16).map_err(|_| part.invalid())?.to_be_bytes());
    }
    let etag = format!("{}-{}", hex::encode(md5.finalize()), parts.len());
    let result = result("CompleteMultipartUploadResult", &call).text("ETag", quoted(&etag));
    let Some(upload) = Upload::find(&call).await? else {
        // A client that lost the answer asks again.
        let is_done = call.bucket.get(&call.key).await?.is_some_and(|file| file.etag == etag);
        return if is_done { Ok((HeaderMap::new(), result)) } else { Err(no_such_upload()) };
    };
    let stored = BTreeMap::from_iter(upload.parts(0, PARTS_MAX).await?);
    let mut contents = Vec::with_capacity(parts.len());
    for part in &parts {
        let file = stored.get(&part.part_number).filter(|file| file.etag == part.etag());
        contents.push(file.ok_or_else(|| part.invalid())?.content);
    }
    let content = call.bucket.concat(&contents).await?;
    let file = File { etag, headers: upload.metadata.clone(), ..File::new(content) };
    let receipt = write::commit(&call, file, write::condition(&call)?).await?;
    if let Err(error) = upload.remove().await {
        tracing::warn!(%error, bucket = call.name, "the parts of a completed upload stay until they expire");
    }
    Ok((receipt, result))
}

pub(super) async fn abort(call: &Call) -> Result<Response> {
    Upload::open(call).await?.remove().await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(super) async fn list_parts(call: &Call) -> Result<Response> {
    let upload = Upload::open(call).await?;
    let (after, size) = (call.number("part-number-marker", 0)?, call.page_size("max-parts")?);
    let mut parts = upload.parts(after.min(PARTS_MAX), size + 1).await?;
    let next = cut_page(&mut parts, size).map(|(number, _)| *number);
    Ok(result("ListPartsResult", call)
        .text("UploadId", upload.id)
        .text("PartNumberMarker", after)
        .text("MaxParts", size)
        .text("IsTruncated", next.is_some())
        .optional("NextPartNumberMarker", next)
        .children(parts.iter().map(|(number, file)| Xml::new("Part").text("PartNumber", number).file(file)))
        .into_response())
}

pub(super) async fn list_uploads(call: &Call) -> Result<Response> {
    let (after_key, after_id) = (call.parameter("key-marker"), call.parameter("upload-id-marker"));
    let (staging, size) = (call.bucket.staging(), call.page_size("max-uploads")?);
    // Uploads are stored by id and listed by key, so all are read and the first page is kept.
    let mut uploads = Vec::new();
    let mut cursor = String::new();
    loop {
        let files = staging.list(UPLOADS, &cursor, PAGE_MAX).await?;
        let Some((last, _)) = files.last() else { break };
        cursor.clone_from(last);
        for (name, file) in &files {
            let (key, id) = (object_key(file), &name[UPLOADS.len()..]);
            let is_after = *key > *after_key || (key == after_key && !after_id.is_empty() && id > after_id);
            if is_after && key.starts_with(call.parameter("prefix")) {
                uploads.push((key, id.to_owned(), file.modified_ms));
            }
        }
        uploads.sort();
        uploads.truncate(size + 1);
    }
    let next = cut_page(&mut uploads, size).cloned();
    let entries = uploads.into_iter().map(|(key, id, at_ms)| {
        Xml::new("Upload").text("Key", key).text("UploadId", id).text("Initiated", timestamp(at_ms))
    });
    Ok(Xml::new("ListMultipartUploadsResult")
        .text("Bucket", &call.name)
        .text("MaxUploads", size)
        .text("IsTruncated", next.is_some())
        .optional("NextKeyMarker", next.as_ref().map(|(key, ..)| key))
        .optional("NextUploadIdMarker", next.as_ref().map(|(_, id, _)| id))
        .children(entries)
        .into_response())
}

impl Upload {
    async fn open(call: &Call) -> Result<Self> {
        Self::find(call).await?.ok_or_else(no_such_upload)
    }

    async fn find(call: &Call) -> Result<Option<Self>> {
        let (staging, id) = (call.bucket.staging(), call.parameter("uploadId").to_owned());
        let file = staging.get(&format!("{UPLOADS}{id}")).await?;
        Ok(file.filter(|file| object_key(file) == call.key).map(|file| {
            let metadata = file.headers.into_iter().filter(|(name, _)| name != KEY_FIELD).collect();
            Self { staging, id, metadata }
        }))
    }

    fn part_key(&self, number: usize) -> String {
        format!("parts/{}/{number:05}", self.id)
    }

    async fn parts(&self, after: usize, limit: usize) -> Result<Vec<(usize, File)>> {
        let prefix = format!("parts/{}/", self.id);
        let files = self.staging.list(&prefix, &self.part_key(after), limit).await?;
        Ok(files
            .into_iter()
            .filter_map(|(key, file)| Some((key[prefix.len()..].parse().ok()?, file)))
            .collect())
    }

    async fn remove(&self) -> Result<()> {
        let parts = self.parts(0, PARTS_MAX).await?;
        let mut keys: Vec<_> = parts.iter().map(|(number, _)| self.part_key(*number)).collect();
        // A long list takes several log entries, and an upload that is still open must have all its parts.
        keys.insert(0, format!("{UPLOADS}{}", self.id));
        self.staging.delete(&keys).await?;
        Ok(())
    }
}

impl Part {
    fn etag(&self) -> &str {
        self.e_tag.trim().trim_matches('"')
    }

    fn invalid(&self) -> S3Error {
        S3Error::bad_request(
            "InvalidPart",
            format!("no part {} with this ETag was uploaded", self.part_number),
        )
    }
}

fn result(name: &'static str, call: &Call) -> Xml {
    Xml::new(name).text("Bucket", &call.name).text("Key", &call.key)
}

fn object_key(upload: &File) -> String {
    let field = upload.headers.iter().find(|(name, _)| name == KEY_FIELD);
    field.map(|(_, key)| percent_decode_str(key).decode_utf8_lossy().into_owned()).unwrap_or_default()
}

fn part_number(call: &Call) -> Result<usize> {
    match call.number("partNumber", 0)? {
        number @ 1..=PARTS_MAX => Ok(number),
        _ => Err(S3Error::invalid(format!("partNumber must be 1 to {PARTS_MAX}"))),
    }
}

fn copy_range(text: &str, total: u64) -> Option<Range<u64>> {
    let (first, last) = text.strip_prefix("bytes=")?.split_once('-')?;
    let (first, last): (u64, u64) = (first.parse().ok()?, last.parse().ok()?);
    (first <= last && last < total).then(|| first..last + 1)
}

fn no_such_upload() -> S3Error {
    let message = "this key has no such upload: it may be completed, aborted or expired";
    S3Error::new(StatusCode::NOT_FOUND, "NoSuchUpload", message)
}
