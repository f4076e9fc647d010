//! AWS Signature Version 4, as both its signers and its verifiers compute it.

use std::collections::BTreeSet;

use aws_lc_rs::{
    digest::{SHA256, digest},
    hmac,
};
use chrono::{DateTime, Datelike, Timelike};
use http::{HeaderMap, Method};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};

pub const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// The characters that a canonical query escapes.
pub const QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
pub const PATH: &AsciiSet = &QUERY.remove(b'/');

/// The date, region, service and the constant `aws4_request`.
pub type Scope = [String; 4];

/// What a signature covers.
pub struct Covered<'a> {
    pub method: &'a Method,
    /// The canonical path and query, on two lines.
    pub target: &'a str,
    pub headers: &'a HeaderMap,
    /// The signed fields, separated by semicolons.
    pub names: &'a str,
    pub body_hash: &'a str,
    pub time: &'a str,
}

impl Covered<'_> {
    /// The text to sign.
    pub fn text(&self, scope: &Scope) -> String {
        let Self { method, target, headers, names, body_hash, time } = *self;
        let canonical =
            format!("{method}\n{target}\n{}\n{names}\n{body_hash}", canonical_fields(headers, names));
        format!("{ALGORITHM}\n{time}\n{}\n{}", scope.join("/"), sha256(canonical.as_bytes()))
    }
}

/// The signing key that follows from a secret.
pub fn key(secret: &[u8], scope: &Scope) -> Vec<u8> {
    scope.iter().fold([b"AWS4", secret].concat(), |key, part| tag(&key, part))
}

pub fn signature(secret: &[u8], scope: &Scope, text: &str) -> String {
    hex::encode(tag(&key(secret, scope), text))
}

/// A time such as `20261218T213538Z`.
pub fn time(unix_s: i64) -> String {
    let at = DateTime::from_timestamp(unix_s, 0).unwrap_or_default();
    format!(
        "{:04}{:02}{:02}T{:02}{:02}{:02}Z",
        at.year(),
        at.month(),
        at.day(),
        at.hour(),
        at.minute(),
        at.second()
    )
}

pub fn sha256(bytes: &[u8]) -> String {
    hex::encode(digest(&SHA256, bytes).as_ref())
}

fn tag(key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
}

fn canonical_fields(headers: &HeaderMap, names: &str) -> String {
    let line = |name: &str| {
        let values = headers.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
        let values = values.map(|value| value.split_ascii_whitespace().collect::<Vec<_>>().join(" "));
        format!("{name}:{}\n", values.collect::<Vec<_>>().join(","))
    };
    // A name that is listed many times must not multiply its value.
    names.split(';').collect::<BTreeSet<_>>().into_iter().map(line).collect()
}
