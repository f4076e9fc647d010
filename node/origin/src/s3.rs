//! Signs requests to a private S3 bucket.
//!
//! A visitor must get objects and nothing else of what the credentials allow. So only a GET or HEAD of an object is signed,
//! without the query and the `x-amz-` fields that select other operations. The store refuses all others as anonymous.

use std::fmt;

use http::{HeaderValue, Method, header};
use percent_encoding::{percent_decode_str, percent_encode};
use starling_base::sigv4::{self, ALGORITHM, Covered};

use super::target::Outgoing;

const SIGNED: &str = "host;x-amz-content-sha256;x-amz-date";

starling_proto::settings! {
    /// With this table, the origins are [private S3 buckets](origins.md#private-s3-buckets), and the node signs its
    /// requests for objects with AWS Signature Version 4.
    #[derive(Clone, PartialEq, Eq)]
    pub struct S3Credentials {
        /// This is the id of the access key.
        access_key_id: String = text().rule("an id has no spaces", |id| id.bytes().all(|byte| byte.is_ascii_graphic())).required(),
        /// This is its secret.
        secret_access_key: String = text().secret().required(),
        /// The bucket is in this region.
        region: String = name().default("us-east-1"),
        /// A `+` in a path stands for a space, as AWS reads it. Set `false` for a store that reads it as itself.
        plus_is_space: bool = boolean().default(true).since(2),
    }
}

impl fmt::Debug for S3Credentials {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("S3Credentials").field("access_key_id", &self.access_key_id).finish_non_exhaustive()
    }
}

/// Whether a request names a version of an object. Visitors must not get what was replaced or deleted, nor the newest
/// version in its place.
pub(super) fn names_version(outgoing: &Outgoing) -> bool {
    let names =
        outgoing.target.query().unwrap_or_default().split('&').filter_map(|pair| pair.split('=').next());
    names.map(percent_decode_str).any(|name| name.eq(*b"versionId"))
}

impl S3Credentials {
    /// Returns the signed request, if it reads an object. Its target already has the base path.
    pub(super) fn sign(&self, outgoing: &Outgoing, unix_s: i64) -> Option<Outgoing> {
        let written = outgoing.target.path().replace('+', if self.plus_is_space { " " } else { "+" });
        let path: Vec<u8> = percent_decode_str(&written).collect();
        // A store that merges slashes could take `/bucket//` for the bucket.
        let is_object = !path.ends_with(b"/")
            && path.split(|byte| *byte == b'/').all(|part| !matches!(part, b"." | b".."));
        if !is_object || !matches!(outgoing.method, Method::GET | Method::HEAD) {
            return None;
        }
        let (path, time, body_hash) =
            (percent_encode(&path, sigv4::PATH).to_string(), sigv4::time(unix_s), sigv4::sha256(b""));
        let mut signed = outgoing.clone();
        signed.target = path.parse().ok()?;
        let headers = &mut signed.headers;
        headers.retain(|name| !name.starts_with(b"x-amz-"));
        headers.extend(SIGNED.split(';').zip([&outgoing.authority, &body_hash, &time]));
        let scope = [&time[..8], &self.region, "s3", "aws4_request"].map(str::to_owned);
        let target = &format!("{path}\n");
        let covered = Covered {
            method: &outgoing.method,
            target,
            headers: &headers.to_map(),
            names: SIGNED,
            body_hash: &body_hash,
            time: &time,
        };
        let signature = sigv4::signature(self.secret_access_key.as_bytes(), &scope, &covered.text(&scope));
        let credential = format!("{}/{}", self.access_key_id, scope.join("/"));
        let value =
            format!("{ALGORITHM} Credential={credential}, SignedHeaders={SIGNED}, Signature={signature}");
        headers.set(header::AUTHORIZATION, HeaderValue::try_from(value).ok()?);
        headers.remove(header::HOST);
        Some(signed)
    }
}
