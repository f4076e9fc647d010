//! What a URL asks for. Both styles of URL are read into one type, whose canonical text is part of the cache key.

mod list;
mod query;
mod skipped;
pub(crate) mod values;

use crate::Format;
use crate::orientation::Orientation;
pub use skipped::Skipped;
use values::{Length, Region, Share, Sides};

/// The quality of options that have not been resolved.
const QUALITY: u8 = 85;
const PLACEHOLDER_QUALITY: u8 = 40;

/// How to make a variant of an image. The default changes nothing but the compression.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Options {
    pub(crate) precrop: Option<Region>,
    pub(crate) trim: Option<Sides>,
    pub(crate) crop: Option<Region>,
    pub(crate) orientation: Orientation,
    /// The width and the height of the box.
    pub(crate) size: [Option<Length>; 2],
    pub(crate) fit: Fit,
    pub(crate) upscale: bool,
    /// How much of what `fit` cuts off is taken from the left and from the top. Unset, it is half.
    pub(crate) gravity: Option<[Share; 2]>,
    pub(crate) pad: Option<Sides>,
    pub(crate) canvas: Option<Region>,
    pub(crate) background: Option<[u8; 4]>,
    /// A radius. A share is one of the longer side.
    pub(crate) blur: Option<Length>,
    /// In hundredths, as are the four factors below.
    pub(crate) sharpen: u16,
    pub(crate) brightness: Option<u16>,
    pub(crate) contrast: Option<u16>,
    pub(crate) gamma: Option<u16>,
    pub(crate) saturation: Option<u16>,
    /// Whether the first frame stands for an animation.
    pub(crate) still: bool,
    pub(crate) placeholder: bool,
    /// Unset, it is the original's. `auto` takes precedence.
    format: Option<Format>,
    auto: Auto,
    quality: Option<u8>,
    /// Replaces `quality` if `auto` chooses a format.
    auto_quality: Option<u8>,
    falls_back: bool,
}

/// What a URL says. Reading never fails, because a picture without one of its options is better than none.
#[derive(Debug, Default, PartialEq)]
pub struct Reading {
    pub options: Options,
    pub skipped: Skipped,
    /// The parameters of a query that do not concern the image, as they were written.
    pub rest: String,
    /// The [`Screen`] has chosen the width.
    pub is_by_screen: bool,
}

/// What a request tells about its device.
#[derive(Debug, Clone, Copy, Default)]
pub struct Screen {
    pub viewport_width: Option<u32>,
    pub is_mobile: bool,
}

/// How a picture meets a box of another shape.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Fit {
    #[default]
    Inside,
    /// As `Inside`, but it never shrinks.
    Enlarge,
    /// It covers the box, and nothing is cut off.
    Outside,
    /// It covers the box, and what stands out is cut off.
    Crop,
    /// As `Crop`, but a picture that is too small still gets the shape of the box.
    AspectCrop,
    Pad,
    Squeeze,
}

/// The formats among which `Accept` may choose.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Auto {
    #[default]
    None,
    Only(Format),
    Any,
}

impl Options {
    /// The options that only convert to a format that the client accepts.
    pub fn automatic() -> Self {
        Self { auto: Auto::Any, ..Self::default() }
    }

    /// Settles what depends on the client and the service, and returns whether `accept` had a say.
    ///
    /// `auto` becomes the first of `preferred` that `accept` names, and `quality` is the default. A width is rounded up to
    /// the next of `widths`, or down to the largest, and the rest of the box follows it.
    pub fn resolve(&mut self, accept: &[u8], preferred: &[Format], quality: u8, widths: &[u32]) -> bool {
        let auto = std::mem::take(&mut self.auto);
        let auto_quality = self.auto_quality.take();
        let mut offered = preferred.iter().filter(|&&format| auto == Auto::Any || auto == Auto::Only(format));
        let varies = offered.clone().next().is_some();
        if let Some(&format) = offered.find(|format| format.is_named_in(accept)) {
            self.format = Some(format);
            self.quality = auto_quality.or(self.quality);
        }
        self.quality.get_or_insert(quality.clamp(1, 100));
        if let Some(Length::Pixels(width)) = self.size[0] {
            self.scale(f64::from(rounded_up(width, widths).unwrap_or(width)) / f64::from(width));
        }
        varies
    }

    /// The format that is asked for, or `None` for that of the original. [`Transformed`](crate::Transformed) has the last word.
    pub fn format(&self) -> Option<Format> {
        self.format
    }

    /// Whether the client wants the original in place of an error: `onerror=redirect`.
    pub fn falls_back(&self) -> bool {
        self.falls_back
    }

    pub(crate) fn quality(&self) -> u8 {
        self.quality.unwrap_or(QUALITY)
    }

    /// Whether any option changes the colour of pixels.
    pub(crate) fn adjusts_colours(&self) -> bool {
        [self.brightness, self.contrast, self.gamma, self.saturation].iter().any(Option::is_some)
    }

    /// Whether any option changes the picture other than by its geometry.
    pub(crate) fn changes_pixels(&self) -> bool {
        self.adjusts_colours()
            || self.blur.is_some()
            || self.sharpen > 0
            || self.placeholder
            || self.background.is_some()
    }

    /// Multiplies the box, and the canvas around it.
    fn scale(&mut self, factor: f64) {
        self.size = self.size.map(|length| length.map(|length| length.times(factor)));
        self.canvas = self.canvas.map(|canvas| canvas.times(factor));
    }

    /// Drops what has no effect, so that equal pictures have equal keys.
    fn normalised(mut self) -> Self {
        if self.size.contains(&None) && self.fit != Fit::Enlarge {
            self.fit = Fit::Inside;
        }
        if self.trim.is_none() && self.crop.is_none() {
            self.crop = self.precrop.take();
        }
        self.upscale &= self.size != [None, None];
        let cuts = matches!(self.fit, Fit::Crop | Fit::AspectCrop);
        self.gravity = self.gravity.filter(|&gravity| cuts && gravity != [Share::HALF; 2]);
        for factor in [&mut self.brightness, &mut self.contrast, &mut self.gamma, &mut self.saturation] {
            *factor = factor.filter(|&hundredths| hundredths != 100);
        }
        if self.placeholder {
            // At this size the container counts, and WebP has the smallest.
            self.format = self.format.filter(|&format| format != Format::Avif).or(Some(Format::Webp));
            self.auto = Auto::None;
            self.quality = Some(PLACEHOLDER_QUALITY);
            self.still = true;
        }
        self.auto_quality = self.auto_quality.filter(|_| self.auto != Auto::None);
        self
    }
}

/// The next of these steps, or the largest.
fn rounded_up(width: u32, steps: &[u32]) -> Option<u32> {
    steps.iter().filter(|&&step| step >= width).min().or(steps.iter().max()).copied()
}
