//! JPEG, which can be decoded at a half, a quarter or an eighth of its size for less work.

use zune_jpeg::errors::DecodeErrors;
use zune_jpeg::zune_core::bytestream::ZCursor;
use zune_jpeg::zune_core::colorspace::ColorSpace;
use zune_jpeg::zune_core::options::DecoderOptions;
use zune_jpeg::{JpegDecoder, JpegScale};

use super::Decoder;
use crate::colour::Colours;
use crate::picture::{Picture, area};
use crate::{Format, ImageError};

/// The decoder's reduction averages blocks, which is a poor filter. At least this factor is left to a good one.
/// Leaving less saves a sixth of the time and costs a point of SSIMULACRA 2.
const SHRINK_LEFT_MIN: f64 = 2.0;
const SCANS_MAX: usize = 64;

pub(super) struct Jpeg<'a> {
    decoder: JpegDecoder<ZCursor<&'a [u8]>>,
    size: [u32; 2],
    /// In all planes, of which those of colour may be smaller.
    samples: u64,
    file_bytes: u64,
    divisor: u32,
    scale: Option<JpegScale>,
}

impl<'a> Jpeg<'a> {
    pub fn open(bytes: &'a [u8]) -> Result<Self, ImageError> {
        // Stray bytes between the segments of the header are common, and harm no pixel.
        let options = DecoderOptions::default().set_strict_mode(false).jpeg_set_max_scans(SCANS_MAX);
        let options = options.set_max_width(usize::MAX).set_max_height(usize::MAX);
        let mut decoder = JpegDecoder::new_with_options(ZCursor::new(bytes), options);
        decoder.decode_headers().map_err(refused)?;
        let (width, height) = decoder.dimensions().unwrap_or_default();
        let planes = decoder
            .raw_output()
            .layout()
            .ok_or_else(|| ImageError::damaged(Format::Jpeg, "it has no size"))?;
        let samples = planes.iter().map(|plane| plane.byte_size as u64).sum();
        Ok(Self {
            decoder,
            size: [width as u32, height as u32],
            samples,
            file_bytes: bytes.len() as u64,
            divisor: 1,
            scale: None,
        })
    }

    fn reduced_size(&self) -> [u32; 2] {
        self.size.map(|side| side.div_ceil(self.divisor))
    }
}

impl Decoder for Jpeg<'_> {
    fn size(&self) -> [u32; 2] {
        self.size
    }

    fn reduce(&mut self, shrink: f64) -> u32 {
        let scales = [(8, JpegScale::Eighth), (4, JpegScale::Quarter), (2, JpegScale::Half)];
        let chosen = scales.into_iter().find(|&(divisor, scale)| {
            shrink >= f64::from(divisor) * SHRINK_LEFT_MIN && self.decoder.scaled_dimensions(scale).is_some()
        });
        (self.divisor, self.scale) = chosen.map_or((1, None), |(divisor, scale)| (divisor, Some(scale)));
        self.divisor
    }

    fn memory_bytes(&self) -> u64 {
        // A progressive file holds a coefficient for each sample until its last scan, however small the result is.
        let coefficients =
            if self.decoder.buffers_all_coefficients() == Some(false) { 0 } else { 2 * self.samples };
        let reduced_planes =
            self.scale.and(self.decoder.input_colorspace()).map_or(0, |space| space.num_components());
        coefficients + area(self.reduced_size()) * (4 + 2 * reduced_planes as u64)
    }

    fn may_have_alpha(&self) -> bool {
        false
    }

    fn is_lossy(&mut self) -> bool {
        true
    }

    fn decode(mut self: Box<Self>) -> Result<(Picture, Colours), ImageError> {
        // A block of 64 samples takes at least one bit. The decoder of progressive files would invent what is missing.
        if self.file_bytes * 8 < self.samples / 64 {
            return Err(ImageError::Truncated { format: Format::Jpeg });
        }
        let output = match self.decoder.input_colorspace() {
            Some(ColorSpace::CMYK | ColorSpace::YCCK) => ColorSpace::CMYK,
            Some(ColorSpace::RGB) => ColorSpace::RGB,
            _ => ColorSpace::RGBA,
        };
        // Without the strict mode, what is missing of the picture would be grey.
        let options = self.decoder.options().set_strict_mode(true);
        self.decoder.set_options(options.jpeg_set_out_colorspace(output).jpeg_set_scale(self.scale));
        let mut picture = Picture::filled(self.reduced_size(), [0; 4]);
        let length = picture.pixels.len() * output.num_components();
        self.decoder.decode_into(&mut picture.bytes_mut()[..length]).map_err(refused)?;
        picture.widen(output.num_components());
        Ok((picture, Colours { profile: self.decoder.icc_profile(), are_inks: output == ColorSpace::CMYK }))
    }
}

fn refused(error: DecodeErrors) -> ImageError {
    if error.is_recoverable_eof() {
        return ImageError::Truncated { format: Format::Jpeg };
    }
    ImageError::damaged(Format::Jpeg, error)
}
