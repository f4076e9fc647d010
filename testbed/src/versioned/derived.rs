//! An object's originals, from which nodes derive other responses, and the verification of those.
//!
//! The originals have the object's version, tags and lifetime. Their content identifies that version even after a node has
//! resized, encoded or assembled it.

use std::io::{Cursor, Read};

use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine, prelude::BASE64_STANDARD};
use serde::{Deserialize, Serialize};

use super::Object;
use crate::origin::pattern;

/// The script that never changes. Every other one begins with its bytes.
pub(super) const DICTIONARY: &str = "/o/dictionary.js";
/// A `dcz` body has 8 fixed bytes and the hash of the dictionary before its Zstandard frame (RFC 9842 section 5).
const DCZ_HEADER_BYTES: usize = 40;

/// An image has a black or white stripe for each bit of its version's seed.
const STRIPES: u32 = u64::BITS;
const WIDTH: u32 = 8 * STRIPES;
const HEIGHT: u32 = 16;

/// `/o/GROUP/NAME.EXTENSION`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Original {
    Image,
    /// A page that includes the fragment.
    Page,
    Fragment,
    Script,
}

/// A response that a node makes from originals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Derived {
    /// A WebP of half the width, by Cloudflare's URL.
    ImageByPath,
    /// A PNG of a quarter of the width, by Fastly's query.
    ImageByQuery,
    /// A page with its fragment.
    Page,
    /// A script as its difference from a dictionary.
    Delta,
}

/// What an intact response to a request for a derived object holds.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Content {
    /// The version of its oldest part.
    pub version: u64,
    /// A node that is busy, or lacks a part, may send the original.
    pub is_derived: bool,
}

impl Original {
    pub const ALL: [Self; 4] = [Self::Image, Self::Page, Self::Fragment, Self::Script];

    /// Its extension and content type.
    pub fn media(self) -> (&'static str, &'static str) {
        match self {
            Self::Image => ("png", "image/png"),
            Self::Page => ("html", "text/html"),
            Self::Fragment => ("txt", "text/plain"),
            Self::Script => ("js", "text/javascript"),
        }
    }

    pub fn target(self, object: &Object) -> String {
        format!("/o/{}/{}.{}", object.group, object.name, self.media().0)
    }

    pub fn body(self, object: &Object, version: u64) -> Vec<u8> {
        let line = self.line(object, version);
        match self {
            Self::Image => stripes(seed(object, version), WIDTH),
            Self::Page => {
                let source = Self::Fragment.target(object);
                format!("{line}<esi:include src=\"{source}\" onerror=\"continue\"/>").into()
            }
            Self::Fragment => line.into(),
            Self::Script => [dictionary(), line.into()].concat(),
        }
    }

    fn line(self, object: &Object, version: u64) -> String {
        format!("{version} {}{}\n", object.host.name(), self.target(object))
    }
}

impl Derived {
    pub const ALL: [Self; 4] = [Self::ImageByPath, Self::ImageByQuery, Self::Page, Self::Delta];
    /// The keys that a service needs for them. The origin announces ESI itself.
    pub(crate) const SETTINGS: &str = "images = {}\ndictionaries = ['/o/*.js']";

    pub fn name(self) -> &'static str {
        match self {
            Self::ImageByPath => "image_by_path",
            Self::ImageByQuery => "image_by_query",
            Self::Page => "page",
            Self::Delta => "delta",
        }
    }

    pub fn target(self, object: &Object) -> String {
        let image = Original::Image.target(object);
        match self {
            Self::ImageByPath => format!("/cdn-cgi/image/width={},format=webp{image}", WIDTH / 2),
            Self::ImageByQuery => format!("{image}?width={}", WIDTH / 4),
            Self::Page => Original::Page.target(object),
            Self::Delta => Original::Script.target(object),
        }
    }

    /// The fields that a request for it has.
    pub(crate) fn fields(self) -> Vec<(String, String)> {
        if self != Self::Delta {
            return Vec::new();
        }
        let hash = BASE64_STANDARD.encode(digest(&SHA256, &dictionary()));
        vec![
            ("accept-encoding".into(), "dcz".into()),
            ("available-dictionary".into(), format!(":{hash}:")),
            ("dictionary-id".into(), format!("\"{DICTIONARY}\"")),
        ]
    }

    /// Verifies a body whose head names this version. The error describes the defect.
    pub(crate) fn check(self, object: &Object, version: u64, body: &[u8]) -> Result<Content, String> {
        match self {
            Self::ImageByPath => check_image(object, version, body, WIDTH / 2),
            Self::ImageByQuery => check_image(object, version, body, WIDTH / 4),
            Self::Page => check_page(object, version, body),
            Self::Delta => check_delta(object, version, body),
        }
    }
}

pub(super) fn dictionary() -> Vec<u8> {
    pattern(0, 0, 1024)
}

fn seed(object: &Object, version: u64) -> u64 {
    Object { bytes: 0, ..*object }.seed(version)
}

/// A grey PNG.
fn stripes(bits: u64, width: u32) -> Vec<u8> {
    let (height, mut file) = (HEIGHT * width / WIDTH, Vec::new());
    let row: Vec<u8> =
        (0..width).map(|x| if bits >> (x * STRIPES / width) & 1 == 1 { 255 } else { 0 }).collect();
    let writer = png::Encoder::new(&mut file, width, height).write_header();
    writer
        .and_then(|mut writer| writer.write_image_data(&row.repeat(height as usize)))
        .expect("the size fits");
    file
}

/// The width, height and 8-bit samples of a WebP or PNG.
fn decode(file: &[u8]) -> anyhow::Result<(u32, u32, Vec<u8>)> {
    if file.starts_with(b"RIFF") {
        let mut decoder = image_webp::WebPDecoder::new(Cursor::new(file))?;
        let ((width, height), mut samples) =
            (decoder.dimensions(), vec![0; decoder.output_buffer_size().unwrap_or(0)]);
        decoder.read_image(&mut samples)?;
        return Ok((width, height, samples));
    }
    let mut decoder = png::Decoder::new(Cursor::new(file));
    decoder.set_transformations(png::Transformations::normalize_to_color8());
    let mut reader = decoder.read_info()?;
    let mut samples = vec![0; reader.output_buffer_size().unwrap_or(0)];
    let frame = reader.next_frame(&mut samples)?;
    Ok((frame.width, frame.height, samples))
}

fn check_image(object: &Object, version: u64, body: &[u8], wanted_width: u32) -> Result<Content, String> {
    let (width, height, samples) = decode(body).map_err(|error| format!("no image: {error}"))?;
    if ![WIDTH, wanted_width].contains(&width) || height != HEIGHT * width / WIDTH {
        return Err(format!("an image of {width} by {height} pixels"));
    }
    let channels = samples.len() / (width * height) as usize;
    let is_white =
        |stripe: &u32| samples[((2 * stripe + 1) * width / (2 * STRIPES)) as usize * channels] > 127;
    let bits: u64 = (0..STRIPES).filter(is_white).map(|stripe| 1 << stripe).sum();
    if bits != seed(object, version) {
        return Err(format!("an image that is not made from version {version}"));
    }
    Ok(Content { version, is_derived: width == wanted_width })
}

fn check_page(object: &Object, version: u64, body: &[u8]) -> Result<Content, String> {
    let text = String::from_utf8_lossy(body);
    let wrong = || format!("a page of version {version} with the text {text:.200?}");
    let rest = text.strip_prefix(&Original::Page.line(object, version)).ok_or_else(wrong)?;
    if rest.is_empty() {
        return Ok(Content { version, is_derived: false });
    }
    let included = rest.split(' ').next().and_then(|number| number.parse().ok());
    let included = included.filter(|number| rest == Original::Fragment.line(object, *number));
    Ok(Content { version: version.min(included.ok_or_else(wrong)?), is_derived: true })
}

fn check_delta(object: &Object, version: u64, body: &[u8]) -> Result<Content, String> {
    let script = Original::Script.body(object, version);
    if body == script {
        return Ok(Content { version, is_derived: false });
    }
    let (frame, dictionary, mut decoded) =
        (body.get(DCZ_HEADER_BYTES..).unwrap_or_default(), dictionary(), Vec::new());
    let decoder = zstd::Decoder::with_ref_prefix(frame, &dictionary);
    match decoder.and_then(|decoder| decoder.take(2 * script.len() as u64).read_to_end(&mut decoded)) {
        Ok(_) if decoded == script => Ok(Content { version, is_derived: true }),
        _ => Err(format!(
            "{} bytes that are neither the script of version {version} nor its delta",
            body.len()
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::versioned::Host;

    const OBJECT: Object = Object { host: Host::Strict, group: 1, name: 2, bytes: 10 };

    fn content(version: u64, is_derived: bool) -> Result<Content, String> {
        Ok(Content { version, is_derived })
    }

    #[test]
    fn a_resized_image_identifies_its_object_and_version() {
        let original = Original::Image.body(&OBJECT, 7);
        let small = stripes(seed(&OBJECT, 7), WIDTH / 4);
        assert_eq!(Derived::ImageByQuery.check(&OBJECT, 7, &small), content(7, true));
        assert_eq!(Derived::ImageByQuery.check(&OBJECT, 7, &original), content(7, false));
        assert!(Derived::ImageByQuery.check(&OBJECT, 8, &small).is_err());
        assert!(Derived::ImageByQuery.check(&Object { name: 3, ..OBJECT }, 7, &small).is_err());
        assert!(Derived::ImageByPath.check(&OBJECT, 7, &small).is_err(), "it is the other variant");
    }

    #[test]
    fn a_page_is_as_old_as_its_oldest_part() {
        let check = |rest: &str| {
            Derived::Page.check(&OBJECT, 7, format!("7 strict.test/o/1/2.html\n{rest}").as_bytes())
        };
        assert_eq!(check("5 strict.test/o/1/2.txt\n"), content(5, true));
        assert_eq!(check("9 strict.test/o/1/2.txt\n"), content(7, true));
        assert_eq!(check(""), content(7, false));
        assert!(check("7 strict.test/o/1/3.txt\n").is_err());
        assert!(Derived::Page.check(&OBJECT, 7, &Original::Page.body(&OBJECT, 7)).is_err());
    }
}
