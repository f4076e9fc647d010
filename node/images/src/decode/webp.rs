//! WebP. The C library only encodes, so that no file from outside is parsed in C.

use std::io::Cursor;

use image_webp::{DecodingError, WebPDecoder};

use super::Decoder;
use crate::colour::Colours;
use crate::picture::{Picture, area};
use crate::{Format, ImageError};

const PROFILE_BYTES_MAX: usize = 16 << 20;

pub(super) struct Webp<'a>(WebPDecoder<Cursor<&'a [u8]>>);

impl<'a> Webp<'a> {
    pub fn open(bytes: &'a [u8]) -> Result<Self, ImageError> {
        let mut decoder = WebPDecoder::new(Cursor::new(bytes)).map_err(refused)?;
        decoder.set_memory_limit(PROFILE_BYTES_MAX);
        Ok(Self(decoder))
    }
}

impl Decoder for Webp<'_> {
    fn size(&self) -> [u32; 2] {
        self.0.dimensions().into()
    }

    /// Beside the result, the decoder holds planes and alpha, and for an animation a frame and a canvas.
    fn memory_bytes(&self) -> u64 {
        area(self.size()) * if self.0.is_animated() { 20 } else { 12 }
    }

    fn is_lossy(&mut self) -> bool {
        self.0.is_lossy()
    }

    fn decode(mut self: Box<Self>) -> Result<(Picture, Colours), ImageError> {
        let mut picture = Picture::filled(self.size(), [0; 4]);
        let channels = if self.0.has_alpha() { 4 } else { 3 };
        let length = picture.pixels.len() * channels;
        self.0.read_image(&mut picture.bytes_mut()[..length]).map_err(refused)?;
        picture.widen(channels);
        Ok((picture, Colours { profile: self.0.icc_profile().ok().flatten(), are_inks: false }))
    }
}

fn refused(error: DecodingError) -> ImageError {
    ImageError::damaged(Format::Webp, error)
}
