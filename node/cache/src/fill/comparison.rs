//! Whether a stranger has got the same as a stored copy has.

use std::time::Duration;

use http::{StatusCode, header};
use starling_proto::{
    cache::{StoredHead, fields, packed::Lines, personal, validate},
    ring::Hop,
};
use starling_store::Object;

use crate::reply::Reply;

/// Bodies without an entity tag are compared up to this length.
const COMPARED_BYTES_MAX: u64 = 1 << 20;
/// A visitor waits for the comparison, and either body may be a stream.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(5);
/// The beginnings of the media types of scripts, style sheets and fonts.
const PROGRAM_TYPES: [&str; 5] =
    ["text/css", "text/javascript", "application/javascript", "application/wasm", "font/"];
/// A script that is made for each request has the present as its date (RFC 9110 section 8.8.2.2).
const PROGRAM_FILE_AGE_MIN_MS: u64 = 60_000;

pub(super) enum Likeness {
    /// An entity tag, a 304 or the bytes themselves show that the bodies are the same.
    Same,
    /// The heads agree. The body is too long to be compared, and is still unread.
    SameHead,
    Different,
}

/// Whether the response is a script, a style sheet or a font that was written well before it was requested. Such a file belongs
/// to the application, so its date identifies it. A page or a picture may be one visitor's, with the date of everybody's.
pub(super) fn is_program_file(head: &StoredHead) -> bool {
    let media_type = head.headers.first(&header::CONTENT_TYPE).unwrap_or_default().to_ascii_lowercase();
    let has_type = PROGRAM_TYPES.iter().any(|start| media_type.starts_with(start.as_bytes()));
    let time_of = |name| fields::date(&head.headers, &name, head.response_ms);
    let times = time_of(header::LAST_MODIFIED).zip(time_of(header::DATE));
    has_type && times.is_some_and(|(modified_ms, sent_ms)| modified_ms + PROGRAM_FILE_AGE_MIN_MS <= sent_ms)
}

/// Whether the reply has the copy's status, or is a part of such a response.
pub(super) fn has_status(copy: &Object, reply: &Reply) -> bool {
    let whole = if reply.status == StatusCode::PARTIAL_CONTENT { StatusCode::OK } else { reply.status };
    whole == copy.head.status
}

/// Compares the reply with the copy, and may read its body for that. `hop` is that of the fetch.
pub(super) async fn compare(copy: &Object, reply: &mut Reply, hop: Hop) -> Likeness {
    if reply.status == StatusCode::NOT_MODIFIED {
        return if validate::freshens(&copy.head, &reply.headers) {
            Likeness::Same
        } else {
            Likeness::Different
        };
    }
    if !has_same_head(copy, reply) {
        return Likeness::Different;
    }
    if copy.head.headers.has(&header::ETAG) {
        return Likeness::Same;
    }

    let is_too_long = match reply.total() {
        Some(total) => total > COMPARED_BYTES_MAX && copy.body.total() == Some(total),
        // Media may be a live stream. Nothing but its bytes says for whom a page was made.
        None => personal::is_page(&copy.head.headers) == Some(false) && !is_short(copy),
    };
    if is_too_long || reply.status == StatusCode::PARTIAL_CONTENT {
        return Likeness::SameHead;
    }
    match tokio::time::timeout(COMPARISON_TIMEOUT, has_same_bytes(copy, reply, hop)).await {
        Ok(Some(true)) => Likeness::Same,
        Ok(Some(false) | None) | Err(_) => Likeness::Different,
    }
}

fn is_short(copy: &Object) -> bool {
    copy.body.total().is_some_and(|total| total <= COMPARED_BYTES_MAX)
}

fn has_same_head(copy: &Object, reply: &Reply) -> bool {
    let agrees = |name| copy.head.headers.lines(&name).eq(reply.headers.lines(&name));
    let has_other_length = reply.total().zip(copy.body.total()).is_some_and(|(one, other)| one != other);
    let names = [
        header::ETAG,
        header::LAST_MODIFIED,
        header::CONTENT_TYPE,
        header::CONTENT_ENCODING,
        header::LOCATION,
    ];
    has_status(copy, reply) && !has_other_length && names.into_iter().all(agrees)
}

/// `None` if either body cannot be read, or is too long.
async fn has_same_bytes(copy: &Object, reply: &mut Reply, hop: Hop) -> Option<bool> {
    let mut strangers = Vec::new();
    while let Some(chunk) = reply.body.next().await {
        strangers.extend_from_slice(&chunk.ok()?);
        if strangers.len() as u64 > COMPARED_BYTES_MAX {
            return None;
        }
    }

    let mut reader = copy.body.reader_at(0..copy.body.total().unwrap_or(u64::MAX), hop);
    let mut rest = &strangers[..];
    while let Some(chunk) = reader.next().await.ok()? {
        let Some(after) = rest.strip_prefix(&chunk[..]) else { return Some(false) };
        rest = after;
    }
    Some(rest.is_empty())
}
