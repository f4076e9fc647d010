//! The structure of a file, which is read without decoding a pixel: is it whole, is it animated, and where is its metadata?

use std::ops::Range;

use crate::orientation::Orientation;
use crate::{Format, ImageError};

/// A segment of Exif data with the one tag `Orientation`, whose value is at `JPEG_ORIENTATION_AT`.
const JPEG_ORIENTATION: &[u8] =
    b"\xff\xe1\0\x22Exif\0\0MM\0\x2a\0\0\0\x08\0\x01\x01\x12\0\x03\0\0\0\x01\0\x01\0\0\0\0\0\0";
const JPEG_ORIENTATION_AT: usize = 29;
pub(crate) const JPEG_END: &[u8] = b"\xff\xd9";

/// The chunks that affect what a PNG shows.
#[rustfmt::skip]
const PNG_CHUNKS: [&[u8]; 17] = [
    b"IHDR", b"PLTE", b"IDAT", b"IEND", b"tRNS", b"gAMA", b"cHRM", b"sRGB", b"iCCP", b"cICP", b"mDCV", b"cLLI", b"sBIT",
    b"pHYs", b"acTL", b"fcTL", b"fdAT",
];
const WEBP_CHUNKS: [&[u8]; 7] = [b"VP8 ", b"VP8L", b"VP8X", b"ALPH", b"ICCP", b"ANIM", b"ANMF"];
const GIF_APPLICATIONS: [&[u8]; 3] = [b"\x0bNETSCAPE2.0", b"\x0bANIMEXTS1.0", b"\x0bICCRGBG1012"];

pub(crate) struct Container<'a> {
    pub bytes: &'a [u8],
    pub format: Format,
    pub orientation: Orientation,
    pub is_animated: bool,
    /// It is a JPEG that ends in its last scan, without the marker. Only decoding shows whether that scan is whole.
    pub lacks_end: bool,
}

/// Gets each part of a file that is metadata, in order.
type Metadata<'a> = &'a mut dyn FnMut(Range<usize>);

impl<'a> Container<'a> {
    /// Returns `None` for a file in no format that we read. The content decides, not a name or a media type.
    pub fn read(bytes: &'a [u8]) -> Result<Option<Self>, ImageError> {
        let format = match bytes {
            [0xff, 0xd8, 0xff, ..] => Format::Jpeg,
            _ if bytes.starts_with(b"\x89PNG\r\n\x1a\n") => Format::Png,
            _ if bytes.starts_with(b"GIF87a") || bytes.starts_with(b"GIF89a") => Format::Gif,
            _ if bytes.starts_with(b"RIFF") && bytes.get(8..12) == Some(b"WEBP") => Format::Webp,
            _ => return Ok(None),
        };
        let mut container =
            Self { bytes, format, orientation: Orientation::UPRIGHT, is_animated: false, lacks_end: false };
        container.walk(&mut |_| {}).ok_or(ImageError::Truncated { format })?;
        Ok(Some(container))
    }

    /// Whether [`Self::without_metadata`] shows the same as the original. Only a JPEG keeps its orientation there.
    pub fn can_lose_metadata(&self) -> bool {
        self.format == Format::Jpeg || self.orientation == Orientation::UPRIGHT
    }

    /// The file without Exif, XMP, IPTC, comments and whatever follows its end, or `None` if it has none of these.
    pub fn without_metadata(mut self) -> Option<Vec<u8>> {
        let (bytes, mut kept, mut from) = (self.bytes, Vec::new(), 0);
        let end = self.walk(&mut |metadata| {
            kept.extend_from_slice(&bytes[from..metadata.start]);
            from = metadata.end;
        })?;
        if from == 0 && end == bytes.len() {
            return None;
        }
        kept.extend_from_slice(&bytes[from..end]);
        if self.format == Format::Webp {
            let size = kept.len() as u32 - 8;
            kept[4..8].copy_from_slice(&size.to_le_bytes());
            if let [b'V', b'P', b'8', b'X', _, _, _, _, flags, ..] = &mut kept[12..] {
                // These two announce Exif and XMP.
                *flags &= !0b1100;
            }
        } else if self.format == Format::Jpeg && self.orientation != Orientation::UPRIGHT {
            kept.splice(2..2, JPEG_ORIENTATION.iter().copied());
            let value = (1..=8).find(|&value| Orientation::from_exif(value) == Some(self.orientation))?;
            kept[2 + JPEG_ORIENTATION_AT] = value as u8;
        }
        Some(kept)
    }

    /// Returns where the image ends, or `None` if the file ends before it.
    fn walk(&mut self, metadata: Metadata) -> Option<usize> {
        match self.format {
            Format::Jpeg => self.walk_jpeg(metadata),
            Format::Png => self.walk_png(metadata),
            Format::Gif => self.walk_gif(metadata),
            Format::Webp | Format::Avif => self.walk_webp(metadata),
        }
    }

    /// ITU-T T.81, annex B.
    fn walk_jpeg(&mut self, metadata: Metadata) -> Option<usize> {
        let (bytes, mut at, mut has_details) = (self.bytes, 2, false);
        // The coefficients of all components whose last bit no scan has brought yet.
        let mut missing: Option<usize> = None;
        loop {
            let Some(found) = memchr::memchr(0xff, &bytes[at..]).filter(|found| at + found + 1 < bytes.len())
            else {
                self.lacks_end = true;
                return (missing == Some(0)).then_some(bytes.len());
            };
            at += found;
            let marker = bytes[at + 1];
            match marker {
                // A progressive file that was cut in its first scans and closed again would be partly grey.
                0xd9 => return has_details.then_some(at + 2),
                // Stuffing, fill bytes and restart markers have no length.
                0x00 | 0x01 | 0xd0..=0xd8 | 0xff => at += 1,
                _ => {
                    let end = at + 2 + usize::from(u16::from_be_bytes(array(bytes, at + 2)?)).max(2);
                    let body = bytes.get(at + 4..end)?;
                    let is_metadata = match marker {
                        0xe0 => !body.starts_with(b"JFIF\0"),
                        0xe2 => !body.starts_with(b"ICC_PROFILE\0"),
                        0xee => !body.starts_with(b"Adobe"),
                        _ => matches!(marker, 0xe1..=0xef | 0xfe),
                    };
                    if is_metadata {
                        metadata(at..end);
                    }
                    match (marker, body) {
                        (0xe1, [b'E', b'x', b'i', b'f', ..]) => self.read_exif(body),
                        (0xc0..=0xc2, [_, _, _, _, _, components, ..]) => {
                            missing = Some(64 * usize::from(*components))
                        }
                        (0xda, &[components, .., first, last, bits]) => {
                            has_details |= (first, last) != (0, 0);
                            let count =
                                usize::from(components) * (usize::from(last.saturating_sub(first)) + 1);
                            if bits & 0xf == 0 {
                                missing = missing.map(|missing| missing.saturating_sub(count));
                            }
                        }
                        _ => {}
                    }
                    at = end;
                }
            }
        }
    }

    fn walk_png(&mut self, metadata: Metadata) -> Option<usize> {
        let (bytes, mut at) = (self.bytes, 8);
        loop {
            let end = at + 12 + u32::from_be_bytes(array(bytes, at)?) as usize;
            let (name, body) = bytes.get(at + 4..end)?.split_at(4);
            match name {
                b"IEND" => return Some(end),
                b"eXIf" => self.read_exif(body),
                b"acTL" => self.is_animated = u32::from_be_bytes(array(body, 0)?) > 1,
                _ => {}
            }
            if !PNG_CHUNKS.contains(&name) {
                metadata(at..end);
            }
            at = end;
        }
    }

    /// RFC 9649, section 2.
    fn walk_webp(&mut self, metadata: Metadata) -> Option<usize> {
        let bytes = self.bytes.get(..8 + u32::from_le_bytes(array(self.bytes, 4)?) as usize)?;
        let mut at = 12;
        while at < bytes.len() {
            let length = u32::from_le_bytes(array(bytes, at + 4)?) as usize;
            let (name, body) = (&bytes[at..at + 4], bytes.get(at + 8..at + 8 + length)?);
            let end = (at + 8 + length.next_multiple_of(2)).min(bytes.len());
            match name {
                b"EXIF" => self.read_exif(body),
                b"ANIM" => self.is_animated = true,
                _ => {}
            }
            if !WEBP_CHUNKS.contains(&name) {
                metadata(at..end);
            }
            at = end;
        }
        Some(at)
    }

    fn walk_gif(&mut self, metadata: Metadata) -> Option<usize> {
        let bytes = self.bytes;
        let palette_bytes = |flags: &u8| if flags & 0x80 == 0 { 0 } else { 6_usize << (flags & 7) };
        let after_blocks = |mut at: usize| loop {
            match *bytes.get(at)? {
                0 => return Some(at + 1),
                length => at += 1 + usize::from(length),
            }
        };
        let (mut at, mut frames) = (13 + palette_bytes(bytes.get(10)?), 0);
        loop {
            at = match bytes.get(at) {
                Some(b',') => {
                    frames += 1;
                    self.is_animated = frames > 1;
                    after_blocks(at + 11 + palette_bytes(bytes.get(at + 9)?))?
                }
                Some(b'!') => {
                    let end = after_blocks(at + 2)?;
                    let is_known = GIF_APPLICATIONS.iter().any(|name| bytes[at + 2..].starts_with(name));
                    if matches!(bytes[at + 1], 0xfe | 0xff) && !is_known {
                        metadata(at..end);
                    }
                    end
                }
                Some(_) => return Some(at + 1),
                // Many files lack the trailer.
                None => return (frames > 0).then_some(at),
            };
        }
    }

    /// Damaged Exif data is ignored, as in browsers.
    fn read_exif(&mut self, exif: &[u8]) {
        if self.orientation == Orientation::UPRIGHT {
            let tiff = exif.strip_prefix(b"Exif\0\0").unwrap_or(exif);
            self.orientation = exif_orientation(tiff).unwrap_or_default();
        }
    }
}

fn exif_orientation(tiff: &[u8]) -> Option<Orientation> {
    let is_little = tiff.starts_with(b"II");
    let short = |at| array(tiff, at).map(if is_little { u16::from_le_bytes } else { u16::from_be_bytes });
    let directory =
        array(tiff, 4).map(if is_little { u32::from_le_bytes } else { u32::from_be_bytes })? as usize;
    let entries = (0..usize::from(short(directory)?)).map(|index| directory + 2 + 12 * index);
    let entry = entries.take_while(|&at| at < tiff.len()).find(|&at| short(at) == Some(0x0112))?;
    Orientation::from_exif(short(entry + 8)?)
}

fn array<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}
