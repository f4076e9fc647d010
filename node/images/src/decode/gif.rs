//! The first frame of a GIF.

use gif::{ColorOutput, DecodeOptions};

use super::Decoder;
use crate::colour::Colours;
use crate::picture::{Picture, area};
use crate::{Format, ImageError};

pub(super) struct Gif<'a> {
    decoder: gif::Decoder<&'a [u8]>,
    corner: [u32; 2],
    frame: [u32; 2],
}

impl<'a> Gif<'a> {
    pub fn open(bytes: &'a [u8]) -> Result<Self, ImageError> {
        let mut options = DecodeOptions::new();
        options.set_color_output(ColorOutput::RGBA);
        let mut decoder = options.read_info(bytes).map_err(refused)?;
        let frame =
            decoder.next_frame_info().map_err(refused)?.filter(|frame| frame.width > 0 && frame.height > 0);
        let frame = frame.ok_or_else(|| refused("it has no picture"))?;
        let [corner, frame] =
            [[frame.left, frame.top], [frame.width, frame.height]].map(|pair| pair.map(u32::from));
        Ok(Self { decoder, corner, frame })
    }
}

impl Decoder for Gif<'_> {
    /// As in browsers, a first frame that stands out enlarges the screen.
    fn size(&self) -> [u32; 2] {
        let screen = [self.decoder.width(), self.decoder.height()].map(u32::from);
        [0, 1].map(|axis| screen[axis].max(self.corner[axis] + self.frame[axis]))
    }

    fn memory_bytes(&self) -> u64 {
        5 * area(self.frame) + 4 * area(self.size())
    }

    fn decode(mut self: Box<Self>) -> Result<(Picture, Colours), ImageError> {
        let mut frame = Picture::filled(self.frame, [0; 4]);
        self.decoder.read_into_buffer(frame.bytes_mut()).map_err(refused)?;
        Ok((frame.on_canvas(self.size(), self.corner.map(i64::from)), Colours::default()))
    }
}

fn refused(error: impl std::fmt::Display) -> ImageError {
    ImageError::damaged(Format::Gif, error)
}
