//! Compression dictionaries (RFC 9842): a browser that has an earlier version of a file gets only the difference.
//!
//! A file's response offers itself as a dictionary, with its own target as the id. A later request thus says where the
//! earlier version is found, and the node keeps no table of hashes.

use std::{
    fmt,
    io::{self, Write},
};

use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine, prelude::BASE64_STANDARD};
use starling_markup::esi::vary_by;
use starling_proto::{
    FieldList,
    cache::{fields, key::split_query},
    settings::Format,
};
use starling_rules::language::wildcard::Wildcard;

use crate::{ServiceSettings, types::Request};

/// Neither version may be longer. Every client supports a window of this size (section 5).
pub const BYTES_MAX: u64 = 1 << WINDOW_LOG;
const WINDOW_LOG: u32 = 23;
/// The strongest level takes about half a second for a MiB, so it is used only up to this length of both versions.
const STRONG_BYTES_MAX: usize = 2 << 20;
/// A `dcz` body begins with these bytes and the dictionary's hash (section 5).
const MAGIC: [u8; 8] = [0x5e, 0x2a, 0x4d, 0x18, 0x20, 0x00, 0x00, 0x00];
/// Section 2.1.3.
const ID_BYTES_MAX: usize = 1_024;

/// The paths of all versions of one file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionedPath {
    text: String,
    wildcard: Wildcard,
}

impl VersionedPath {
    pub(crate) fn format() -> Format<Self> {
        Format::new(
            "a path of letters, digits and `/._-~@`, in which `*` stands for the version",
            Self::parse,
        )
    }

    /// A browser reads the text as a URL pattern, in which other punctuation has a meaning.
    #[doc(hidden)]
    pub fn parse(text: &str) -> Option<Self> {
        let is_plain = text.bytes().all(|byte| byte == b'*' || is_in_path(byte));
        (text.starts_with('/') && is_plain)
            .then(|| Self { text: text.to_owned(), wildcard: Wildcard::new(text.as_bytes(), true) })
    }
}

/// The version that a client has.
#[derive(Clone)]
pub struct Dictionary {
    hash: [u8; 32],
    pub target: String,
    /// A page of another origin asks. It may learn the length only of what it may read (section 9.3.3).
    pub is_cross_origin: bool,
}

impl Dictionary {
    /// The dictionary of a request, if it is another version of the requested file.
    pub fn offered(settings: &ServiceSettings, request: &Request) -> Option<Self> {
        let field = |name: &str| str::from_utf8(request.fields.get(name)?).ok();
        let hash = field("available-dictionary")?.strip_prefix(':')?.strip_suffix(':')?;
        let target = field("dictionary-id")?.strip_prefix('"')?.strip_suffix('"')?;
        let is_cross_origin = match (field("sec-fetch-site"), field("sec-fetch-mode")) {
            (None | Some("same-origin"), _) | (_, None | Some("navigate" | "same-origin")) => false,
            (_, Some("cors")) => true,
            _ => return None,
        };
        let pattern = pattern_of(settings, split_query(&request.target).0)?;
        let is_version = is_id(target) && pattern.wildcard.matches(split_query(target).0.as_bytes());
        let hash = BASE64_STANDARD.decode(hash).ok()?.try_into().ok()?;
        (is_version && accepts_dcz(&request.fields) && !request.fields.has("range")).then(|| Self {
            hash,
            target: target.to_owned(),
            is_cross_origin,
        })
    }

    /// Reads what `Display` wrote.
    pub fn parse(text: &str) -> Option<Self> {
        let [hash, is_cross_origin, target] = text.split(' ').collect::<Vec<_>>()[..] else { return None };
        Some(Self {
            hash: BASE64_STANDARD.decode(hash).ok()?.try_into().ok()?,
            target: is_id(target).then(|| target.to_owned())?,
            is_cross_origin: is_cross_origin.parse().ok()?,
        })
    }

    pub fn is(&self, bytes: &[u8]) -> bool {
        digest(&SHA256, bytes).as_ref() == self.hash
    }

    /// An estimate of what [`delta`](Self::delta) allocates for versions that have this length together.
    #[doc(hidden)]
    pub fn memory_bytes(bytes: usize) -> u64 {
        let tables = if bytes <= STRONG_BYTES_MAX { 16 * bytes.next_power_of_two() } else { 16 << 20 };
        (tables + 2 * bytes + (2 << 20)) as u64
    }

    /// The `dcz` body that makes `new` out of `old`, and how much shorter it is than `new` in the usual coding. `None` if
    /// it is no shorter.
    pub fn delta(&self, old: &[u8], new: &[u8]) -> io::Result<Option<(Vec<u8>, u64)>> {
        let level = if old.len() + new.len() <= STRONG_BYTES_MAX { 19 } else { 9 };
        let mut encoder = zstd::Encoder::with_ref_prefix([&MAGIC[..], &self.hash].concat(), level, old)?;
        encoder.set_pledged_src_size(Some(new.len() as u64))?;
        encoder.window_log(WINDOW_LOG)?;
        encoder.long_distance_matching(true)?;
        encoder.write_all(new)?;
        let delta = encoder.finish()?;
        let saved_bytes = zstd::bulk::compress(new, 3)?.len().min(new.len()).checked_sub(delta.len());
        Ok(saved_bytes.map(|bytes| (delta, bytes as u64)))
    }
}

impl fmt::Display for Dictionary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", BASE64_STANDARD.encode(self.hash), self.is_cross_origin, self.target)
    }
}

pub fn pattern_of<'a>(settings: &'a ServiceSettings, path: &str) -> Option<&'a VersionedPath> {
    settings.dictionaries.iter().find(|pattern| pattern.wildcard.matches(path.as_bytes()))
}

/// Offers the response to a versioned file as the dictionary for its next version (sections 2.1 and 6.2).
pub fn announce(settings: &ServiceSettings, request: &Request, fields: &mut FieldList) {
    let Some(pattern) = pattern_of(settings, split_query(&request.target).0) else { return };
    if is_id(&request.target) {
        fields.set("use-as-dictionary", format!("match=\"{}\", id=\"{}\"", pattern.text, request.target));
    }
    vary_by(fields, "Accept-Encoding");
    vary_by(fields, "Available-Dictionary");
}

/// Whether a target needs no escapes, and every origin reads it as the pattern does.
fn is_id(target: &str) -> bool {
    let (path, query) = split_query(target);
    target.len() <= ID_BYTES_MAX
        && path
            .strip_prefix('/')
            .is_some_and(|path| path.split('/').all(|name| !matches!(name, "" | "." | "..")))
        && path.bytes().all(is_in_path)
        && query.unwrap_or_default().bytes().all(|byte| is_in_path(byte) || b"=&".contains(&byte))
}

fn is_in_path(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"/._-~@".contains(&byte)
}

fn accepts_dcz(request: &FieldList) -> bool {
    request.all("accept-encoding").flat_map(fields::list).any(|member| {
        let mut parts = member.split(|byte| *byte == b';').map(<[u8]>::trim_ascii);
        let is_zero = |weight: &[u8]| weight.iter().skip(2).all(|byte| b"0.".contains(byte));
        parts.next().is_some_and(|name| name.eq_ignore_ascii_case(b"dcz")) && !parts.any(is_zero)
    })
}
