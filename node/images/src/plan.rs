//! The geometry of a variant, which follows from the original's header and the options alone.

use std::array::from_fn;

use crate::ImageError;
use crate::options::values::{Place, Region, Shape, Share};
use crate::options::{Fit, Options};
use crate::orientation::Orientation;

/// The longest side of a placeholder.
const PLACEHOLDER_SIDE: f64 = 32.0;

/// A horizontal and a vertical figure.
type Pair = [f64; 2];

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Rectangle {
    pub at: Pair,
    pub size: Pair,
}

/// A window of the stored pixels is scaled, then turned, and then laid on a canvas.
#[derive(Debug, PartialEq)]
pub(crate) struct Plan {
    pub window: Rectangle,
    /// The size of the window after scaling, before it is turned.
    pub scaled: [u32; 2],
    pub orientation: Orientation,
    pub canvas: [u32; 2],
    /// Where the picture's corner lies on the canvas.
    pub corner: [i64; 2],
}

impl Plan {
    pub fn new(stored: [u32; 2], exif: Orientation, options: &Options) -> Result<Self, ImageError> {
        let upright = exif.size(stored.map(f64::from));
        let [width, height] = exif.size(stored);
        let window = cut(upright, options).ok_or(ImageError::Outside { width, height })?;
        let window = window.oriented(options.orientation, upright);
        let (window, size, frame) = fit(window, options);
        let mut picture = Rectangle { at: from_fn(|axis| ((frame[axis] - size[axis]) / 2.0).floor()), size };
        let mut canvas = surround(&mut picture, frame, options);
        if options.placeholder {
            let scale = (PLACEHOLDER_SIDE / canvas[0].max(canvas[1])).min(1.0);
            picture.at = picture.at.map(|at| (at * scale).round());
            [picture.size, canvas] = [picture.size, canvas].map(|size| whole(size.map(|side| side * scale)));
        }
        let orientation = exif.then(options.orientation);
        Ok(Self {
            window: window.oriented(orientation.inverse(), options.orientation.size(upright)),
            scaled: orientation.size(picture.size.map(|side| side as u32)),
            orientation,
            canvas: canvas.map(|side| side as u32),
            corner: picture.at.map(|at| at as i64),
        })
    }

    /// By how much the window shrinks at least.
    pub fn shrink(&self) -> f64 {
        let [x, y] = from_fn(|axis| self.window.size[axis] / f64::from(self.scaled[axis]));
        x.min(y)
    }

    /// Whether the picture is the whole canvas.
    pub fn fills_canvas(&self) -> bool {
        self.corner == [0, 0] && self.canvas == self.orientation.size(self.scaled)
    }
}

impl Rectangle {
    /// Where this part of a picture of size `around` comes to lie.
    fn oriented(mut self, orientation: Orientation, mut around: Pair) -> Self {
        if orientation.mirrored {
            self.at[0] = around[0] - self.at[0] - self.size[0];
        }
        for _ in 0..orientation.turns {
            self.at = [around[1] - self.at[1] - self.size[1], self.at[0]];
            self.size.reverse();
            around.reverse();
        }
        self
    }
}

/// Applies `precrop`, `trim` and `crop`.
fn cut(upright: Pair, options: &Options) -> Option<Rectangle> {
    let mut window = cropped(Rectangle { at: [0.0; 2], size: upright }, options.precrop)?;
    if let Some(trim) = options.trim {
        let [before, after] = trim.pixels(window.size);
        window = Rectangle {
            at: from_fn(|axis| window.at[axis] + before[axis]),
            size: from_fn(|axis| window.size[axis] - before[axis] - after[axis]),
        };
    }
    cropped(window, options.crop)
}

/// A crop ends at the window's edge. `None` if nothing is left.
fn cropped(mut window: Rectangle, crop: Option<Region>) -> Option<Rectangle> {
    if let Some(crop) = crop.filter(|_| window.size.iter().all(|&side| side >= 1.0)) {
        let size = region_size(crop, window.size, f64::min);
        let at = place(crop, window.size, from_fn(|axis| (window.size[axis] - size[axis]).max(0.0)));
        window = Rectangle {
            at: from_fn(|axis| window.at[axis] + at[axis]),
            size: from_fn(|axis| size[axis].min(window.size[axis] - at[axis])),
        };
    }
    window.size.iter().all(|&side| side >= 1.0).then_some(window)
}

/// Returns what is left of the window, its size after scaling, and the size with the margins of `fit=pad`.
fn fit(window: Rectangle, options: &Options) -> (Rectangle, Pair, Pair) {
    let source = window.size;
    let ratios: [_; 2] =
        from_fn(|axis| Some(options.size[axis]?.pixels(source[axis]).max(1.0) / source[axis]));
    let ratios: Pair = from_fn(|axis| ratios[axis].or(ratios[1 - axis]).unwrap_or(1.0));
    let (inside, outside) = (ratios[0].min(ratios[1]), ratios[0].max(ratios[1]));
    let scale = match options.fit {
        Fit::Inside | Fit::Pad => inside,
        Fit::Enlarge => inside.max(1.0),
        Fit::Outside | Fit::Crop | Fit::AspectCrop | Fit::Squeeze => outside,
    };
    let allowed = if options.upscale { scale } else { scale.min(1.0) };
    let target: Pair = from_fn(|axis| source[axis] * ratios[axis]);
    let size: Pair = from_fn(|axis| match options.fit {
        Fit::Inside | Fit::Enlarge | Fit::Outside | Fit::Pad => source[axis] * allowed,
        Fit::Crop => target[axis].min(source[axis] * allowed),
        Fit::AspectCrop | Fit::Squeeze => target[axis] * allowed / scale,
    });
    let mut kept = window;
    if matches!(options.fit, Fit::Crop | Fit::AspectCrop) {
        let gravity = options.gravity.unwrap_or([Share::HALF; 2]);
        kept.size = whole(size.map(|side| side / allowed));
        kept.at = from_fn(|axis| window.at[axis] + gravity[axis].of(source[axis] - kept.size[axis]).floor());
    }
    (kept, whole(size), whole(if options.fit == Fit::Pad { target } else { size }))
}

/// Applies `pad` and `canvas`, and returns the size of the result.
fn surround(picture: &mut Rectangle, mut frame: Pair, options: &Options) -> Pair {
    if let Some(pad) = options.pad {
        let [before, after] = pad.pixels(frame);
        picture.at = from_fn(|axis| picture.at[axis] + before[axis]);
        frame = from_fn(|axis| before[axis] + frame[axis] + after[axis]);
    }
    let Some(canvas) = options.canvas else { return frame };
    let size = region_size(canvas, frame, f64::max);
    let at = place(canvas, frame, from_fn(|axis| size[axis] - frame[axis]));
    picture.at = from_fn(|axis| picture.at[axis] + at[axis]);
    size
}

/// A ratio gives the largest size within `picture` if `choose` is the minimum, and the smallest around it if it is the maximum.
fn region_size(region: Region, picture: Pair, choose: fn(f64, f64) -> f64) -> Pair {
    whole(match region.shape {
        Shape::Size(size) => from_fn(|axis| size[axis].pixels(picture[axis])),
        Shape::Ratio(ratio) => {
            let ratio = ratio.map(f64::from);
            ratio.map(|term| term * choose(picture[0] / ratio[0], picture[1] / ratio[1]))
        }
    })
}

fn place(region: Region, picture: Pair, free: Pair) -> Pair {
    from_fn(|axis| match region.place[axis] {
        Place::At(length) => length.pixels(picture[axis]),
        Place::Offset(share) => share.of(free[axis]).floor(),
    })
}

fn whole(size: Pair) -> Pair {
    size.map(|side| side.round().max(1.0))
}
