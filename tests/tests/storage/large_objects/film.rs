//! An origin with a large file in several versions, under the validators of real servers.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use starling_tests::{Received, Reply, TestOrigin, content};

pub const MIB: usize = 1 << 20;
pub const BLOCK: usize = 256 << 10;
const VERSIONS_MAX: usize = 10_000;

/// A path begins with one of these, which chooses its validators.
pub const KINDS: [&str; 4] = ["strong", "weak", "dated", "immutable"];

#[derive(Clone)]
pub struct Film {
    /// Each version begins at another offset of these bytes.
    bytes: Bytes,
    version: Arc<AtomicUsize>,
}

impl Film {
    pub fn new(length: usize) -> Self {
        Self { bytes: content(1, length + VERSIONS_MAX), version: Arc::default() }
    }

    pub fn version(&self) -> usize {
        self.version.load(SeqCst)
    }

    pub fn change(&self) {
        self.version.fetch_add(1, SeqCst);
    }

    pub fn body(&self, version: usize) -> Bytes {
        self.bytes.slice(version..self.bytes.len() - VERSIONS_MAX + version)
    }

    pub async fn origin(&self) -> TestOrigin {
        let film = self.clone();
        TestOrigin::start(move |request| film.reply(request)).await
    }

    pub fn reply(&self, request: &Received) -> Reply {
        let version = self.version();
        let body = self.body(version);
        let total = body.len();
        let date = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(1_700_000_000 + version as u64));
        let (name, validator) = match request.path().split('/').nth(1) {
            Some("strong") => ("etag", format!("\"{version}\"")),
            Some("weak") => ("etag", format!("W/\"{total:x}-{version}\"")),
            Some("dated") => ("last-modified", date),
            _ => ("etag", format!("\"{version}-{}\"", request.connection)),
        };
        let is_current = |name| request.header(name) == Some(&validator);
        let reply = match request
            .range(total as u64)
            .filter(|_| request.header("if-range").is_none() || is_current("if-range"))
        {
            _ if is_current("if-none-match") || is_current("if-modified-since") => Reply::new(304),
            Some((first, last)) => Reply::new(206)
                .header("content-range", &format!("bytes {first}-{last}/{total}"))
                .body(body.slice(first as usize..=last as usize)),
            None => Reply::new(200).header("accept-ranges", "bytes").body(body),
        };
        // At this rate, a response that is closed early has not filled the buffers of its connection.
        let reply = reply.drip(BLOCK / 2, Duration::from_millis(1));
        reply
            .header(name, &validator)
            .header("cache-control", "max-age=3600")
            .header("x-version", &version.to_string())
    }
}

pub fn service(origins: &[&TestOrigin], keys: &str) -> String {
    let origins: Vec<_> = origins.iter().map(|origin| origin.url()).collect();
    format!("[[services]]\nname = 'site'\nhosts = ['*']\norigins = {origins:?}\nprefetch = false\n{keys}\n")
}

pub const IMMUTABLE: &str =
    r#"rules = [{ when = 'starts_with(http.request.uri.path, "/immutable/")', immutable = true }]"#;

pub fn range_field(range: &Range<usize>) -> String {
    format!("bytes={}-{}", range.start, range.end - 1)
}
