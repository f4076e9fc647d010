//! ListBuckets, ListObjects and ListObjectsV2.

use axum::response::{IntoResponse, Response};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use percent_encoding::utf8_percent_encode;
use starling_base::access_log::timestamp;
use starling_bucket::{Buckets, File};

use super::{
    call::Call,
    error::{Result, S3Error},
    xml::Xml,
};
use crate::admin::{Permit, sigv4};

/// Keys that are read at a time when there is a delimiter. Those below a common prefix are read in vain.
const GROUPED_BATCH: usize = 64;

pub(super) fn buckets(buckets: &Buckets, permit: &Permit) -> Response {
    let mut names = buckets.names();
    names.retain(|name| permit.covers(name) && starling_functions::bucket_settings(name).is_none());
    names.sort();
    // Clients need a date, and services have none.
    let entries =
        names.iter().map(|name| Xml::new("Bucket").text("Name", name).text("CreationDate", timestamp(0)));
    let owner = Xml::new("Owner").text("ID", "starling").text("DisplayName", "starling");
    Xml::new("ListAllMyBucketsResult")
        .child(owner)
        .child(Xml::new("Buckets").children(entries))
        .into_response()
}

pub(super) async fn objects(call: &Call) -> Result<Response> {
    let is_v2 = call.parameter("list-type") == "2";
    let after = match call.parameter("continuation-token") {
        "" => call.parameter(if is_v2 { "start-after" } else { "marker" }).to_owned(),
        token => {
            let key = BASE64_URL_SAFE_NO_PAD.decode(token).ok().and_then(|key| String::from_utf8(key).ok());
            key.ok_or_else(|| S3Error::invalid("the continuation token is not from a listing"))?
        }
    };
    let size = call.page_size("max-keys")?;
    let mut entries = entries(call, after, size + 1).await?;
    let next = cut_page(&mut entries, size).map(|(name, _)| name.clone());

    let is_encoded = call.parameter("encoding-type") == "url";
    let encode = |text: &str| {
        if is_encoded { utf8_percent_encode(text, sigv4::PATH).to_string() } else { text.to_owned() }
    };
    let echo = |name: &str| Some(encode(call.parameter(name))).filter(|text| !text.is_empty());
    let result = Xml::new("ListBucketResult")
        .text("Name", &call.name)
        .text("Prefix", encode(call.parameter("prefix")))
        .optional("Delimiter", echo("delimiter"))
        .optional("EncodingType", is_encoded.then_some("url"))
        .text("MaxKeys", size)
        .text("IsTruncated", next.is_some());
    let result = if is_v2 {
        result
            .text("KeyCount", entries.len())
            .optional("StartAfter", echo("start-after"))
            .optional("ContinuationToken", call.query.get("continuation-token"))
            .optional("NextContinuationToken", next.map(|key| BASE64_URL_SAFE_NO_PAD.encode(key)))
    } else {
        result
            .text("Marker", encode(call.parameter("marker")))
            .optional("NextMarker", next.as_deref().map(encode))
    };
    entries.sort_by_key(|(_, file)| file.is_none());
    let entries = entries.iter().map(|(name, file)| match file {
        Some(file) => {
            Xml::new("Contents").text("Key", encode(name)).file(file).text("StorageClass", "STANDARD")
        }
        None => Xml::new("CommonPrefixes").text("Prefix", encode(name)),
    });
    Ok(result.children(entries).into_response())
}

/// Cuts `entries` to `size`. If that drops any, returns the entry after which the next page begins.
pub(super) fn cut_page<T>(entries: &mut Vec<T>, size: usize) -> Option<&T> {
    let is_truncated = entries.len() > size;
    entries.truncate(size);
    entries.last().filter(|_| is_truncated)
}

/// At least `wanted` keys and common prefixes after `after`, if there are so many. A common prefix has no file.
async fn entries(call: &Call, after: String, wanted: usize) -> Result<Vec<(String, Option<File>)>> {
    let (prefix, delimiter) = (call.parameter("prefix"), call.parameter("delimiter"));
    let batch = if delimiter.is_empty() { wanted } else { GROUPED_BATCH };
    let mut entries: Vec<(String, Option<File>)> = Vec::new();
    let mut cursor = after.clone();
    while entries.len() < wanted {
        let files = call.bucket.list(prefix, &cursor, batch).await?;
        if files.is_empty() {
            break;
        }
        for (key, file) in files {
            let Some(at) = key[prefix.len()..].find(delimiter).filter(|_| !delimiter.is_empty()) else {
                cursor.clone_from(&key);
                entries.push((key, Some(file)));
                continue;
            };
            let common = key[..prefix.len() + at + delimiter.len()].to_owned();
            cursor = format!("{common}{}", char::MAX).max(key);
            if common != *entries.last().map_or(&after, |(name, _)| name) {
                entries.push((common, None));
            }
        }
    }
    Ok(entries)
}
