//! The file formats of images.

use std::fmt;

/// A format that can be written. All but AVIF can also be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Jpeg,
    Png,
    Gif,
    Webp,
    Avif,
}

impl Format {
    pub fn media_type(self) -> &'static str {
        match self {
            Self::Jpeg => "image/jpeg",
            Self::Png => "image/png",
            Self::Gif => "image/gif",
            Self::Webp => "image/webp",
            Self::Avif => "image/avif",
        }
    }

    /// The value of the option `format`.
    pub(crate) fn name(self) -> &'static str {
        &self.media_type()["image/".len()..]
    }

    /// Whether a field `Accept` names this format with a weight above zero (RFC 9110 section 12.5.1). Wildcards do not
    /// count, since clients send them whatever they can decode.
    pub(crate) fn is_named_in(self, accept: &[u8]) -> bool {
        accept.split(|&byte| byte == b',').any(|range| {
            let mut parts = range.split(|&byte| byte == b';').map(<[u8]>::trim_ascii);
            parts.next().is_some_and(|name| name.eq_ignore_ascii_case(self.media_type().as_bytes()))
                && !parts.any(|parameter| match parameter {
                    [b'q' | b'Q', b'=', weight @ ..] => weight.iter().all(|byte| b"0.".contains(byte)),
                    _ => false,
                })
        })
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Jpeg => "JPEG",
            Self::Png => "PNG",
            Self::Gif => "GIF",
            Self::Webp => "WebP",
            Self::Avif => "AVIF",
        })
    }
}
