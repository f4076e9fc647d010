//! The decoders. Each reads its header first, so that size and memory are known before any pixel is allocated.

mod gif;
mod jpeg;
mod png;
mod webp;

use crate::colour::Colours;
use crate::picture::Picture;
use crate::{Format, ImageError};

pub(crate) trait Decoder {
    /// The width and height as stored, before any orientation.
    fn size(&self) -> [u32; 2];

    /// Announces that the picture will shrink by so much, and returns by how much `decode` divides its sides.
    fn reduce(&mut self, _shrink: f64) -> u32 {
        1
    }

    /// The most that `decode` allocates, apart from buffers for a few rows and the profile.
    fn memory_bytes(&self) -> u64;

    /// Whether the fourth channel can be less than opaque.
    fn may_have_alpha(&self) -> bool {
        true
    }

    /// Whether the original has been through a lossy codec.
    fn is_lossy(&mut self) -> bool {
        false
    }

    /// Decodes the picture, or the first frame of an animation.
    fn decode(self: Box<Self>) -> Result<(Picture, Colours), ImageError>;
}

pub(crate) fn open(format: Format, bytes: &[u8]) -> Result<Box<dyn Decoder + '_>, ImageError> {
    Ok(match format {
        Format::Jpeg => Box::new(jpeg::Jpeg::open(bytes)?),
        Format::Png => Box::new(png::Png::open(bytes)?),
        Format::Gif => Box::new(gif::Gif::open(bytes)?),
        Format::Webp => Box::new(webp::Webp::open(bytes)?),
        Format::Avif => return Err(ImageError::failed("there is no decoder for AVIF")),
    })
}
