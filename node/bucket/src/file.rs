//! The conditions of writes, and what the key of a file says about it.

use serde::{Deserialize, Serialize};
use starling_api::buckets::file::File;

/// The precondition of a write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    Always,
    /// The key has no file.
    Absent,
    /// The key has a file with this entity tag, or with any for `*`.
    Matches(String),
}

impl Condition {
    pub(super) fn holds(&self, current: Option<&File>) -> bool {
        match self {
            Self::Always => true,
            Self::Absent => current.is_none(),
            Self::Matches(etag) => current.is_some_and(|file| etag == "*" || file.etag == *etag),
        }
    }
}

/// The media type that the extension of a key stands for.
pub fn content_type(key: &str) -> &'static str {
    match key.rsplit_once('.').map(|(_, extension)| extension.to_ascii_lowercase()).as_deref() {
        // Video players need these types, and the library has others or none.
        Some("m3u8") => "application/vnd.apple.mpegurl",
        Some("ts") => "video/mp2t",
        Some("m4s") => "video/iso.segment",
        Some("mpd") => "application/dash+xml",
        Some("cjs") => "text/javascript",
        Some("woff") => "font/woff",
        Some("otf") => "font/otf",
        _ if key.ends_with("apple-app-site-association") => "application/json",
        _ => mime_guess::from_path(key).first_raw().unwrap_or("application/octet-stream"),
    }
}

/// Whether pages load this file by a name that the next build may change: code, a style, a font, or anything but a page
/// whose name has a fingerprint.
pub fn is_asset(key: &str) -> bool {
    let name = key.rsplit('/').next().unwrap_or(key);
    let Some((stem, extension)) = name.rsplit_once('.') else { return false };
    let is_fingerprint = |word: &str| {
        word.len() >= 8
            && word.bytes().all(|byte| byte.is_ascii_alphanumeric())
            && word.trim_end_matches(|c: char| c.is_ascii_digit()).contains(|c: char| c.is_ascii_digit())
    };
    match extension {
        "js" | "mjs" | "cjs" | "css" | "wasm" | "woff" | "woff2" | "ttf" | "otf" => true,
        "html" | "htm" => false,
        _ => stem.split(['-', '.', '_']).any(is_fingerprint),
    }
}
