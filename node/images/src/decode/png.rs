//! PNG of any depth. Rows of 16 bits are reduced to 8 as they are read.

use std::array::from_fn;
use std::io::Cursor;

use png::{Limits, Transformations};

use super::Decoder;
use crate::colour::Colours;
use crate::picture::{Picture, area};
use crate::{Format, ImageError};

/// For a row and the chunks beside the pixels, of which a profile is compressed.
const BUFFERS_BYTES_MAX: usize = 16 << 20;

pub(super) struct Png<'a> {
    decoder: png::Decoder<Cursor<&'a [u8]>>,
    size: [u32; 2],
}

impl<'a> Png<'a> {
    pub fn open(bytes: &'a [u8]) -> Result<Self, ImageError> {
        let mut decoder =
            png::Decoder::new_with_limits(Cursor::new(bytes), Limits { bytes: BUFFERS_BYTES_MAX });
        decoder.set_transformations(Transformations::normalize_to_color8());
        decoder.set_ignore_text_chunk(true);
        let size = decoder.read_header_info().map_err(refused)?.size().into();
        Ok(Self { decoder, size })
    }
}

impl Decoder for Png<'_> {
    fn size(&self) -> [u32; 2] {
        self.size
    }

    fn memory_bytes(&self) -> u64 {
        4 * area(self.size)
    }

    fn decode(self: Box<Self>) -> Result<(Picture, Colours), ImageError> {
        let mut reader = self.decoder.read_info().map_err(refused)?;
        let mut picture = Picture::filled(self.size, [0; 4]);
        let frame = reader.next_frame(picture.bytes_mut()).map_err(refused)?;
        picture.widen(frame.color_type.samples());
        let profile = reader.info().icc_profile.as_deref().map(<[u8]>::to_vec);
        if let Some(gamma) =
            reader.info().gama_chunk.filter(|_| profile.is_none() && reader.info().srgb.is_none())
        {
            apply_gamma(&mut picture, gamma.into_value());
        }
        Ok((picture, Colours { profile, are_inks: false }))
    }
}

/// Gives the samples the gamma of a display. Most files have that already, and browsers ignore an absurd one.
fn apply_gamma(picture: &mut Picture, gamma: f32) {
    let exponent = 1.0 / (2.2 * gamma);
    if (0.1..10.0).contains(&exponent) && (exponent - 1.0).abs() > 0.05 {
        let curve: [u8; 256] = from_fn(|level| ((level as f32 / 255.0).powf(exponent) * 255.0).round() as u8);
        for channel in picture.pixels.iter_mut().flat_map(|pixel| &mut pixel[..3]) {
            *channel = curve[usize::from(*channel)];
        }
    }
}

fn refused(error: png::DecodingError) -> ImageError {
    ImageError::damaged(Format::Png, error)
}
