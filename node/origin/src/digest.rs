//! Checks a body against `Content-Digest` or `Repr-Digest` (RFC 9530).

use aws_lc_rs::digest::{Context, SHA256, SHA512};
use base64::{Engine, prelude::BASE64_STANDARD};
use http::{HeaderMap, StatusCode, header};

pub(super) struct DigestCheck {
    context: Context,
    expected: Vec<u8>,
    /// The bytes that are still to come, if the head states a length.
    left: Option<u64>,
}

impl DigestCheck {
    /// `None` if the head has no digest of this body by a known algorithm.
    pub(super) fn of(status: StatusCode, headers: &HeaderMap) -> Option<Self> {
        let of_whole =
            headers.get_all("repr-digest").iter().filter(|_| status != StatusCode::PARTIAL_CONTENT);
        let lines =
            headers.get_all("content-digest").iter().chain(of_whole).filter_map(|line| line.to_str().ok());
        lines.flat_map(|line| line.split(',')).find_map(|member| {
            let (name, value) = member.trim().split_once("=:")?;
            let algorithm = match name {
                "sha-256" => &SHA256,
                "sha-512" => &SHA512,
                _ => return None,
            };
            let expected = BASE64_STANDARD.decode(value.split_once(':')?.0).ok()?;
            let left =
                headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
            Some(Self { context: Context::new(algorithm), expected, left })
        })
    }

    /// Takes the next bytes. Returns false if the body ends with them and is wrong.
    pub(super) fn accepts(&mut self, bytes: &[u8], is_end: bool) -> bool {
        self.context.update(bytes);
        self.left = self.left.map(|left| left.saturating_sub(bytes.len() as u64));
        !(is_end || self.left == Some(0)) || self.context.clone().finish().as_ref() == self.expected
    }
}
