//! A response as a visitor gets it: decoded, and with each header in one spelling.

use std::{collections::BTreeMap, io, pin::Pin};

use anyhow::{Result, anyhow};
use async_compression::tokio::bufread::{BrotliDecoder, GzipDecoder, ZstdDecoder};
use chrono::DateTime;
use futures_util::TryStreamExt;
use http::{HeaderMap, Uri, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use starling_base::http_client::root_cause;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt};
use tokio_util::io::StreamReader;

use super::{CompareOptions, requests::Replay};

/// So much of a body is kept to show where it differs. The rest is only hashed.
const KEPT_BYTES_MAX: usize = 2 << 20;
/// These describe the connection, the coding, the server or one exchange.
const IGNORED: &str = "accept-ranges age alt-svc cache-status connection content-encoding content-length date keep-alive \
    server server-timing transfer-encoding upgrade via x-cache x-cache-hits x-cache-status x-request-id x-served-by x-timer x-varnish";
const IGNORED_PREFIXES: [&str; 3] = ["starling-", "cf-", "x-amz-cf-"];

pub(super) struct Response {
    pub status: u16,
    pub headers: BTreeMap<String, String>,
    pub body: Body,
    pub source: Source,
    /// The path and query in `Location`, if that leads back to the same listener.
    pub local_target: Option<String>,
}

/// Who has made a response that a node has sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Origin,
    Node,
    Bucket,
}

/// Where a request was sent.
#[derive(Clone, Copy)]
pub(super) struct Listener {
    pub is_tls: bool,
    pub port: u16,
}

pub(super) struct Body {
    pub start: Vec<u8>,
    /// The number and the hash of the bytes that were read.
    pub bytes: u64,
    pub hash: blake3::Hash,
    /// It goes on behind them.
    pub is_partial: bool,
    /// Its whole size, if that is known.
    pub size: Option<u64>,
}

impl Response {
    pub async fn read(
        response: http::Response<Incoming>,
        replay: &Replay,
        listener: Listener,
        options: &CompareOptions,
    ) -> Result<Self> {
        let (mut head, body) = response.into_parts();
        let text = |name| head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let coding = text(header::CONTENT_ENCODING).to_ascii_lowercase();
        let stated = if coding.is_empty() { text(header::CONTENT_LENGTH).parse().ok() } else { None };
        let source = Source::of(&head.headers);
        let local_target = listener.target_in(text(header::LOCATION), &replay.url);
        let is_endless = text(header::CONTENT_TYPE).starts_with("text/event-stream");
        let mut body = if is_endless {
            Body { is_partial: true, size: None, ..Body::empty() }
        } else {
            Body::read(body, &coding, options.body_max).await?
        };
        body.size = body.size.or(stated);
        // No visitor sees the page of a redirect, and each server has its own.
        if head.status.is_redirection() && head.headers.contains_key(header::LOCATION) {
            body = Body { is_partial: body.is_partial, ..Body::empty() };
            head.headers.remove(header::CONTENT_TYPE);
        }
        options.ignore_header.iter().for_each(|name| drop(head.headers.remove(name)));
        Ok(Self {
            status: head.status.as_u16(),
            headers: comparable(&head.headers, &replay.url),
            body,
            source,
            local_target,
        })
    }
}

impl Source {
    fn of(headers: &HeaderMap) -> Self {
        let last = |name| {
            headers.get_all(name).iter().next_back().and_then(|value| value.to_str().ok()).unwrap_or_default()
        };
        // The node that the client has reached comes last (RFC 9211 section 2).
        let result = last("cache-status").rsplit(',').next().unwrap_or_default();
        if result.contains("; detail=") && !result.contains("; hit") && !result.contains("; fwd=") {
            return Self::Node;
        }
        // A bucket does not name itself, but these are its default lifetime and the form of its tags.
        let has_marks = last("cdn-cache-control") == "max-age=86400" || last("etag").ends_with("-1\"");
        let is_of_server =
            headers.contains_key(header::SERVER) || headers.contains_key(header::LAST_MODIFIED);
        if has_marks && !is_of_server { Self::Bucket } else { Self::Origin }
    }
}

impl Listener {
    /// nginx completes a path with the scheme and port of its listener, which may not be those of the visitor's URL.
    fn target_in(self, location: &str, url: &Uri) -> Option<String> {
        let site = format!("{}://{}", if self.is_tls { "https" } else { "http" }, url.host()?);
        let target = match location.strip_prefix(&site) {
            Some(rest) => rest.strip_prefix(&format!(":{}", self.port)).unwrap_or(rest),
            None => location,
        };
        (target.starts_with('/') && !target.starts_with("//")).then(|| target.to_owned())
    }
}

impl Body {
    pub fn empty() -> Self {
        Self { start: Vec::new(), bytes: 0, hash: blake3::hash(b""), is_partial: false, size: Some(0) }
    }

    async fn read(body: Incoming, coding: &str, bytes_max: u64) -> Result<Self> {
        let mut input = StreamReader::new(body.into_data_stream().map_err(io::Error::other));
        let broken = |error: io::Error| anyhow!("the body is cut short or damaged: {}", root_cause(&error));
        if input.fill_buf().await.map_err(broken)?.is_empty() {
            return Ok(Self::empty());
        }
        let mut decoded: Pin<Box<dyn AsyncRead>> = match coding {
            "gzip" | "x-gzip" => {
                let mut decoder = GzipDecoder::new(input);
                decoder.multiple_members(true);
                Box::pin(decoder)
            }
            "br" => Box::pin(BrotliDecoder::new(input)),
            "zstd" => {
                let mut decoder = ZstdDecoder::new(input);
                decoder.multiple_members(true);
                Box::pin(decoder)
            }
            _ => Box::pin(input),
        };
        let mut body = Self::empty();
        let mut hasher = blake3::Hasher::new();
        let mut buffer = vec![0; 64 << 10];
        while !body.is_partial
            && let length @ 1.. = decoded.read(&mut buffer).await.map_err(broken)?
        {
            let taken = (length as u64).min(bytes_max - body.bytes) as usize;
            hasher.update(&buffer[..taken]);
            body.start.extend_from_slice(&buffer[..taken.min(KEPT_BYTES_MAX - body.start.len())]);
            (body.bytes, body.is_partial) = (body.bytes + taken as u64, taken < length);
        }
        Ok(Self { hash: hasher.finalize(), size: (!body.is_partial).then_some(body.bytes), ..body })
    }
}

fn comparable(headers: &HeaderMap, url: &Uri) -> BTreeMap<String, String> {
    let is_ignored = |name: &str| {
        IGNORED.split(' ').any(|known| known == name)
            || IGNORED_PREFIXES.iter().any(|start| name.starts_with(start))
    };
    let texts = |name| headers.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
    let time = |text: &str| DateTime::parse_from_rfc2822(text).ok();
    let mut all = BTreeMap::new();
    for name in headers.keys().map(|name| name.as_str()).filter(|name| !is_ignored(name)) {
        let joined = texts(name).collect::<Vec<_>>().join(", ");
        let value = match name {
            "cache-control" | "vary" => {
                let items = joined.split(',').map(|item| item.trim().to_ascii_lowercase());
                sorted(items.filter(|item| !matches!(&**item, "" | "accept-encoding")))
            }
            "content-type" => joined.to_ascii_lowercase().replace(' ', "").replace(';', "; "),
            // Servers mark the tag of a compressed body.
            "etag" => ["-gzip\"", "-br\"", "-zstd\"", "-starling\""]
                .iter()
                .fold(joined.trim_start_matches("W/").to_owned(), |tag, mark| tag.replace(mark, "\"")),
            "expires" if time(&joined) > texts("date").next().and_then(|date| time(&date)) => {
                "in the future".into()
            }
            "expires" => "in the past".into(),
            "location" if joined.starts_with('/') && !joined.starts_with("//") => {
                format!(
                    "{}://{}{joined}",
                    url.scheme_str().unwrap_or_default(),
                    url.authority().map_or("", |host| host.as_str())
                )
            }
            "set-cookie" => sorted(texts(name).map(|cookie| without_values(&cookie))),
            _ => joined,
        };
        if name != "vary" || !value.is_empty() {
            all.insert(name.to_owned(), value);
        }
    }
    all
}

/// A cookie's value and expiry are new each time, and the value is a secret.
fn without_values(cookie: &str) -> String {
    let mut parts = cookie.split(';').map(str::trim);
    let name = parts.next().and_then(|pair| pair.split('=').next()).unwrap_or_default();
    let attributes = parts
        .map(str::to_ascii_lowercase)
        .map(|part| if part.starts_with("expires=") { "expires".into() } else { part });
    format!("{name} ({})", sorted(attributes))
}

fn sorted(items: impl Iterator<Item = String>) -> String {
    let mut items: Vec<_> = items.collect();
    items.sort();
    items.dedup();
    items.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_meaning_of_a_header_counts() {
        let read = |lines: &str| {
            let lines = format!("date: Tue, 03 Mar 2026 10:00:00 GMT\n{lines}");
            let fields = lines.lines().filter_map(|line| line.split_once(": "));
            let headers =
                fields.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
            comparable(&headers, &Uri::from_static("https://a.test/b"))
        };
        for (one, other, is_same) in [
            ("cache-control: max-age=5,Public", "cache-control: public\ncache-control: max-age=5", true),
            ("cache-control: max-age=5", "cache-control: max-age=50", false),
            ("vary: Accept-Encoding\nserver: nginx", "cache-status: hit", true),
            ("vary: Accept-Encoding, Cookie", "vary: Accept-Encoding", false),
            ("content-type: text/html;charset=UTF-8", "content-type: text/html; charset=utf-8", true),
            ("etag: \"1-gzip\"", "etag: W/\"1\"", true),
            ("etag: \"1\"", "etag: W/\"1-starling\"", true),
            ("expires: Tue, 03 Mar 2026 11:00:00 GMT", "expires: Tue, 03 Mar 2026 11:00:01 GMT", true),
            ("expires: Tue, 03 Mar 2026 11:00:00 GMT", "expires: 0", false),
            ("location: /c", "location: https://a.test/c", true),
            ("location: /c", "location: http://a.test/c", false),
            ("set-cookie: s=1; Path=/; Secure", "set-cookie: s=2; secure; path=/", true),
            ("set-cookie: s=1; Secure", "set-cookie: s=1", false),
        ] {
            assert_eq!(read(one) == read(other), is_same, "{one} and {other}");
        }
    }
}
