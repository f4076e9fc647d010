//! Signed URLs and cookies, in Starling's format, CloudFront's and Akamai's.

mod akamai;
mod cloudfront;
mod own;
#[cfg(test)]
mod tests;

use std::{fmt, net::IpAddr, path::PathBuf};

use base64::{Engine, prelude::BASE64_STANDARD};
use percent_encoding::percent_decode;
use starling_base::{handler::Request, text};
use starling_proto::{
    cache::{
        key::{self, split_query},
        path::Readings,
    },
    settings::Section,
};

use crate::facts;

starling_proto::settings! {
    /// The request needs a [signed URL or cookie](signed-urls.md), and gets 403 without one.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Signatures {
        /// Signatures have this format.
        format: Format = choice(&[
            ("starling", Format::Starling), ("cloudfront", Format::CloudFront), ("akamai", Format::Akamai),
        ]).default("starling"),
        /// The token is in the query parameter or the cookie of this name. CloudFront's names are fixed.
        parameter: Option<String> = name().optional().shown("`starling_token`; Akamai: `__token__`"),
        keys: Vec<SigningKey> = tables(),
    }
    then Self::check;

    /// A signature of any of these keys is valid, so keys can be replaced one by one.
    #[derive(Clone, PartialEq)]
    pub struct SigningKey {
        /// The signature names its key by this. For CloudFront it is the `Key-Pair-Id`.
        id: String = name().rule("an id has no dot", |id| !id.contains('.')).required(),
        /// This is a secret of at least 16 characters, Akamai's hexadecimal key, or CloudFront's public key as PEM.
        key: Vec<u8> = text().secret().map(String::into_bytes).computed("none", Vec::new),
        /// The key is read from this file instead, at each start and reload.
        key_file: Option<PathBuf> = file().optional(),
        /// This is the salt of Akamai's tokens.
        salt: Option<String> = text().secret().optional().since(2),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Starling,
    CloudFront,
    Akamai,
}

/// Why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Invalid {
    Missing,
    Wrong,
    /// It has expired, or is not valid yet.
    Expired,
    /// It is for other URLs or other clients.
    Scope,
}

/// What a signature permits.
pub struct Grant<'a> {
    /// `host` or `host:port`.
    pub authority: &'a str,
    pub target: &'a str,
    /// It covers all paths that begin with this, with any query.
    pub prefix: Option<&'a str>,
    pub expires_s: u64,
}

/// A request without its signature.
struct Signed<'a> {
    request: &'a Request,
    /// The target without the parameters of the signature.
    target: &'a str,
    now_s: u64,
}

impl Signatures {
    /// Checks the signature, and removes it from the request whatever the result.
    pub fn take(&self, request: &mut Request, now_s: u64) -> Result<(), Invalid> {
        let result = self.verify(request, &request.target, now_s);
        self.remove(request);
        result
    }

    /// Checks whether the signature that a request carries covers `target`.
    pub fn verify(&self, request: &Request, target: &str, now_s: u64) -> Result<(), Invalid> {
        self.expires_s(request, target, now_s).map(drop)
    }

    /// When the signature that a request carries expires, if it covers `target` now.
    #[doc(hidden)]
    pub fn expires_s(&self, request: &Request, target: &str, now_s: u64) -> Result<u64, Invalid> {
        let stripped = self.strip(target);
        let signed = Signed { request, target: stripped.as_deref().unwrap_or(target), now_s };
        match self.format {
            Format::Starling => {
                signed.token(self.parameter()).and_then(|token| own::verify(&signed, &token, &self.keys))
            }
            Format::Akamai => {
                signed.token(self.parameter()).and_then(|token| akamai::verify(&signed, &token, &self.keys))
            }
            Format::CloudFront => cloudfront::verify(&signed, &self.keys),
        }
    }

    pub fn remove(&self, request: &mut Request) {
        if let Some(stripped) = self.strip(&request.target) {
            request.target = stripped;
        }
        facts::retain_cookies(&mut request.fields, |name| match self.format {
            Format::CloudFront => !name.starts_with(b"CloudFront-"),
            _ => name != self.parameter().as_bytes(),
        });
    }

    /// The target without the parameters of a signature; `None` if it has none.
    pub fn strip(&self, target: &str) -> Option<String> {
        facts::retain_arguments(target, |name| match self.format {
            Format::CloudFront => !cloudfront::PARAMETERS.iter().any(|known| known.as_bytes() == name),
            _ => name != self.parameter().as_bytes(),
        })
    }

    /// Turns `/NAME=TOKEN/PATH` into `/PATH?NAME=TOKEN`; `None` if the target has no such first segment.
    pub fn move_to_query(&self, target: &str) -> Option<String> {
        let name = self.parameter();
        let rest = target.strip_prefix('/')?.strip_prefix(name)?.strip_prefix('=')?;
        let (token, rest) =
            rest.split_at(rest.find(|c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c))?);
        let separator = if rest.contains('?') { '&' } else { '?' };
        (self.format == Format::Starling && rest.starts_with('/'))
            .then(|| format!("{rest}{separator}{name}={token}"))
    }

    /// Makes `NAME=TOKEN` with the first key, for a query or a cookie.
    pub fn sign(&self, grant: &Grant<'_>) -> Result<String, String> {
        let key = self.keys.first().ok_or("there is no key")?;
        let token = match self.format {
            Format::Starling => own::sign(grant, key),
            Format::Akamai => akamai::sign(grant, key),
            Format::CloudFront => {
                return Err("CloudFront's format needs the private key: sign with an AWS SDK".to_owned());
            }
        };
        Ok(format!("{}={token}", self.parameter()))
    }

    fn parameter(&self) -> &str {
        self.parameter.as_deref().unwrap_or(if self.format == Format::Akamai {
            "__token__"
        } else {
            "starling_token"
        })
    }

    fn check(&mut self, section: &Section<'_>) {
        section.ensure(!self.keys.is_empty(), "keys", "missing: no signature is valid without a key");
        for (key, section) in self.keys.iter_mut().zip(section.at("keys").items()) {
            let text = match &key.key_file {
                _ if section.is_set("key") == section.is_set("key_file") => {
                    Err("set one of `key` and `key_file`".to_owned())
                }
                Some(_) if !section.allows_files() => {
                    Err("rules of the whole mesh name no files: set `key`".to_owned())
                }
                Some(file) => text::read_configured(file),
                None => Ok(String::from_utf8_lossy(&key.key).into_owned()),
            };
            section.ensure(
                key.salt.is_none() || self.format == Format::Akamai,
                "salt",
                "only Akamai's format has a salt",
            );
            let name = if section.is_set("key_file") { "key_file" } else { "key" };
            key.key =
                section.ok(name, text.and_then(|text| self.format.decode_key(&text))).unwrap_or_default();
        }
    }
}

impl Format {
    /// The bytes of a key. The error does not repeat it.
    pub fn decode_key(self, text: &str) -> Result<Vec<u8>, String> {
        let text = text.trim();
        let (key, wanted) = match self {
            Self::Starling => {
                ((text.len() >= 16).then(|| text.into()), "a secret has at least 16 characters")
            }
            Self::Akamai => (hex::decode(text).ok(), "Akamai's key is an even number of hexadecimal digits"),
            Self::CloudFront => {
                let body = text.split("-----").nth(2).filter(|_| text.contains("PUBLIC KEY-----"));
                let key = body.and_then(|body| {
                    BASE64_STANDARD.decode(body.split_whitespace().collect::<String>()).ok()
                });
                (key, "CloudFront's key is a public key as PEM")
            }
        };
        key.filter(|key| !key.is_empty()).ok_or_else(|| wanted.to_owned())
    }
}

impl Invalid {
    /// The label in `Cache-Status` and logs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Missing => "signature-missing",
            Self::Wrong => "signature-wrong",
            Self::Expired => "signature-expired",
            Self::Scope => "signature-scope",
        }
    }

    fn unless(self, holds: bool) -> Result<(), Self> {
        if holds { Ok(()) } else { Err(self) }
    }
}

impl Signed<'_> {
    /// The value of a parameter, or else of a cookie.
    fn token(&self, name: &str) -> Result<String, Invalid> {
        self.argument(name).or_else(|| self.cookie(name)).ok_or(Invalid::Missing)
    }

    fn argument(&self, name: &str) -> Option<String> {
        value_of(facts::arguments(split_query(&self.request.target).1), name)
    }

    fn cookie(&self, name: &str) -> Option<String> {
        value_of(facts::cookies(&self.request.fields), name)
    }

    fn address(&self) -> IpAddr {
        self.request.peer.ip().to_canonical()
    }

    /// Whether a scope covers the path as it is written, and wherever an origin may find it. What the signer has written
    /// matches itself, however origins read it.
    fn is_within(&self, pattern: &str) -> bool {
        let (written, target) = (key::origin_target(pattern), key::origin_target(self.target));
        let path = split_query(&target).0;
        if !glob(written.as_bytes(), path.as_bytes()) {
            return false;
        }
        let decode = |text: &str| percent_decode(text.as_bytes()).collect::<Vec<_>>();
        let (readings, decoded) = (Readings::of(self.target), decode(pattern));
        let climbs = readings
            .iter()
            .any(|reading| reading.path().split(['/', '?', '#', '\0', '\n']).any(|segment| segment == ".."));
        // Without `..`, no text can change what stands before it. Before other text, it must be the same for all origins.
        let is_prefix = !written.trim_end_matches('*').contains(['*', '?']);
        let adds_nothing = !climbs && (is_prefix || ambiguities(path) == ambiguities(&written));
        !written.contains(['*', '?'])
            || readings.is_complete()
                && (adds_nothing || readings.iter().all(|reading| glob(&decoded, &decode(reading.path()))))
    }
}

/// How often a path in normal form has something that only some origins take for a delimiter.
fn ambiguities(path: &str) -> usize {
    let marks = [";", "//", "/./", "%2F", "%5C", "%3B", "%3F", "%23", "%25", "%2E", "%00", "%0A"];
    let path = path.to_ascii_uppercase();
    marks.iter().map(|mark| path.matches(mark).count()).sum()
}

fn value_of<'a>(mut pairs: impl Iterator<Item = (&'a [u8], &'a [u8])>, name: &str) -> Option<String> {
    pairs
        .find(|(known, _)| *known == name.as_bytes())
        .map(|(_, value)| String::from_utf8_lossy(value).into_owned())
}

/// Whether a text matches a pattern in which `*` stands for any text and `?` for one character.
fn glob(pattern: &[u8], text: &[u8]) -> bool {
    let (mut at, mut position, mut star) = (0, 0, None);
    while position < text.len() {
        match (pattern.get(at), star) {
            (Some(b'*'), _) => (at, star) = (at + 1, Some((at + 1, position))),
            (Some(byte), _) if *byte == b'?' || *byte == text[position] => {
                (at, position) = (at + 1, position + 1)
            }
            (_, Some((after, from))) => (at, position, star) = (after, from + 1, Some((after, from + 1))),
            (_, None) => return false,
        }
    }
    pattern[at..].iter().all(|byte| *byte == b'*')
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.id.fmt(f)
    }
}
