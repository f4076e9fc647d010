//! Pixels in memory, and how they are scaled, turned and laid on a canvas.

use std::array::from_fn;

use fast_image_resize::images::TypedImage;
use fast_image_resize::pixels::U8x4;
use fast_image_resize::{MulDiv, ResizeOptions, Resizer};

use crate::ImageError;
use crate::orientation::Orientation;
use crate::plan::Rectangle;

/// Red, green, blue and alpha, or the four inks of a JPEG until its colours are converted.
pub(crate) type Pixel = [u8; 4];

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Picture {
    pub size: [u32; 2],
    /// Row by row from the top.
    pub pixels: Vec<Pixel>,
}

pub(crate) fn area([width, height]: [u32; 2]) -> u64 {
    u64::from(width) * u64::from(height)
}

impl Picture {
    pub fn filled(size: [u32; 2], pixel: Pixel) -> Self {
        Self { size, pixels: vec![pixel; area(size) as usize] }
    }

    pub fn width(&self) -> usize {
        self.size[0] as usize
    }

    pub fn bytes(&self) -> &[u8] {
        self.pixels.as_flattened()
    }

    pub fn bytes_mut(&mut self) -> &mut [u8] {
        self.pixels.as_flattened_mut()
    }

    pub fn is_opaque(&self) -> bool {
        self.pixels.chunks(1_024).all(|run| run.iter().fold(255, |alpha, pixel| alpha & pixel[3]) == 255)
    }

    /// Spreads pixels of fewer channels, which a decoder has left at the start of the buffer, over all of it.
    pub fn widen(&mut self, channels: usize) {
        if channels == 4 {
            return;
        }
        for index in (0..self.pixels.len()).rev() {
            self.pixels[index] = match self.bytes()[index * channels..][..channels] {
                [red, green, blue] => [red, green, blue, 255],
                [grey, alpha] => [grey, grey, grey, alpha],
                [grey] => [grey, grey, grey, 255],
                _ => unreachable!("a pixel has one to four channels"),
            };
        }
    }

    /// Weighs colours by their alpha, so that those of invisible pixels do not bleed into their neighbours.
    pub fn premultiply(&mut self) -> Result<(), ImageError> {
        MulDiv::new().multiply_alpha_inplace_typed(&mut self.view()?).map_err(ImageError::failed)
    }

    pub fn unpremultiply(&mut self) -> Result<(), ImageError> {
        MulDiv::new().divide_alpha_inplace_typed(&mut self.view()?).map_err(ImageError::failed)
    }

    /// Scales a window to `size` with the filter Lanczos 3.
    pub fn resized(mut self, window: Rectangle, size: [u32; 2]) -> Result<Self, ImageError> {
        if size == self.size && window == (Rectangle { at: [0.0; 2], size: size.map(f64::from) }) {
            return Ok(self);
        }
        let Rectangle { at: [left, top], size: [width, height] } = window;
        let options = ResizeOptions::new().crop(left, top, width, height).use_alpha(false);
        let mut resized = Self::filled(size, [0; 4]);
        Resizer::new()
            .resize_typed(&self.view()?, &mut resized.view()?, &options)
            .map_err(ImageError::failed)?;
        Ok(resized)
    }

    pub fn oriented(mut self, orientation: Orientation) -> Self {
        let [width, height] = self.size.map(|side| side as usize);
        if orientation.mirrored {
            self.pixels.chunks_exact_mut(width).for_each(<[Pixel]>::reverse);
        }
        if orientation.turns >= 2 {
            self.pixels.reverse();
        }
        if orientation.turns.is_multiple_of(2) {
            return self;
        }
        let mut turned = Self::filled(orientation.size(self.size), [0; 4]);
        // A band of rows stays in the processor's cache while its columns are read.
        for top in (0..height).step_by(32) {
            for (x, row) in turned.pixels.chunks_exact_mut(height).enumerate() {
                for y in top..(top + 32).min(height) {
                    row[height - 1 - y] = self.pixels[y * width + x];
                }
            }
        }
        turned
    }

    /// Lays the picture on a transparent canvas. What stands out is cut off.
    pub fn on_canvas(self, size: [u32; 2], corner: [i64; 2]) -> Self {
        let mut canvas = Self::filled(size, [0; 4]);
        let [columns, rows] = from_fn(|axis| {
            corner[axis].max(0)..(corner[axis] + i64::from(self.size[axis])).min(i64::from(size[axis]))
        });
        for y in rows.filter(|_| !columns.is_empty()) {
            let from = (y - corner[1]) as usize * self.width() + (columns.start - corner[0]) as usize;
            let (to, count) =
                ((y * i64::from(size[0]) + columns.start) as usize, (columns.end - columns.start) as usize);
            canvas.pixels[to..][..count].copy_from_slice(&self.pixels[from..][..count]);
        }
        canvas
    }

    /// Puts a colour under the picture.
    pub fn underlay(&mut self, background: Pixel) {
        for pixel in self.pixels.iter_mut().filter(|pixel| pixel[3] != 255) {
            let above = u32::from(pixel[3]) * 255;
            let below = u32::from(background[3]) * u32::from(255 - pixel[3]);
            let total = (above + below).max(1);
            for (channel, under) in pixel.iter_mut().zip(background).take(3) {
                *channel =
                    ((u32::from(*channel) * above + u32::from(under) * below + total / 2) / total) as u8;
            }
            pixel[3] = ((total + 127) / 255) as u8;
        }
    }

    /// The resizer is compiled anew for each type of view, so this one also serves for reading.
    fn view(&mut self) -> Result<TypedImage<'_, U8x4>, ImageError> {
        let [width, height] = self.size;
        TypedImage::from_buffer(width, height, self.bytes_mut()).map_err(ImageError::failed)
    }
}
