//! Checks a body against `Content-Digest` or `Repr-Digest` (RFC 9530), or against a hash in its URL.

use aws_lc_rs::digest::{Algorithm, Context, SHA256, SHA512};
use base64::{Engine, prelude::BASE64_STANDARD};
use http::{HeaderName, StatusCode, header};
use starling_proto::cache::packed::Lines;

pub(super) struct DigestCheck {
    context: Context,
    expected: Vec<u8>,
    /// The bytes that are still to come, if the head states a length.
    left: Option<u64>,
}

impl DigestCheck {
    /// `None` if the head has no digest of this body by a known algorithm.
    pub(super) fn of(status: StatusCode, headers: &impl Lines) -> Option<Self> {
        static REPR: HeaderName = HeaderName::from_static("repr-digest");
        static CONTENT: HeaderName = HeaderName::from_static("content-digest");
        let of_whole = headers.lines(&REPR).filter(|_| status != StatusCode::PARTIAL_CONTENT);
        let lines = headers.lines(&CONTENT).chain(of_whole).flat_map(str::from_utf8);
        lines.flat_map(|line| line.split(',')).find_map(|member| {
            let (name, value) = member.trim().split_once("=:")?;
            let algorithm = match name {
                "sha-256" => &SHA256,
                "sha-512" => &SHA512,
                _ => return None,
            };
            let expected = BASE64_STANDARD.decode(value.split_once(':')?.0).ok()?;
            Some(Self::new(algorithm, expected, headers))
        })
    }

    /// The check of a blob or manifest of a registry, or of a file in a Debian archive's `by-hash`.
    pub(super) fn named_by(path: &str, headers: &impl Lines) -> Option<Self> {
        let (prefix, hash) = path.rsplit_once(['/', ':'])?;
        let is_named = |places: [&str; 3]| places.iter().any(|place| prefix.ends_with(place));
        let algorithm = if is_named(["/blobs/sha256", "/manifests/sha256", "/by-hash/SHA256"]) {
            &SHA256
        } else if is_named(["/blobs/sha512", "/manifests/sha512", "/by-hash/SHA512"]) {
            &SHA512
        } else {
            return None;
        };
        // The hash is that of the decoded bytes. That of Docker's first manifests leaves out their signature.
        let is_signed =
            headers.first(&header::CONTENT_TYPE).is_some_and(|kind| kind.ends_with(b"+prettyjws"));
        if headers.has_field(&header::CONTENT_ENCODING) || is_signed {
            return None;
        }
        let expected = hex::decode(hash).ok().filter(|hash| hash.len() == algorithm.output_len())?;
        Some(Self::new(algorithm, expected, headers))
    }

    fn new(algorithm: &'static Algorithm, expected: Vec<u8>, headers: &impl Lines) -> Self {
        let length = headers.first(&header::CONTENT_LENGTH);
        let left = length.and_then(|length| str::from_utf8(length).ok()?.parse().ok());
        Self { context: Context::new(algorithm), expected, left }
    }

    /// Takes the next bytes. Returns false if the body ends with them and is wrong.
    pub(super) fn accepts(&mut self, bytes: &[u8], is_end: bool) -> bool {
        self.context.update(bytes);
        self.left = self.left.map(|left| left.saturating_sub(bytes.len() as u64));
        !(is_end || self.left == Some(0)) || self.context.clone().finish().as_ref() == self.expected
    }
}
