//! What the names of each server's log mean, and the values of one line.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    Date,
    Time,
    /// An address, perhaps with a port.
    Client,
    ClientPort,
    /// `GET /a HTTP/1.1`.
    RequestLine,
    Method,
    Scheme,
    Host,
    /// The path with the query.
    Target,
    /// The path. Some layouts include the query.
    Path,
    Query,
    Status,
    SentBytes,
    ContentLength,
    Whole,
    FirstByteMs,
    UserAgent,
    Referer,
    Country,
    Asn,
    Service,
    Cache,
    Reason,
    Rule,
    Key,
    /// Another node passed the request on, and has logged it too.
    Hop,
    /// Cloudflare's `eyeball` for a visitor, or the part of Cloudflare that made the request.
    Source,
    /// The part of Caddy that wrote the line.
    Logger,
}

const FIELDS: usize = Field::Logger as usize + 1;

/// The meaning of a name. If a line has several names of one field, the highest rank counts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Name {
    pub field: Field,
    rank: u8,
    /// CloudFront has percent-encoded the value.
    is_encoded: bool,
}

/// The values of a line, in one allocation.
#[derive(Debug)]
pub(crate) struct Values {
    text: String,
    spans: [(u32, u32); FIELDS],
    ranks: [u8; FIELDS],
}

impl Name {
    /// Knows the names of Starling, nginx, Caddy, Cloudflare and CloudFront.
    pub fn of(name: &str) -> Option<Self> {
        use Field::*;
        let (field, rank) = match name {
            "date" => (Date, 1),
            "time_iso8601" | "time_local" | "msec" | "EdgeStartTimestamp" => (Time, 3),
            "time" | "ts" | "timestamp" | "@timestamp" => (Time, 2),
            "timestamp(ms)" | "EdgeEndTimestamp" => (Time, 1),
            "peer" => (Client, 3),
            "client_ip" | "ClientIP" | "c-ip" => (Client, 2),
            "remote_addr" | "remote_ip" => (Client, 1),
            "ClientSrcPort" => (ClientPort, 1),
            "request" => (RequestLine, 1),
            "method" | "request_method" | "ClientRequestMethod" | "cs-method" => (Method, 1),
            "scheme" | "ClientRequestScheme" | "cs-protocol" => (Scheme, 1),
            "http_host" | "x-host-header" => (Host, 3),
            "host" | "ClientRequestHost" | "cs-host" => (Host, 2),
            "server_name" | "vhost" | "cs(Host)" => (Host, 1),
            "request_uri" | "ClientRequestURI" => (Target, 1),
            "path" | "uri" | "ClientRequestPath" | "cs-uri-stem" => (Path, 1),
            "args" | "query" | "query_string" | "request_query" | "cs-uri-query" => (Query, 1),
            "status" | "EdgeResponseStatus" | "sc-status" => (Status, 1),
            "sent_bytes" | "body_bytes_sent" | "size" | "EdgeResponseBodyBytes" => (SentBytes, 2),
            "bytes_sent" | "bytes" | "EdgeResponseBytes" | "sc-bytes" => (SentBytes, 1),
            "sc-content-len" => (ContentLength, 1),
            "whole" => (Whole, 1),
            "first_byte_ms" => (FirstByteMs, 1),
            "user_agent" | "http_user_agent" | "ClientRequestUserAgent" | "cs(User-Agent)" => (UserAgent, 1),
            "referer" | "referrer" | "http_referer" | "http_referrer" => (Referer, 1),
            "ClientRequestReferer" | "cs(Referer)" => (Referer, 1),
            "country" | "ClientCountry" | "c-country" => (Country, 1),
            "asn" | "ClientASN" => (Asn, 1),
            "service" | "ZoneName" => (Service, 1),
            "cache" => (Cache, 1),
            "reason" => (Reason, 1),
            "rule" => (Rule, 1),
            "key" => (Key, 1),
            "hop" => (Hop, 1),
            "ClientRequestSource" => (Source, 1),
            "logger" => (Logger, 1),
            _ => return None,
        };
        Some(Self { field, rank, is_encoded: name.starts_with("cs") })
    }
}

impl Values {
    pub fn new() -> Self {
        Self { text: String::with_capacity(384), spans: [(0, 0); FIELDS], ranks: [0; FIELDS] }
    }

    /// The text of a field, which is empty if the line lacks it.
    pub fn get(&self, field: Field) -> &str {
        let (start, end) = self.spans[field as usize];
        &self.text[start as usize..end as usize]
    }

    /// Takes a value of the line. `-` stands for none.
    pub fn offer(&mut self, name: Name, value: &str) {
        if name.rank > self.ranks[name.field as usize] && !matches!(value, "" | "-") {
            self.ranks[name.field as usize] = name.rank;
            self.set(name.field, &if name.is_encoded { decoded(name.field, value) } else { value.into() });
        }
    }

    pub fn set(&mut self, field: Field, value: &str) {
        let start = self.text.len() as u32;
        self.text.push_str(if value == "-" { "" } else { value });
        self.spans[field as usize] = (start, self.text.len() as u32);
    }
}

/// CloudFront encodes the `%` of a URL too, and some characters that browsers send as they are. Other escapes stay in a URL.
fn decoded(field: Field, value: &str) -> Cow<'_, str> {
    if !value.contains('%') {
        return value.into();
    }
    if field == Field::UserAgent {
        return percent_decode_str(&value.replace("%25", "%")).decode_utf8_lossy().into_owned().into();
    }
    let escapes = [("%5B", "["), ("%5D", "]"), ("%7C", "|"), ("%7E", "~"), ("%27", "'"), ("%25", "%")];
    escapes.iter().fold(value.to_owned(), |text, (escape, plain)| text.replace(escape, plain)).into()
}
